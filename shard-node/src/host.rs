//! Manages the mirrors and feeds of one shard node.
//!
//! A mirror starts when the configuration names it, when a replica has it, or when a session attaches to it.
//! Unless it is configured, it stops after a long time without sessions. Its feed has a separate lifetime and
//! keeps running for subscribers on other nodes.
//!
//! When a mirror's task exits, only that mirror stops. Only a panic stops the process.

pub(crate) mod hosted;
mod memory;
pub(crate) mod metrics;
mod replicas;
mod starting;
mod status;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};
use weir_core::{MirrorId, SlotSet, WindowBounds};
use weir_daemon::Lifecycle;
use weir_daemon::memory_pressure::{MemoryPressure, RequestClass};
use weir_peer::Dialer;
use weir_peer::members::{Members, NodeAddress};
use weir_proto::session::{MirrorNumber, UnmirroredReason};
use weir_upstream::Upstream;

pub use hosted::HostedMirror;
pub use metrics::HostMetrics;

use self::replicas::NodeReplicas;
use crate::feed::freshness::tick::TickNamespace;
use crate::feed_registry::{FeedRegistry, FeedRegistryOptions, FeedRegistryParts};
use crate::follower::{FeedFollower, FollowMetrics, FollowTimeouts, FollowerParts, FollowerState};
use crate::memory::demand::ReportedDemand;
use crate::mirror_status::LastContact;
use crate::peers::PeerNodes;
use crate::refusal::Refusal;
use crate::shard::cell::ShardCell;
use crate::supervised::{Running, Supervised};
use weir_core::policy::MirrorPolicy;

/// How long the refusal of a mirror is cached.
const REFUSAL_TTL: Duration = Duration::from_secs(5);

/// How long a mirror keeps running without sessions. Proxies have already waited as long before detaching.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// How many times per idle timeout a mirror is checked for sessions. A session that comes and goes between two
/// checks is missed.
const IDLE_CHECKS_PER_TIMEOUT: u32 = 60;

/// The configuration and dependencies of a [`Host`].
pub struct HostParts {
    /// The upstream that feeds read from.
    pub upstream: Upstream,
    /// Supervises the mirrors' tasks.
    pub lifecycle: Lifecycle,
    /// The shard nodes.
    pub members: Members,
    /// Connects to the other shard nodes.
    pub dialer: Dialer,
    /// This node's address, as it appears in `members`.
    pub own: NodeAddress,
    /// The slots that this node holds of every mirror.
    pub slots: SlotSet,
    /// The bounds of each store's window.
    pub bounds: WindowBounds,
    /// The resources that may be mirrored.
    pub policy: MirrorPolicy,
    /// How long a mirror keeps running without sessions, unless the configuration names it.
    pub idle: Duration,
    /// The timeouts of feed subscriptions.
    pub limits: FollowTimeouts,
    /// The metrics to update.
    pub metrics: HostMetrics,
    /// The namespace of the tick objects; `None` disables ticks.
    pub tick: Option<TickNamespace>,
}

/// All mirrors of one shard node.
#[derive(Debug)]
pub struct Host {
    lifecycle: Lifecycle,
    slots: SlotSet,
    bounds: WindowBounds,
    policy: MirrorPolicy,
    idle_timeout: Duration,
    follow_timeouts: FollowTimeouts,
    follow_metrics: FollowMetrics,
    feeds: Arc<FeedRegistry>,
    nodes: Arc<PeerNodes>,
    /// The epoch of the stores' clock.
    started: Instant,
    mirrors: Supervised<Started>,
    next_number: AtomicU32,
    memory_pressure: MemoryPressure,
    pub(crate) demand: ReportedDemand,
}

/// A mirror that has been started.
#[derive(Debug)]
struct Started {
    number: MirrorNumber,
    /// The store of this node's shard.
    cell: Arc<ShardCell>,
    follower: Arc<FollowerState>,
    /// The node whose feed the store follows.
    followed: watch::Receiver<Option<NodeAddress>>,
    contact: LastContact,
}

