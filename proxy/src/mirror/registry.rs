//! The registry of a process's mirrors: which resources may be mirrored, and the state of each mirror.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use tokio::sync::watch;
use tokio::time::Instant;
use weir_core::mirror::{Health, Representation};
use weir_core::object::SchemaError;
use weir_core::policy::NamedResource;
use weir_core::resource::Family;
use weir_core::{GroupResource, GroupVersionResource, MirrorId, WindowBounds};
use weir_daemon::Lifecycle;
use weir_proto::session::UnmirroredReason;
use weir_reads::rules::{Demand, RecentDemand};
use weir_shard_node::{
    Assembly, DescribeError, DiscoveryError, FeedMetrics, LastContact, Running, StartupRetries, Supervised,
    TickNamespace, describe, version_to_load, warn_of_forbidden,
};
use weir_upstream::Upstream;

use super::consistency::counts::CheckMetrics;
use super::families::KnownFamilies;
use super::local_replicas::LocalReplicas;
use super::options::MirrorOptions;
use super::proofs::ProofMetrics;
use super::segment_cache::SegmentCache;
use super::{Mirror, UsageGuard};
use crate::hub::delivery::DeliveryMetrics;
use crate::pass::Refusal;
use crate::peers::Peers;
use crate::readers::Readers;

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
    #[error("mirror {resource}: the shard nodes refuse it ({reason:?})")]
    Unmirrored {
        /// The resource.
        resource: GroupResource,
        /// The nodes' reason.
        reason: UnmirroredReason,
    },
    /// The resource cannot be mirrored.
    #[error("mirror {resource}")]
    Describe {
        /// The resource.
        resource: GroupResource,
        /// The discovery error.
        #[source]
        source: DiscoveryError,
    },
}

/// The registry of all mirrors.
#[derive(Debug)]
pub struct Mirrors {
    pub(super) upstream: Upstream,
    pub(super) lifecycle: Lifecycle,
    pub(super) options: MirrorOptions,
    pub(super) backing: Backing,
    /// The epoch of the local shards' clock.
    started: Instant,
    pub(super) proof_metrics: ProofMetrics,
    pub(super) check_metrics: CheckMetrics,
    pub(super) delivery_metrics: DeliveryMetrics,
    /// The metrics of local feeds, if any.
    pub(super) feed_metrics: FeedMetrics,
    segment_cache: SegmentCache,
    pub(super) running: Supervised<Started>,
    demand: Mutex<RecentDemand>,
    pub(crate) readers: Arc<Readers>,
    pub(super) families: KnownFamilies,
    pub(super) local_replicas: Option<Arc<LocalReplicas>>,
}

/// The registry entry of a started mirror.
pub(super) type Entry = Running<Started>;

#[derive(Debug)]
pub(super) struct Started {
    pub(super) state: watch::Sender<MirrorState>,
    pub(super) health: watch::Sender<Health>,
    pub(super) contact: LastContact,
    /// Whether repeated failures of its consistency check keep it stale.
    pub(super) is_suspended: AtomicBool,
    /// The mirror's stores if they are local, from before its first list.
    pub(super) assembly: OnceLock<Arc<Assembly>>,
    /// The reason for the latest [`MirrorState::Refused`].
    refusal: Mutex<Option<Refusal>>,
    /// Whether it was started at startup. It then waits for a missing permission without any request.
    pub(super) is_configured: AtomicBool,
}

impl Started {
    fn new() -> Self {
        Self {
            state: watch::Sender::new(MirrorState::Loading),
            health: watch::Sender::default(),
            contact: LastContact::default(),
            is_suspended: AtomicBool::new(false),
            assembly: OnceLock::new(),
            refusal: Mutex::default(),
            is_configured: AtomicBool::new(false),
        }
    }

    /// The mirror, if it has loaded.
    pub(super) fn ready(&self) -> Option<Arc<Mirror>> {
        match &*self.state.borrow() {
            MirrorState::Ready(mirror) => Some(mirror.clone()),
            MirrorState::Loading | MirrorState::Refused | MirrorState::Over => None,
        }
    }

    pub(super) fn refuse(&self, refusal: Refusal) {
        *self.refusal.lock() = Some(refusal);
        self.state.send_replace(MirrorState::Refused);
    }
}

impl MirrorState {
    /// Waits until the mirror is loaded, refused or over. An emptied mirror counts as loading.
    pub(crate) async fn loaded(state: &mut watch::Receiver<Self>) {
        // A closed channel means that the mirror is over.
        let _ = state.wait_for(|state| !matches!(state, Self::Loading)).await;
        let state = state.borrow().clone();
        if let Self::Ready(mirror) = state {
            mirror.loaded().await;
        }
    }
}

impl StartError {
    /// Whether upstream does not serve the resource in the mirror's encoding.
    pub(super) fn is_not_encoded(&self) -> bool {
        matches!(
            self,
            Self::Unmirrored { reason: UnmirroredReason::NotEncoded, .. }
                | Self::Describe {
                    source: DiscoveryError::Describe(DescribeError::Schema {
                        source: SchemaError::NoProtobuf,
                        ..
                    }),
                    ..
                }
        )
    }

