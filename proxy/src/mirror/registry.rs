//! The registry of a process's mirrors: which resources may be mirrored, and the state of each mirror.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dashmap::DashMap;
use prometheus_client::registry::Registry;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::warn;
use weir_core::mirror::Health;
use weir_core::mirror::MirrorEncoding;
use weir_core::policy::MirrorPolicy;
use weir_core::{GroupResource, GroupVersionResource, MirrorId, WindowBounds};
use weir_daemon::Lifecycle;
use weir_proto::session::Unmirrored;
use weir_shard_node::feed::freshness::tick::TickNamespace;
use weir_shard_node::feed::metrics::FeedMetrics;
use weir_shard_node::feed_registry::starting::{self, NotDescribed};
use weir_shard_node::liveness::probe::UpstreamProbe;
use weir_upstream::Upstream;

use super::Mirror;
use super::body_cache::BodyCache;
use super::compaction::{COMPACTION_INTERVAL, CompactionEstimate};
use super::consistency::CHECK_INTERVAL;
use super::consistency::counts::CheckMetrics;
use super::demand::Demand;
use super::memory::MirrorMemory;
use super::proofs::{PROOF_TIMEOUT, ProofMetrics};
use super::usage::{MirrorUsage, UsageGuard};
use crate::peers::Peers;

/// The retry delay when discovery of a configured resource fails.
const ASK_AGAIN: Duration = Duration::from_secs(1);
/// The idle timeout of a mirror that was started on demand. It exceeds the interval of clients that poll with
/// lists.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// The location of the mirrors' shards.
#[derive(Clone, Debug)]
pub enum Backing {
    /// In this process, which also runs the feeds.
    Local {
        /// The number of shards.
        shards: usize,
        /// The bounds of each shard's log.
        bounds: WindowBounds,
        /// The namespace for ticks, if they are enabled.
        tick: Option<TickNamespace>,
    },
    /// On remote shard nodes.
    Nodes(Arc<Peers>),
}

/// The state of a mirror.
#[derive(Clone, Debug)]
pub enum MirrorState {
    /// Waiting for the first list.
    Loading,
    /// Serving.
    Ready(Arc<Mirror>),
    /// The resource cannot be mirrored; it is tried again later.
    Refused,
    /// Ended. The next request starts a new mirror.
    Over,
}

/// The reason why a mirror failed to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// No node mirrors the resource.
    #[error("mirror {resource}: the nodes say {reason:?}")]
    Unmirrored {
        /// The resource.
        resource: GroupResource,
        /// The nodes' reason.
        reason: Unmirrored,
    },
    /// The resource cannot be mirrored.
    #[error("mirror {resource}")]
    Describe {
        /// The resource.
        resource: GroupResource,
        /// The discovery error.
        #[source]
        source: NotDescribed,
    },
}

/// The registry of all mirrors.
#[derive(Debug)]
pub struct Mirrors {
    pub(super) upstream: Upstream,
    pub(super) probe: Arc<UpstreamProbe>,
    pub(super) lifecycle: Lifecycle,
    policy: MirrorPolicy,
    pub(super) backing: Backing,
    pub(super) started: Instant,
    /// The idle timeout.
    pub(super) idle: Duration,
    pub(super) proof_limit: Duration,
    pub(super) counts: (ProofMetrics, CheckMetrics),
    /// The metrics of local feeds, if any.
    pub(super) feeds: FeedMetrics,
    pub(super) check_every: Duration,
    remembered: Duration,
    pub(super) bodies: BodyCache,
    pub(super) memory: MirrorMemory,
    mirrors: DashMap<MirrorId, Entry>,
    demand: Demand,
}

/// The registry entry of a started mirror.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) state: watch::Sender<MirrorState>,
    pub(super) health: watch::Sender<Health>,
    /// Whether the last attempt to start it ended with an error that a later attempt may not meet.
    pub(super) may_start_later: Arc<AtomicBool>,
    /// Whether that error may be a memory limit. Shard nodes report one as `Forbidden`, like a missing
    /// permission.
    pub(super) is_over_limit: Arc<AtomicBool>,
    pub(super) usage: Arc<MirrorUsage>,
}

// === impl MirrorState ===

impl MirrorState {
    /// Waits until the mirror is loaded, refused or over. An emptied mirror counts as loading.
    pub async fn loaded(state: &mut watch::Receiver<Self>) {
        // A closed channel means that the mirror is over.
        let _ = state.wait_for(|state| !matches!(state, Self::Loading)).await;
        let state = state.borrow().clone();
        if let Self::Ready(mirror) = state {
            mirror.loaded().await;
        }
    }
}

// === impl StartError ===

impl StartError {
    /// Whether the cause lies in weir's credentials, permissions or memory, or in the connection, and not in
    /// the resource.
    pub(super) fn is_temporary(&self) -> bool {
        match self {
            Self::Unmirrored { reason, .. } => *reason == Unmirrored::Forbidden,
            Self::Describe { source, .. } => !source.is_answer(),
        }
    }
}

