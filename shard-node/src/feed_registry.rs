//! The registry of this process's feeds: one for each mirror that has a subscriber here, local or remote. A
//! feed starts with its first subscriber, and stops when it has been idle or its resource is gone.
//!
//! A feed reads its content only from upstream, never from another feed, so two nodes that each choose the
//! other as a mirror's feed cannot deadlock.

pub(crate) mod configured;
mod metrics;
pub(crate) mod starting;
mod subscription;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::SetOnce;
use tokio::time::Instant;
use tracing::{info, warn};
use weir_core::MirrorId;
use weir_core::mirror::MirrorSpec;
use weir_daemon::Lifecycle;
use weir_proto::liveness::{FeedPhase, FeedReport, FeedReports};
use weir_proto::session::UnmirroredReason;
use weir_proto::{FollowedReports, RoutineRelist};
use weir_upstream::Upstream;

pub use metrics::FeedRegistryMetrics;
pub(crate) use subscription::{FeedUpdate, LocalSubscription, SubscriberLagged};

use crate::feed::consistency::Replicas;
use crate::feed::freshness;
use crate::feed::freshness::tick::{Tick, TickNamespace};
use crate::feed::handle::FeedHandle;
use crate::feed::health::error_chain;
use crate::feed::metrics::FeedMetrics;
use crate::feed::reflector::{Reflector, ReflectorParts, ReflectorTimeouts};
use crate::feed::ring::{ResumePosition, RingBounds};
use crate::refusal::Refusal;
use crate::supervised::{Running, Supervised};
use starting::DiscoveryError;

/// How long a feed keeps running without subscribers: long enough for a rolling restart of all of them.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// How long proxies can learn the last relist of a feed that has ended. They ask when the mirror's watches end.
const RELIST_TTL: Duration = Duration::from_secs(10);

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
    /// Discovery of the resource failed on every upstream instance, or still runs when the subscriber gives up.
    #[error("discovery has not succeeded on any upstream instance")]
    Unreachable,
    /// The process is shutting down.
    #[error("the process is shutting down")]
    Stopping,
}

/// The result of starting a feed; empty during discovery.
type Started = SetOnce<Result<Arc<RunningFeed>, DiscoveryError>>;

/// The collaborators of a [`FeedRegistry`].
#[derive(Debug)]
pub struct FeedRegistryParts {
    /// The apiservers that feeds read from.
    pub upstream: Upstream,
    /// Runs the feeds' tasks.
    pub lifecycle: Lifecycle,
    /// The counters of each feed.
    pub feed_metrics: FeedMetrics,
    /// The metrics of the registry itself.
    pub metrics: FeedRegistryMetrics,
}

/// The settings of a [`FeedRegistry`].
#[derive(Debug)]
pub struct FeedRegistryOptions {
    /// How long a feed keeps running without subscribers.
    pub idle_timeout: Duration,
    /// The namespace in which feeds look for tick objects.
    pub(crate) tick: Option<TickNamespace>,
    /// The replicas that feeds compare with upstream.
    pub(crate) replicas: Option<Arc<dyn Replicas>>,
}

impl Default for FeedRegistryOptions {
    fn default() -> Self {
        Self { idle_timeout: IDLE_TIMEOUT, tick: None, replicas: None }
    }
}

/// The feeds of this process.
#[derive(Debug)]
pub struct FeedRegistry {
    upstream: Upstream,
    lifecycle: Lifecycle,
    feed_metrics: FeedMetrics,
    metrics: FeedRegistryMetrics,
    idle_timeout: Duration,
    tick: Option<TickNamespace>,
    replicas: Option<Arc<dyn Replicas>>,
    feeds: Supervised<Started>,
    /// The last relists of the feeds that have ended recently, as one does whose selectable fields have changed.
    last_relists: Mutex<HashMap<MirrorId, (Instant, RoutineRelist)>>,
}

impl RunningFeed {
    /// Discovers a mirror's resource and creates its feed. The caller runs the reflector.
    pub(crate) async fn discover(
        upstream: &Upstream,
        id: &MirrorId,
        metrics: &FeedMetrics,
        tick: Option<&TickNamespace>,
    ) -> Result<(Self, Reflector), DiscoveryError> {
        // All processes choose alike, so a feed that takes over reads from an apiserver that has the resource's history.
        let first_instance = upstream.first_instance(&id.resource.collection_path());
        let spec = Arc::new(starting::readable(upstream, id, first_instance).await?);
        let counters = metrics.of(&id.resource);
        let tick = tick.and_then(|namespace| Tick::of(&spec, namespace, &counters));
        let (probes, prober) = freshness::probe_channel(tick);
        let handle = Arc::new(FeedHandle::new(probes, counters, RingBounds::default()));
        let parts = ReflectorParts {
            upstream: upstream.clone(),
            spec: spec.clone(),
            feed: handle.clone(),
            prober,
            first_instance,
        };
        let reflector = Reflector::new(parts, ReflectorTimeouts::default());
        Ok((Self { spec, handle }, reflector))
    }
}