    /// Whether upstream refused one of this process's requests with 403.
    pub(super) fn is_forbidden(&self) -> bool {
        matches!(self, Self::Describe { source, .. } if source.is_forbidden())
    }

    pub(super) fn refusal(&self) -> Refusal {
        match self {
            Self::Unmirrored { reason: UnmirroredReason::Forbidden, .. } => Refusal::ByNodes,
            Self::Unmirrored { reason: UnmirroredReason::NotServed, .. }
            | Self::Describe { source: DiscoveryError::Describe(DescribeError::Unknown(_)), .. } => {
                Refusal::Absent
            }
            Self::Describe { source, .. } if !source.is_definitive() => Refusal::Transient,
            Self::Unmirrored { .. } | Self::Describe { .. } => Refusal::Unsupported,
        }
    }
}

impl Mirrors {
    /// Creates an empty registry.
    pub fn new(
        upstream: Upstream,
        lifecycle: Lifecycle,
        backing: Backing,
        mut options: MirrorOptions,
    ) -> Self {
        let local_replicas = options.local_replicas.take().filter(|_| matches!(backing, Backing::Nodes(_)));
        Self {
            local_replicas: local_replicas
                .and_then(|options| LocalReplicas::new(options, lifecycle.clone()))
                .map(Arc::new),
            readers: match &backing {
                Backing::Local { .. } => Arc::default(),
                Backing::Nodes(peers) => peers.readers.clone(),
            },
            running: Supervised::new("mirror", lifecycle.clone()),
            upstream,
            lifecycle,
            backing,
            started: Instant::now(),
            proof_metrics: ProofMetrics::default(),
            check_metrics: CheckMetrics::default(),
            delivery_metrics: DeliveryMetrics::default(),
            feed_metrics: FeedMetrics::default(),
            segment_cache: SegmentCache::for_limit(options.memory_limit.unwrap_or(0)),
            demand: Mutex::default(),
            families: KnownFamilies::default(),
            options,
        }
    }

    /// Starts and stops local replicas until dropped. Returns at once if there can be none.
    pub async fn run_local_replicas(self: Arc<Self>) {
        if let Some(replicas) = self.local_replicas.clone() {
            replicas.run(|| self.ready()).await;
        }
    }

    /// Registers the metrics of proofs, consistency checks, delivery and local feeds.
    pub fn register(&self, registry: &mut Registry) {
        self.proof_metrics.register(registry);
        self.check_metrics.register(registry);
        self.delivery_metrics.register(registry);
        if let Backing::Local { .. } = &self.backing {
            self.feed_metrics.register(registry);
        }
    }

    /// The mirrors that are ready.
    pub fn ready(&self) -> Vec<Arc<Mirror>> {
        self.running.all().iter().filter_map(|entry| entry.ready()).collect()
    }

    /// The cache of compressed segments of lists.
    pub fn segment_cache(&self) -> &SegmentCache {
        &self.segment_cache
    }

    /// The epoch of the local shards' clock.
    pub fn started(&self) -> Instant {
        self.started
    }

    /// Whether a mirror is exempt from the idle timeout.
    pub(crate) fn is_pinned(&self, id: &MirrorId) -> bool {
        self.options.policy.pins(id)
    }

    /// Whether a shard is unavailable or silent, in which case no mirror can serve.
    pub fn has_unavailable_shard(&self) -> bool {
        match &self.backing {
            Backing::Local { .. } => false,
            Backing::Nodes(peers) => peers.has_unheard_shard(),
        }
    }

    /// Whether a shard has no connected node. One that is only silent can continue where it stopped.
    pub(crate) fn has_disconnected_shard(&self) -> bool {
        matches!(&self.backing, Backing::Nodes(peers) if !peers.unavailable_shards().is_empty())
    }

    /// Whether the resource may be mirrored.
    pub(crate) fn allows(&self, resource: &GroupVersionResource) -> bool {
        self.options.policy.allows(resource)
    }

    /// Whether `--mirror` names the only resources that may be mirrored.
    pub(crate) fn has_allowlist(&self) -> bool {
        !self.options.policy.named.is_empty()
    }

    /// Whether the resource is built in or custom. `None` until the start of a mirror has shown it.
    pub(crate) fn family(&self, resource: &GroupVersionResource) -> Option<Family> {
        self.families.get(resource)
    }

    /// Whether the mirror has been started or its resource is configured.
    pub fn is_started(&self, id: &MirrorId) -> bool {
        let policy = &self.options.policy;
        self.running.get(id).is_some() || policy.names(&id.group_resource()) || policy.is_preloaded(id)
    }

    /// Whether the mirror's last start failed. Calling this counts as use, which keeps the retries going.
    pub(crate) fn is_refused(&self, id: &MirrorId) -> bool {
        let refused =
            self.running.get(id).filter(|entry| matches!(*entry.state.borrow(), MirrorState::Refused));
        // Take and drop a usage guard, only to reset the idle time.
        refused.is_some_and(|entry| entry.usage.acquire().is_some())
    }