// === impl Mirrors ===

impl Mirrors {
    /// Creates an empty registry.
    pub fn with_backing(
        upstream: Upstream,
        lifecycle: Lifecycle,
        policy: MirrorPolicy,
        backing: Backing,
    ) -> Self {
        Self {
            probe: UpstreamProbe::new(upstream.clone(), lifecycle.clone()),
            upstream,
            lifecycle,
            policy,
            backing,
            started: Instant::now(),
            idle: IDLE_TIMEOUT,
            proof_limit: PROOF_TIMEOUT,
            counts: Default::default(),
            feeds: FeedMetrics::default(),
            check_every: CHECK_INTERVAL,
            remembered: COMPACTION_INTERVAL,
            bodies: BodyCache::default(),
            memory: MirrorMemory::default(),
            mirrors: DashMap::new(),
            demand: Demand::default(),
        }
    }

    /// Sets the interval of consistency checks.
    #[must_use]
    pub fn with_check_interval(self, check_every: Duration) -> Self {
        Self { check_every, ..self }
    }

    /// Sets the proof timeout, after which a request is passed through.
    #[must_use]
    pub fn with_proof_timeout(self, proof_limit: Duration) -> Self {
        Self { proof_limit, ..self }
    }

    /// Sets upstream's compaction interval.
    #[must_use]
    pub fn with_compaction_interval(self, remembered: Duration) -> Self {
        Self { remembered, ..self }
    }

    /// Creates the compaction estimate for a new mirror.
    pub(super) fn past(&self) -> CompactionEstimate {
        CompactionEstimate::new(self.remembered)
    }

    /// Registers the metrics of proofs, consistency checks and local feeds.
    pub fn register(&self, registry: &mut Registry) {
        let (proofs, checks) = &self.counts;
        proofs.register(registry);
        checks.register(registry);
        if let Backing::Local { .. } = &self.backing {
            self.feeds.register(registry);
        }
    }

    /// Sets the idle timeout.
    #[must_use]
    pub fn with_idle_timeout(self, idle: Duration) -> Self {
        Self { idle, ..self }
    }

    /// The mirrors that are ready.
    pub fn ready(&self) -> Vec<Arc<Mirror>> {
        let ready = self.mirrors.iter().filter_map(|entry| match &*entry.state.borrow() {
            MirrorState::Ready(mirror) => Some(mirror.clone()),
            MirrorState::Loading | MirrorState::Refused | MirrorState::Over => None,
        });
        ready.collect()
    }

    /// The cache of compressed list bodies.
    pub fn body_cache(&self) -> &BodyCache {
        &self.bodies
    }

    /// The epoch of the local shards' clock.
    pub fn started(&self) -> Instant {
        self.started
    }

    /// Whether a mirror is exempt from the idle timeout: the JSON mirror of a configured resource.
    pub(crate) fn is_pinned(&self, id: &MirrorId) -> bool {
        id.encoding == MirrorEncoding::JSON && self.is_named(id)
    }

    fn is_named(&self, id: &MirrorId) -> bool {
        self.policy.named.contains(&id.group_resource())
    }

    /// All registry entries.
    pub(super) fn entries(&self) -> Vec<(MirrorId, Entry)> {
        self.mirrors.iter().map(|entry| (entry.key().clone(), entry.value().clone())).collect()
    }

    /// The number of registry entries.
    pub(super) fn len(&self) -> usize {
        self.mirrors.len()
    }

    /// Whether a shard is unavailable, in which case no mirror can serve.
    pub fn has_unavailable_shard(&self) -> bool {
        match &self.backing {
            Backing::Local { .. } => false,
            Backing::Nodes(peers) => !peers.unavailable_shards().is_empty(),
        }
    }

    /// Whether the resource may be mirrored.
    pub fn allows(&self, resource: &GroupVersionResource) -> bool {
        self.policy.allows(resource)
    }

    /// Whether the mirror has been started or its resource is configured.
    pub fn is_started(&self, id: &MirrorId) -> bool {
        self.mirrors.contains_key(id) || self.is_named(id)
    }

    /// Whether the mirror's last start failed. Calling this counts as use, which keeps the retries going.
    pub fn is_refused(&self, id: &MirrorId) -> bool {
        let refused =
            self.mirrors.get(id).filter(|entry| matches!(*entry.state.borrow(), MirrorState::Refused));
        // Take and drop a usage guard, only to reset the idle time.
        refused.is_some_and(|entry| entry.usage.acquire().is_some())
    }

    /// Whether a refused mirror has failed to start, as opposed to being of a resource that cannot be
    /// mirrored.
    pub(crate) fn may_start_later(&self, id: &MirrorId) -> bool {
        self.mirrors.get(id).is_some_and(|entry| entry.may_start_later.load(Ordering::Acquire))
    }

