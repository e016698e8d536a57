//! The registry of this process's feeds: one for each mirror that has a subscriber here, local or remote. A
//! feed starts with its first subscriber, and stops when it has been idle or its resource is gone.
//!
//! A feed reads its content only from upstream, never from another feed, so two nodes that each choose the
//! other as a mirror's feed cannot deadlock.

mod memory;
mod metrics;
pub mod starting;
mod subscription;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{info, warn};
use weir_core::MirrorId;
use weir_core::mirror::MirrorSpec;
use weir_daemon::Lifecycle;
use weir_proto::liveness::{FeedPhase, FeedReport, FeedReports};
use weir_proto::session::Unmirrored;
use weir_upstream::Upstream;

pub use metrics::FeedRegistryMetrics;
pub use subscription::{FeedUpdate, LocalSubscription, SubscriberLagged};

use crate::feed::consistency::Replicas;
use crate::feed::freshness;
use crate::feed::freshness::tick::{Tick, TickNamespace};
use crate::feed::handle::FeedHandle;
use crate::feed::health::error_chain;
use crate::feed::metrics::FeedMetrics;
use crate::feed::reflector::Reflector;
use crate::feed::ring::ResumePosition;
use crate::liveness::probe::UpstreamProbe;
use memory::AbandonedFeeds;
use starting::DiscoveryError;

/// How long a feed keeps running without subscribers: long enough for a rolling restart of all of them.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// How often subscribers are counted.
const IDLE_CHECK: Duration = Duration::from_secs(1);

/// A running feed.
#[derive(Debug)]
pub struct RunningFeed {
    /// The mirror that it reads.
    pub spec: Arc<MirrorSpec>,
    /// The handle to its ring and its freshness probes.
    pub handle: Arc<FeedHandle>,
}

/// The reason why a feed could not start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FeedStartError {
    /// The resource cannot be mirrored.
    #[error("not mirrored: {0:?}")]
    Unmirrored(Unmirrored),
    /// Discovery of the resource failed on every upstream instance.
    #[error("upstream could not be asked")]
    Unreachable,
    /// The process is shutting down.
    #[error("the process stops")]
    Stopping,
}

/// The startup state of a feed.
#[derive(Clone, Debug)]
enum State {
    Starting,
    Running(Arc<RunningFeed>),
    Refused { why: FeedStartError, error: String },
}

/// The result of looking up a feed for a subscriber.
enum Found {
    Subscribed(LocalSubscription),
    Refused(FeedStartError),
    Starting(watch::Receiver<State>),
}

/// The feeds of this process.
#[derive(Debug)]
pub struct FeedRegistry {
    upstream: Upstream,
    probe: Arc<UpstreamProbe>,
    lifecycle: Lifecycle,
    feed_metrics: FeedMetrics,
    metrics: FeedRegistryMetrics,
    idle_limit: Duration,
    tick: Option<TickNamespace>,
    replicas: Option<Arc<dyn Replicas>>,
    feeds: Mutex<HashMap<MirrorId, watch::Sender<State>>>,
    abandoned: AbandonedFeeds,
}

// === impl RunningFeed ===

impl RunningFeed {
    /// Discovers a mirror's resource, starting at `first_instance` of upstream, and creates its feed. The caller
    /// runs the reflector.
    pub(crate) async fn discover(
        upstream: &Upstream,
        id: &MirrorId,
        first_instance: usize,
        metrics: &FeedMetrics,
        tick: Option<&TickNamespace>,
    ) -> Result<(Self, Reflector), DiscoveryError> {
        let spec = Arc::new(starting::readable(upstream, id, first_instance).await?);
        let counters = metrics.of(&id.resource);
        let tick = tick.and_then(|namespace| Tick::of(&spec, namespace, &counters));
        let (probes, prober) = freshness::probe_channel(tick);
        let handle = Arc::new(FeedHandle::new(probes).with_counters(counters));
        let reflector =
            Reflector::for_feed(upstream.clone(), spec.clone(), handle.clone(), prober, first_instance);
        Ok((Self { spec, handle }, reflector))
    }
}

// === impl FeedRegistry ===