    /// The reason why a mirror was last refused.
    pub(crate) fn refusal(&self, id: &MirrorId) -> Option<Refusal> {
        *self.running.get(id)?.refusal.lock()
    }

    /// Whether the policy excludes a mirror's resource, or it is known to be of a kind that cannot be mirrored.
    pub(crate) fn is_never_mirrored(&self, id: &MirrorId) -> bool {
        !self.allows(&id.resource)
            || self.running.get(id).is_some_and(|entry| *entry.refusal.lock() == Some(Refusal::Unsupported))
    }

    /// Records a client's read of a resource without a mirror, and returns whether a mirror is now worthwhile.
    pub(crate) fn record_demand(&self, id: &MirrorId, demand: Demand, client: u64) -> bool {
        self.demand.lock().record(id, demand, client, Instant::now())
    }

    /// Subscribes to a mirror's state. `None` if it has not been started.
    pub fn state(&self, id: &MirrorId) -> Option<watch::Receiver<MirrorState>> {
        self.running.get(id).map(|entry| entry.state.subscribe())
    }

    /// A mirror's health by the liveness rule. A mirror that has not started counts as live.
    pub(crate) fn health(&self, id: &MirrorId) -> Health {
        self.running.get(id).map_or_default(|entry| *entry.health.borrow())
    }

    /// Resolves when a mirror is stale, or has ended.
    pub(crate) async fn until_stale(&self, id: &MirrorId) {
        let Some(mut health) = self.running.get(id).map(|entry| entry.health.subscribe()) else { return };
        // The channel closes when the mirror has ended.
        let _ = health.wait_for(|health| *health == Health::Stale).await;
    }

    /// The number of stale mirrors.
    pub fn stale(&self) -> usize {
        self.running.all().iter().filter(|entry| *entry.health.borrow() == Health::Stale).count()
    }

    /// Starts a mirror if necessary. Returns its state and a guard that keeps it from becoming idle.
    pub async fn acquire(self: &Arc<Self>, id: &MirrorId) -> (watch::Receiver<MirrorState>, UsageGuard) {
        let (entry, guard) = self.get_or_start(id);
        (entry.state.subscribe(), guard)
    }

    fn get_or_start(self: &Arc<Self>, id: &MirrorId) -> (Arc<Entry>, UsageGuard) {
        self.running.get_or_start(id, || (Started::new(), |entry| self.clone().run_mirror(entry)))
    }

    /// Starts the mirrors of `--mirror`. Waits until each is ready, exceeds the
    /// memory limit, or has been forbidden to weir for 5 s.
    pub async fn start_configured(self: &Arc<Self>) -> Result<(), StartError> {
        self.load(&self.options.policy.named, Representation::JSON).await.map(drop)
    }

    /// Starts configured mirrors, and waits as [`Self::start_configured`] does. Returns those that it has started.
    pub(super) async fn load(
        self: &Arc<Self>,
        named: &[NamedResource],
        representation: Representation,
    ) -> Result<Vec<MirrorId>, StartError> {
        let mut retries = StartupRetries::default();
        let mut starting = Vec::new();
        for named in named {
            match retries.run(&named.resource, || self.discover(named, representation)).await {
                Ok(id) => {
                    self.get_or_start_configured(&id);
                    starting.push(id);
                }
                Err(error) if error.is_forbidden() => warn_of_forbidden(&named.resource, &error),
                Err(source) => return Err(StartError::Describe { resource: named.resource.clone(), source }),
            }
        }
        for id in &starting {
            loop {
                let entry = self.get_or_start_configured(id);
                let is_settled = |state: &MirrorState| match state {
                    MirrorState::Loading => false,
                    MirrorState::Refused => {
                        !matches!(*entry.refusal.lock(), Some(Refusal::Unsupported | Refusal::Transient))
                    }
                    MirrorState::Ready(_) | MirrorState::Over => true,
                };
                let mut state = entry.state.subscribe();
                // A mirror that ended is started again: upstream may serve it later.
                if let Ok(MirrorState::Ready(_) | MirrorState::Refused) =
                    state.wait_for(is_settled).await.as_deref()
                {
                    break;
                }
                if representation == Representation::PROTOBUF
                    && self.family(&id.resource) == Some(Family::Custom)
                {
                    let reason = UnmirroredReason::NotEncoded;
                    return Err(StartError::Unmirrored { resource: id.group_resource(), reason });
                }
            }
        }
        Ok(starting)
    }

    fn get_or_start_configured(self: &Arc<Self>, id: &MirrorId) -> Arc<Entry> {
        let (entry, _) = self.get_or_start(id);
        entry.is_configured.store(true, Ordering::Relaxed);
        entry
    }

    /// Finds the mirror of a configured resource, and checks that upstream serves it.
    pub(super) async fn discover(
        &self,
        named: &NamedResource,
        representation: Representation,
    ) -> Result<MirrorId, DiscoveryError> {
        let id = version_to_load(&self.upstream, named).await?.mirrored_as(representation);
        describe(&self.upstream, &id).await?;
        Ok(id)
    }
}