impl Host {
    /// Creates a host with no mirrors; see [`Host::start`].
    pub fn new(parts: HostParts) -> Arc<Self> {
        let HostParts { upstream, lifecycle, members, dialer, own, slots, .. } = parts;
        let HostParts { bounds, policy, idle, limits, metrics, tick, .. } = parts;
        let feeds = FeedRegistryParts {
            upstream,
            lifecycle: lifecycle.clone(),
            feed_metrics: metrics.feed,
            metrics: metrics.feeds,
        };
        Arc::new_cyclic(|host| Self {
            mirrors: Supervised::new("mirror", lifecycle.clone()),
            lifecycle,
            slots,
            bounds,
            policy,
            idle_timeout: idle,
            follow_timeouts: limits,
            follow_metrics: metrics.follow,
            feeds: Arc::new(FeedRegistry::new(
                feeds,
                FeedRegistryOptions {
                    tick,
                    replicas: Some(Arc::new(NodeReplicas(host.clone()))),
                    ..FeedRegistryOptions::default()
                },
            )),
            nodes: Arc::new(PeerNodes::new(own, members, dialer)),
            started: Instant::now(),
            next_number: AtomicU32::new(1),
            memory_pressure: MemoryPressure::default(),
            demand: ReportedDemand::default(),
        })
    }

    /// The slots that this node holds of every mirror.
    pub fn slots(&self) -> SlotSet {
        self.slots
    }

    /// The epoch of the stores' clock.
    pub fn started(&self) -> Instant {
        self.started
    }

    /// The feeds that run here.
    pub fn feeds(&self) -> &Arc<FeedRegistry> {
        &self.feeds
    }

    /// The load-shedding state that the memory limiter sets. While it rejects lists, only configured mirrors
    /// can start.
    pub fn memory_pressure(&self) -> &MemoryPressure {
        &self.memory_pressure
    }

    /// The other nodes.
    pub fn nodes(&self) -> &Arc<PeerNodes> {
        &self.nodes
    }

    /// Returns a mirror, starting it if necessary and if the memory limit allows. Waits until a feed has
    /// described the resource or refused it.
    pub async fn attach(self: &Arc<Self>, id: &MirrorId) -> Result<Arc<HostedMirror>, UnmirroredReason> {
        if !self.policy.allows(&id.resource) {
            return Err(Refusal::Excluded.into());
        }
        if self.is_too_full_for(id) {
            warn!(resource = %id, "memory limit reached, not mirrored");
            return Err(Refusal::MemoryLimit.into());
        }
        while !self.lifecycle.is_stopping() {
            if let Some(refusal) = self.refusal(id) {
                return Err(refusal.into());
            }
            let entry = self.get_or_start(id);
            let mut spec = entry.follower.spec.subscribe();
            tokio::select! {
                biased;
                // The sender lives in the entry.
                _ = spec.wait_for(Option::is_some) => return entry.hosted().unwrap_or(Err(UnmirroredReason::NotServed)),
                // The mirror was stopped meanwhile; start a new one.
                () = self.until_ended(&entry) => {}
            }
        }
        Err(UnmirroredReason::NotServed)
    }

    /// Whether the memory limit keeps a mirror from starting.
    fn is_too_full_for(&self, id: &MirrorId) -> bool {
        self.memory_pressure.refuses(RequestClass::Lists) && !self.is_started(id) && !self.policy.pins(id)
    }

    /// Returns a mirror if it is running and its resource has been described.
    pub fn hosted(&self, id: &MirrorId) -> Option<Arc<HostedMirror>> {
        self.mirrors.get(id)?.hosted()?.ok()
    }

    /// Whether a mirror has an entry, even if it is still starting or was refused.
    pub fn is_started(&self, id: &MirrorId) -> bool {
        self.mirrors.get(id).is_some()
    }