impl FeedRegistry {
    /// Creates an empty registry.
    pub fn new(parts: FeedRegistryParts, options: FeedRegistryOptions) -> Self {
        let FeedRegistryParts { upstream, lifecycle, feed_metrics, metrics } = parts;
        let FeedRegistryOptions { idle_timeout, tick, replicas } = options;
        Self {
            upstream,
            feeds: Supervised::new("feed", lifecycle.clone()),
            lifecycle,
            feed_metrics,
            metrics,
            idle_timeout,
            tick,
            replicas,
            last_relists: Mutex::default(),
        }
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
        while self.feeds.abandoned_until(id).is_none() {
            let (entry, in_use) =
                self.feeds.get_or_start(id, || (Started::new(), |entry| self.clone().run(entry)));
            let started = self.lifecycle.token().run_until_cancelled(entry.wait()).await;
            let feed =
                started.ok_or(FeedStartError::Stopping)?.as_ref().map_err(DiscoveryError::start_error)?;
            let subscription = LocalSubscription::new(feed.clone(), position, in_use);
            // A feed that has ended meanwhile may not have told this subscriber.
            if !entry.usage.has_ended() {
                self.metrics.subscriptions.inc();
                return Ok(subscription);
            }
        }
        Err(FeedStartError::Unmirrored(Refusal::MemoryLimit.into()))
    }

    /// The feed of a mirror, if one runs.
    pub fn running(&self, id: &MirrorId) -> Option<Arc<RunningFeed>> {
        self.feeds.get(id)?.get()?.as_ref().ok().cloned()
    }

    /// The feeds that run.
    pub(crate) fn all(&self) -> Vec<Arc<RunningFeed>> {
        self.feeds.all().iter().filter_map(|entry| entry.get()?.as_ref().ok().cloned()).collect()
    }

    /// Ends a feed if it holds part of a list, and refuses subscribers until its backoff has ended. A feed
    /// that only watches goes on for the other nodes.
    pub(crate) fn abandon_if_listing(&self, id: &MirrorId) {
        if self.running(id).is_some_and(|feed| feed.handle.list_bytes() > 0) {
            self.feeds.abandon(id);
        }
    }

    /// The latest routine relist of a mirror's feed on this node.
    pub(crate) fn routine_relist(&self, id: &MirrorId) -> Option<RoutineRelist> {
        let running = self.running(id).and_then(|feed| *feed.handle.routine_relists().borrow());
        let ended = self.last_relists.lock().get(id).copied().filter(|(at, _)| at.elapsed() < RELIST_TTL);
        running.or(ended.map(|(_, relist)| relist))
    }

    fn keep_last_relist(&self, id: &MirrorId, feed: &FeedHandle) {
        let mut kept = self.last_relists.lock();
        kept.retain(|_, (at, _)| at.elapsed() < RELIST_TTL);
        kept.extend(feed.routine_relists().borrow().map(|relist| (id.clone(), (Instant::now(), relist))));
    }

    /// Whether this node refuses a mirror for lack of memory.
    pub(crate) fn lacks_memory(&self, id: &MirrorId) -> bool {
        self.replicas.as_ref().is_some_and(|replicas| replicas.lacks_memory(id))
    }

    /// The reports on all feeds, including those that could not start.
    pub(crate) fn reports(&self) -> FeedReports {
        FeedReports(self.feeds.all().iter().map(|entry| (entry.id.clone(), report(entry))).collect())
    }

    /// The reports on the feeds that this node's stores follow, wherever they run.
    pub(crate) fn followed_reports(&self) -> FollowedReports {
        self.replicas.as_ref().map_or_default(|replicas| replicas.followed_reports())
    }

    /// The report on the feed of one mirror.
    pub(crate) fn report(&self, id: &MirrorId) -> Option<FeedReport> {
        self.feeds.get(id).map(|entry| report(&entry))
    }

    /// The number of running feeds.
    pub fn len(&self) -> usize {
        self.all().len()
    }

    /// Whether no feed is running.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Runs a feed until it is idle or abandoned, or its resource is gone or has changed.
    async fn run(self: Arc<Self>, entry: Arc<Running<Started>>) {
        let id = &entry.id;
        let discovery = RunningFeed::discover(&self.upstream, id, &self.feed_metrics, self.tick.as_ref());
        let (feed, reflector) = match discovery.await {
            Ok(discovered) => discovered,
            Err(error) => {
                // An optional mirror may lack its permission. The host warns if that mirror is configured.
                if !(id.resource.kind_facts().has_optional_mirror && error.is_forbidden()) {
                    warn!(resource = %id, error = &error as &dyn std::error::Error, "cannot start the feed");
                }
                let ttl = error.ttl();
                // Only this task sets the result.
                let _ = entry.set(Err(error));
                return tokio::time::sleep(ttl).await;
            }
        };
        let handle = feed.handle.clone();
        if let Some(replicas) = &self.replicas {
            handle.consistency().add_replicas(replicas.clone());
        }
        let _ = entry.set(Ok(Arc::new(feed)));
        info!(resource = %id, "feed started");
        self.metrics.running.inc();
        entry.run(Some(self.idle_timeout), Box::pin(reflector.run())).await;
        self.metrics.running.dec();
        self.keep_last_relist(id, &handle);
        entry.usage.end();
        handle.end();
        info!(resource = %id, "feed ended");
    }
}

fn report(started: &Started) -> FeedReport {
    match started.get() {
        None => FeedReport::default(),
        Some(Ok(feed)) => feed.handle.report(),
        Some(Err(error)) => {
            // An error makes a loading mirror stale, which must not overtake the nodes' refusals.
            let error = (!error.is_definitive()).then(|| error_chain(error));
            FeedReport { phase: FeedPhase::Failing, error, ..FeedReport::default() }
        }
    }
}
