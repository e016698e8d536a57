//! The registry of this process's feeds: one for each mirror that has a subscriber here, local or remote. A
//! feed starts with its first subscriber, and stops when it has been idle or its resource is gone.
//!
//! A feed reads its content only from upstream, never from another feed, so two nodes that each choose the
//! other as a mirror's feed cannot deadlock.

pub mod configured;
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
use weir_proto::session::UnmirroredReason;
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
use crate::memory::AbandonedMirrors;
use starting::DiscoveryError;

/// How long a feed keeps running without subscribers: long enough for a rolling restart of all of them.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// How often subscribers are counted.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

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
    Unmirrored(UnmirroredReason),
    /// Discovery of the resource failed on every upstream instance.
    #[error("discovery failed on every upstream instance")]
    Unreachable,
    /// The process is shutting down.
    #[error("the process is shutting down")]
    Stopping,
}

/// The startup state of a feed.
#[derive(Clone, Debug)]
enum FeedState {
    Starting,
    Running(Arc<RunningFeed>),
    Refused { reason: FeedStartError, error: String },
}

/// The result of looking up a feed for a subscriber.
enum FeedLookup {
    Subscribed(LocalSubscription),
    Refused(FeedStartError),
    Starting(watch::Receiver<FeedState>),
}

/// The feeds of this process.
#[derive(Debug)]
pub struct FeedRegistry {
    upstream: Upstream,
    probe: Arc<UpstreamProbe>,
    lifecycle: Lifecycle,
    feed_metrics: FeedMetrics,
    metrics: FeedRegistryMetrics,
    idle_timeout: Duration,
    tick: Option<TickNamespace>,
    replicas: Option<Arc<dyn Replicas>>,
    feeds: Mutex<HashMap<MirrorId, watch::Sender<FeedState>>>,
    /// The feeds that were abandoned at the memory limit.
    abandoned: watch::Sender<AbandonedMirrors>,
}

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
            idle_timeout: IDLE_TIMEOUT,
            tick: None,
            replicas: None,
            abandoned: watch::Sender::default(),
            feeds: Mutex::default(),
        }
    }

    /// Sets how long a feed keeps running without subscribers.
    #[must_use]
    pub fn with_idle_timeout(self, idle_timeout: Duration) -> Self {
        Self { idle_timeout, ..self }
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
        position: ResumePosition,
    ) -> Result<LocalSubscription, FeedStartError> {
        loop {
            match self.lookup(id, position) {
                FeedLookup::Subscribed(subscription) => return Ok(subscription),
                FeedLookup::Refused(reason) => return Err(reason),
                FeedLookup::Starting(mut state) => {
                    let started = state.wait_for(|state| !matches!(state, FeedState::Starting));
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
            FeedState::Running(running) => Some(running.clone()),
            FeedState::Starting | FeedState::Refused { .. } => None,
        }
    }

    /// Whether the apiserver responds to other requests; see [`UpstreamProbe::responds`].
    pub(crate) fn upstream_responds(&self) -> Option<bool> {
        self.probe.responds()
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
        let is_running = |state: &&watch::Sender<FeedState>| matches!(*state.borrow(), FeedState::Running(_));
        self.feeds.lock().values().filter(is_running).count()
    }

    /// Whether no feed is running.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Subscribes under the lock, so that a feed about to stop either sees the subscriber or is not found.
    fn lookup(self: &Arc<Self>, id: &MirrorId, position: ResumePosition) -> FeedLookup {
        if self.is_abandoned(id) {
            return FeedLookup::Refused(FeedStartError::Unmirrored(UnmirroredReason::Forbidden));
        }
        let mut feeds = self.feeds.lock();
        if let Some(sender) = feeds.get(id) {
            let state = sender.borrow().clone();
            return match state {
                FeedState::Starting => FeedLookup::Starting(sender.subscribe()),
                FeedState::Running(running) => {
                    self.metrics.subscriptions.inc();
                    FeedLookup::Subscribed(LocalSubscription::new(running, position))
                }
                FeedState::Refused { reason, .. } => FeedLookup::Refused(reason),
            };
        }
        let sender = watch::Sender::new(FeedState::Starting);
        let receiver = sender.subscribe();
        feeds.insert(id.clone(), sender);
        drop(feeds);
        let registry = self.clone();
        let id = id.clone();
        let stop = self.lifecycle.token().clone();
        self.lifecycle.spawn(format!("feed of {id}"), async move {
            // Cancellation and completion need no different handling.
            let _ = stop.run_until_cancelled(registry.run(&id)).await;
        });
        FeedLookup::Starting(receiver)
    }

    /// Runs a feed from its first subscriber until it is idle, and then removes its registry entry.
    async fn run(&self, id: &MirrorId) {
        let first = self.first_instance(id);
        let discovery =
            RunningFeed::discover(&self.upstream, id, first, &self.feed_metrics, self.tick.as_ref());
        let (feed, reflector) = match discovery.await {
            Ok(discovered) => discovered,
            Err(error) => return self.cache_failure(id, error).await,
        };
        let handle = feed.handle.clone();
        if let Some(replicas) = &self.replicas {
            handle.consistency().add_replicas(replicas.clone());
        }
        self.set_state(id, FeedState::Running(Arc::new(feed)));
        info!(resource = %id, "feed started");
        let _running = gauge_guard(&self.metrics.running);
        tokio::select! {
            biased;
            () = self.until_idle(id, &handle) => {}
            () = self.until_abandoned(id) => drop(self.feeds.lock().remove(id)),
            // The resource is gone or has changed; the next subscriber repeats discovery.
            () = reflector.run() => drop(self.feeds.lock().remove(id)),
        }
        handle.end();
        info!(resource = %id, "feed ended");
    }

    /// Waits until the feed has been idle for the timeout, and removes it under the same lock.
    async fn until_idle(&self, id: &MirrorId, handle: &FeedHandle) {
        let mut last_used = Instant::now();
        let mut check = tokio::time::interval(IDLE_CHECK_INTERVAL);
        loop {
            check.tick().await;
            let mut feeds = self.feeds.lock();
            if handle.subscribers() > 0 {
                last_used = Instant::now();
            } else if last_used.elapsed() >= self.idle_timeout {
                feeds.remove(id);
                return;
            }
        }
    }

    /// Caches a failure to start, and evicts it when it expires.
    async fn cache_failure(&self, id: &MirrorId, error: DiscoveryError) {
        warn!(resource = %id, error = &error as &dyn std::error::Error, "cannot start the feed");
        self.set_state(id, FeedState::Refused { reason: error.start_error(), error: error_chain(&error) });
        tokio::time::sleep(error.ttl()).await;
        self.feeds.lock().remove(id);
    }

    fn set_state(&self, id: &MirrorId, state: FeedState) {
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

impl FeedState {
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
fn gauge_guard(gauge: &Gauge) -> impl Drop + use<> {
    struct GaugeGuard(Gauge);
    impl Drop for GaugeGuard {
        fn drop(&mut self) {
            self.0.dec();
        }
    }
    gauge.inc();
    GaugeGuard(gauge.clone())
}

pub use crate::compat::feed_registry::*;