    /// All mirrors whose resources have been described.
    pub fn all(&self) -> Vec<Arc<HostedMirror>> {
        self.mirrors.all().iter().filter_map(|entry| entry.hosted()?.ok()).collect()
    }

    /// Stops a mirror. Its number is never reused.
    pub fn end(&self, id: &MirrorId) {
        self.mirrors.end(id);
    }

    /// Returns a mirror's entry. If there is none, creates it and starts following a feed.
    fn get_or_start(self: &Arc<Self>, id: &MirrorId) -> Arc<Running<Started>> {
        let start = || {
            let number = self.next_number.fetch_add(1, Ordering::Relaxed);
            let number = MirrorNumber::new(number).expect("mirror numbers start at 1");
            let cell = Arc::new(ShardCell::new(self.slots, self.bounds));
            let follower = FeedFollower::from_parts(FollowerParts {
                mirror: id.clone(),
                cell: cell.clone(),
                started: self.started,
                feeds: self.feeds.clone(),
                nodes: self.nodes.clone(),
                timeouts: self.follow_timeouts,
                metrics: self.follow_metrics.clone(),
            });
            let started = Started {
                number,
                cell,
                follower: follower.state(),
                followed: follower.followed.subscribe(),
                contact: LastContact::default(),
            };
            (started, |entry| self.clone().run(entry, follower))
        };
        self.mirrors.get_or_start(id, start).0
    }

    /// Follows feeds until the mirror is idle or evicted, or has been refused for `REFUSAL_TTL`.
    async fn run(self: Arc<Self>, entry: Arc<Running<Started>>, follower: FeedFollower) {
        let id = &entry.id;
        let follow = async {
            Box::pin(follower.run()).await;
            info!(resource = %id, "not mirrored");
            sleep(REFUSAL_TTL).await;
        };
        let count_sessions_as_use = async {
            loop {
                drop((entry.cell.sessions() > 0).then(|| entry.usage.acquire()));
                sleep((self.idle_timeout / IDLE_CHECKS_PER_TIMEOUT).max(Duration::from_millis(1))).await;
            }
        };
        let idle_timeout = (!self.policy.pins(id)).then_some(self.idle_timeout);
        tokio::select! {
            biased;
            () = count_sessions_as_use => {}
            () = entry.usage.until_idle(idle_timeout) => info!(resource = %id, "mirror is idle or evicted"),
            () = self.track_contact(id, &entry.cell, &entry.contact) => {}
            () = follow => {}
        }
    }

    /// Resolves when a mirror has ended, or at shutdown.
    async fn until_ended(&self, entry: &Running<Started>) {
        self.lifecycle.token().run_until_cancelled(entry.usage.until_idle(None)).await;
    }

    /// The cached refusal of a mirror.
    pub(crate) fn refusal(&self, id: &MirrorId) -> Option<Refusal> {
        if self.mirrors.abandoned_until(id).is_some() {
            return Some(Refusal::MemoryLimit);
        }
        self.mirrors.get(id)?.hosted()?.err().map(Refusal::ByFeeds)
    }
}

impl Started {
    /// The mirror or its refusal; `None` until a feed has responded.
    fn hosted(&self) -> Option<Result<Arc<HostedMirror>, UnmirroredReason>> {
        let spec = self.follower.spec.borrow().clone()?;
        let facts = self.follower.facts.subscribe();
        Some(
            spec.map(|spec| {
                Arc::new(HostedMirror { number: self.number, spec, facts, cell: self.cell.clone() })
            }),
        )
    }

    /// Waits until the store has content or the mirror is refused.
    async fn until_settled(&self) {
        let mut spec = self.follower.spec.subscribe();
        let mut has_content = self.follower.has_content.subscribe();
        // The senders live in the entry.
        tokio::select! {
            _ = has_content.wait_for(|has_content| *has_content) => {}
            _ = spec.wait_for(|spec| matches!(spec, Some(Err(_)))) => {}
        }
    }
}