impl FeedRegistry {
    /// Creates an empty registry.
    pub fn with_metrics(
        upstream: Upstream,
        lifecycle: Lifecycle,
        feed_metrics: FeedMetrics,
        metrics: FeedRegistryMetrics,
    ) -> Self {
        let probe = UpstreamProbe::new(upstream.clone(), lifecycle.clone());
        Self {
            upstream,
            probe,
            lifecycle,
            feed_metrics,
            metrics,
            idle_limit: IDLE_TIMEOUT,
            tick: None,
            replicas: None,
            abandoned: AbandonedFeeds::default(),
            feeds: Mutex::default(),
        }
    }

    /// Sets how long a feed keeps running without subscribers.
    #[must_use]
    pub fn with_idle_timeout(self, idle_limit: Duration) -> Self {
        Self { idle_limit, ..self }
    }

    /// Sets the namespace in which feeds look for tick objects.
    #[must_use]
    pub fn with_tick_namespace(self, tick: Option<TickNamespace>) -> Self {
        Self { tick, ..self }
    }

    /// Feeds compare these replicas with upstream.
    #[must_use]
    pub(crate) fn with_replicas(self, replicas: Arc<dyn Replicas>) -> Self {
        Self { replicas: Some(replicas), ..self }
    }

    /// The upstream that the feeds read from.
    pub fn upstream(&self) -> &Upstream {
        &self.upstream
    }

    /// Subscribes to a mirror's feed, starting the feed if it is not running.
    pub async fn subscribe(
        self: &Arc<Self>,
        id: &MirrorId,
        standing: ResumePosition,
    ) -> Result<LocalSubscription, FeedStartError> {
        loop {
            match self.find(id, standing) {
                Found::Subscribed(subscription) => return Ok(subscription),
                Found::Refused(why) => return Err(why),
                Found::Starting(mut state) => {
                    let started = state.wait_for(|state| !matches!(state, State::Starting));
                    // An inner error means that the feed is already gone; the next lookup starts another.
                    let stop = self.lifecycle.token();
                    stop.run_until_cancelled(started).await.ok_or(FeedStartError::Stopping)?.ok();
                }
            }
        }
    }

    /// The feed of a mirror, if one runs.
    pub fn running(&self, id: &MirrorId) -> Option<Arc<RunningFeed>> {
        match &*self.feeds.lock().get(id)?.borrow() {
            State::Running(running) => Some(running.clone()),
            State::Starting | State::Refused { .. } => None,
        }
    }

    /// Whether the apiserver answers other requests; see [`UpstreamProbe::answers`].
    pub(crate) fn upstream_answers(&self) -> Option<bool> {
        self.probe.answers()
    }

    /// The reports on all feeds, including those that could not start.
    pub(crate) fn reports(&self) -> FeedReports {
        let feeds = self.feeds.lock();
        FeedReports(feeds.iter().map(|(id, state)| (id.clone(), state.borrow().report())).collect())
    }

    /// The report on the feed of one mirror.
    pub(crate) fn report(&self, id: &MirrorId) -> Option<FeedReport> {
        Some(self.feeds.lock().get(id)?.borrow().report())
    }

    /// The number of running feeds.
    pub fn len(&self) -> usize {
        let is_running = |state: &&watch::Sender<State>| matches!(*state.borrow(), State::Running(_));
        self.feeds.lock().values().filter(is_running).count()
    }

    /// Whether no feed is running.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Subscribes under the lock, so that a feed about to stop either sees the subscriber or is not found.
    fn find(self: &Arc<Self>, id: &MirrorId, standing: ResumePosition) -> Found {
        if self.abandoned.contains(id) {
            return Found::Refused(FeedStartError::Unmirrored(Unmirrored::Forbidden));
        }
        let mut feeds = self.feeds.lock();
        if let Some(sender) = feeds.get(id) {
            let state = sender.borrow().clone();
            return match state {
                State::Starting => Found::Starting(sender.subscribe()),
                State::Running(running) => {
                    self.metrics.subscriptions.inc();
                    Found::Subscribed(LocalSubscription::new(running, standing))
                }
                State::Refused { why, .. } => Found::Refused(why),
            };
        }
        let sender = watch::Sender::new(State::Starting);
        let receiver = sender.subscribe();
        feeds.insert(id.clone(), sender);
        drop(feeds);
        let (feeds, id) = (self.clone(), id.clone());
        let stop = self.lifecycle.token().clone();
        self.lifecycle.spawn(format!("feed of {id}"), async move {
            // Cancellation and completion need no different handling.
            let _ = stop.run_until_cancelled(feeds.run(&id)).await;
        });
        Found::Starting(receiver)
    }