    /// Records a list of a resource without a mirror, and returns whether a mirror is now worthwhile.
    pub fn record_list(&self, id: &MirrorId) -> bool {
        self.demand.list(id)
    }

    /// Subscribes to a mirror's state. `None` if it has not been started.
    pub fn state(&self, id: &MirrorId) -> Option<watch::Receiver<MirrorState>> {
        self.mirrors.get(id).map(|entry| entry.state.subscribe())
    }

    /// A mirror's health by the liveness rule. A mirror that has not started counts as live.
    pub(crate) fn health(&self, id: &MirrorId) -> Health {
        self.mirrors.get(id).map(|entry| *entry.health.borrow()).unwrap_or_default()
    }

    /// Resolves when a mirror is stale, or has ended.
    pub(crate) async fn until_stale(&self, id: &MirrorId) {
        let Some(mut health) = self.mirrors.get(id).map(|entry| entry.health.subscribe()) else { return };
        // The channel closes when the mirror has ended.
        let _ = health.wait_for(|health| *health == Health::Stale).await;
    }

    /// How many mirrors are stale.
    pub fn stale(&self) -> usize {
        self.mirrors.iter().filter(|entry| *entry.health.borrow() == Health::Stale).count()
    }

    /// Starts a mirror if necessary. Returns its state and a guard that keeps it from becoming idle.
    pub async fn acquire(self: &Arc<Self>, id: &MirrorId) -> (watch::Receiver<MirrorState>, UsageGuard) {
        loop {
            let Entry { state, usage, .. } = self.enter(id);
            let mut receiver = state.subscribe();
            drop(state);
            if let Some(in_use) = usage.acquire() {
                return (receiver, in_use);
            }
            // The entry is being removed. A closed channel means that it already was.
            let _ = receiver.wait_for(|state| matches!(state, MirrorState::Over)).await;
        }
    }

    fn enter(self: &Arc<Self>, id: &MirrorId) -> Entry {
        if let Some(entry) = self.mirrors.get(id) {
            return entry.clone();
        }
        let mut is_new = false;
        let entry = self.mirrors.entry(id.clone()).or_insert_with(|| {
            is_new = true;
            Entry {
                state: watch::Sender::new(MirrorState::Loading),
                health: watch::Sender::default(),
                may_start_later: Arc::default(),
                is_over_limit: Arc::default(),
                usage: Arc::default(),
            }
        });
        let entry = entry.clone();
        if is_new {
            let life = self.clone().live(id.clone(), entry.clone());
            let stop = self.lifecycle.token().clone();
            self.lifecycle.spawn(format!("mirror of {id}"), async move {
                // Cancellation and completion need the same handling: none.
                let _ = stop.run_until_cancelled(life).await;
            });
        }
        entry
    }

    /// Unregisters a mirror that has ended.
    pub(super) fn remove(&self, id: &MirrorId, entry: &Entry) {
        self.mirrors.remove_if(id, |_, known| Arc::ptr_eq(&known.usage, &entry.usage));
        entry.state.send_replace(MirrorState::Over);
    }

    /// Starts the configured mirrors at upstream's preferred versions. Waits until each is ready or exceeds
    /// the memory limit.
    pub async fn start_configured(self: &Arc<Self>) -> Result<(), StartError> {
        let mut starting = Vec::new();
        for named in &self.policy.named {
            let id = self.described(named).await?;
            self.enter(&id);
            starting.push(id);
        }
        for id in starting {
            loop {
                let entry = self.enter(&id);
                let is_settled = |state: &MirrorState| match state {
                    MirrorState::Loading => false,
                    MirrorState::Refused => entry.is_over_limit.load(Ordering::Acquire),
                    MirrorState::Ready(_) | MirrorState::Over => true,
                };
                let mut state = entry.state.subscribe();
                // A mirror that ended is started again: upstream may serve it later.
                if let Ok(MirrorState::Ready(_) | MirrorState::Refused) =
                    state.wait_for(is_settled).await.as_deref()
                {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Discovers a configured resource's preferred version. Retries until upstream gives a definitive
    /// response.
    async fn described(&self, named: &GroupResource) -> Result<MirrorId, StartError> {
        loop {
            let described = async {
                let resource = starting::preferred(&self.upstream, named).await?;
                let id = resource.mirrored_as(MirrorEncoding::JSON);
                starting::describe(&self.upstream, &id).await?;
                Ok(id)
            };
            match described.await {
                Ok(id) => return Ok(id),
                Err(source @ NotDescribed::Describe(_)) if source.is_answer() => {
                    return Err(StartError::Describe { resource: named.clone(), source });
                }
                // weir may start before upstream is up or its RBAC roles exist.
                Err(error) => {
                    warn!(resource = %named, error = &error as &dyn std::error::Error, "not described yet");
                    tokio::time::sleep(ASK_AGAIN).await;
                }
            }
        }
    }
}

#[doc(hidden)]
pub use self::{IDLE_TIMEOUT as IDLE_LIMIT, MirrorState as State};