    /// Runs a feed from its first subscriber until it is idle, and then removes its registry entry.
    async fn run(&self, id: &MirrorId) {
        let first = self.first_instance(id);
        let discovery =
            RunningFeed::discover(&self.upstream, id, first, &self.feed_metrics, self.tick.as_ref());
        let (feed, reflector) = match discovery.await {
            Ok(discovered) => discovered,
            Err(error) => return self.refuse(id, error).await,
        };
        let handle = feed.handle.clone();
        if let Some(replicas) = &self.replicas {
            handle.consistency().add_replicas(replicas.clone());
        }
        self.set(id, State::Running(Arc::new(feed)));
        info!(resource = %id, "feed started");
        let _running = counted(&self.metrics.running);
        tokio::select! {
            biased;
            () = self.idle(id, &handle) => {}
            () = self.abandoned.until_contains(id) => drop(self.feeds.lock().remove(id)),
            // The resource is gone or has changed; the next subscriber repeats discovery.
            () = reflector.run() => drop(self.feeds.lock().remove(id)),
        }
        handle.end();
        info!(resource = %id, "feed ended");
    }

    /// Waits until the feed has been idle for the limit, and removes it under the same lock.
    async fn idle(&self, id: &MirrorId, handle: &FeedHandle) {
        let mut busy = Instant::now();
        let mut check = tokio::time::interval(IDLE_CHECK);
        loop {
            check.tick().await;
            let mut feeds = self.feeds.lock();
            if handle.subscribers() > 0 {
                busy = Instant::now();
            } else if busy.elapsed() >= self.idle_limit {
                feeds.remove(id);
                return;
            }
        }
    }

    /// Caches a failure to start, and evicts it when it expires.
    async fn refuse(&self, id: &MirrorId, refused: DiscoveryError) {
        warn!(resource = %id, error = &refused as &dyn std::error::Error, "no feed");
        self.set(id, State::Refused { why: refused.why(), error: error_chain(&refused) });
        tokio::time::sleep(refused.lasts()).await;
        self.feeds.lock().remove(id);
    }

    fn set(&self, id: &MirrorId, state: State) {
        if let Some(sender) = self.feeds.lock().get(id) {
            sender.send_replace(state);
        }
    }

    /// Spreads mirrors over the upstream instances. Every process computes the same result.
    fn first_instance(&self, id: &MirrorId) -> usize {
        let hash = weir_core::fnv1a64(id.resource.collection_path().as_bytes());
        // The remainder is less than the length, so it fits.
        usize::try_from(hash % self.upstream.instances().len().max(1) as u64).unwrap_or(0)
    }
}

// === impl State ===

impl State {
    fn report(&self) -> FeedReport {
        match self {
            Self::Starting => FeedReport::default(),
            Self::Running(running) => running.handle.report(),
            Self::Refused { error, .. } => {
                FeedReport { phase: FeedPhase::Failing, error: Some(error.clone()), ..FeedReport::default() }
            }
        }
    }
}

/// Increments a gauge and returns a guard that decrements it on drop.
fn counted(gauge: &Gauge) -> impl Drop + use<> {
    struct Counted(Gauge);
    impl Drop for Counted {
        fn drop(&mut self) {
            self.0.dec();
        }
    }
    gauge.inc();
    Counted(gauge.clone())
}

#[doc(hidden)]
pub use self::{
    FeedRegistry as Feeds, FeedRegistryMetrics as FeedsMetrics, FeedStartError as NoFeed, FeedUpdate as Said,
    IDLE_TIMEOUT as IDLE_LIMIT, SubscriberLagged as FeedLost,
};
