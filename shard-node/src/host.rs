//! Manages the mirrors and feeds of one shard node.
//!
//! A mirror starts when the configuration names it, when a replica has it, or when a session attaches to it.
//! Unless it is configured, it stops after a long time without sessions. Its feed has a separate lifetime and
//! keeps running for subscribers on other nodes.
//!
//! When a mirror's task exits, only that mirror stops. Only a panic stops the process.

pub mod hosted;
mod memory;
pub mod metrics;
mod replicas;
mod starting;
mod status;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};
use weir_core::policy::MirrorPolicy;
use weir_core::{MirrorId, SlotSet, WindowBounds};
use weir_daemon::Lifecycle;
use weir_daemon::members::{Members, NodeAddress};
use weir_daemon::memory_pressure::{MemoryPressure, RequestClass};
use weir_daemon::peer::Dialer;
use weir_proto::session::{MirrorNumber, UnmirroredReason};
use weir_upstream::Upstream;

pub use hosted::HostedMirror;
pub use metrics::HostMetrics;

use self::replicas::NodeReplicas;
use crate::assembly::Assembly;
use crate::feed::freshness::tick::TickNamespace;
use crate::feed_registry::FeedRegistry;
use crate::follower::{FeedFollower, FollowMetrics, FollowTimeouts, FollowerState};
use crate::interval::delayed_interval;
use crate::memory::AbandonedMirrors;
use crate::mirror_status::LastContact;
use crate::peers::PeerNodes;
use crate::shard::cell::ShardCell;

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
    mirrors: Mutex<MirrorTable>,
    memory_pressure: MemoryPressure,
    abandoned: AbandonedMirrors,
}

#[derive(Debug, Default)]
struct MirrorTable {
    entries: HashMap<MirrorId, Entry>,
    last_number: u32,
}

/// A mirror that has been started.
#[derive(Clone, Debug)]
struct Entry {
    number: MirrorNumber,
    assembly: Arc<Assembly>,
    follower: Arc<FollowerState>,
    contact: Arc<LastContact>,
    /// When the mirror was last requested, or last seen to have a session.
    last_used: Instant,
}

impl Host {
    /// Creates a host with no mirrors; see [`Host::start`].
    pub fn new(parts: HostParts) -> Arc<Self> {
        let HostParts { upstream, lifecycle, members, dialer, own, slots, .. } = parts;
        let HostParts { bounds, policy, idle, limits, metrics, tick, .. } = parts;
        let feeds = FeedRegistry::with_metrics(upstream, lifecycle.clone(), metrics.feed, metrics.feeds)
            .with_tick_namespace(tick);
        Arc::new_cyclic(|host| Self {
            lifecycle,
            slots,
            bounds,
            policy,
            idle_timeout: idle,
            follow_timeouts: limits,
            follow_metrics: metrics.follow,
            feeds: Arc::new(feeds.with_replicas(Arc::new(NodeReplicas(host.clone())))),
            nodes: Arc::new(PeerNodes::new(own, members, dialer)),
            started: Instant::now(),
            mirrors: Mutex::default(),
            memory_pressure: MemoryPressure::default(),
            abandoned: AbandonedMirrors::default(),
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
            return Err(UnmirroredReason::Forbidden);
        }
        if self.memory_pressure.refuses(RequestClass::Lists) && !self.is_started(id) && !self.policy.pins(id)
        {
            warn!(resource = %id, "memory limit reached, not mirrored");
            return Err(UnmirroredReason::Forbidden);
        }
        while !self.lifecycle.is_stopping() {
            if self.is_abandoned(id) {
                return Err(UnmirroredReason::Forbidden);
            }
            let entry = self.get_or_start(id);
            let mut spec = entry.follower.spec.subscribe();
            tokio::select! {
                biased;
                // The sender lives in the entry.
                _ = spec.wait_for(Option::is_some) => return entry.hosted().unwrap_or(Err(UnmirroredReason::NotServed)),
                // The mirror was stopped meanwhile; start a new one.
                () = entry.assembly.token().cancelled() => {}
            }
        }
        Err(UnmirroredReason::NotServed)
    }

    /// Returns a mirror if it is running and its resource has been described.
    pub fn hosted(&self, id: &MirrorId) -> Option<Arc<HostedMirror>> {
        let entry = self.mirrors.lock().entries.get(id).cloned();
        entry?.hosted()?.ok()
    }

    /// Whether a mirror has an entry, even if it is still starting or was refused.
    pub fn is_started(&self, id: &MirrorId) -> bool {
        self.mirrors.lock().entries.contains_key(id)
    }

    /// All mirrors whose resources have been described.
    pub fn all(&self) -> Vec<Arc<HostedMirror>> {
        let entries: Vec<_> = self.mirrors.lock().entries.values().cloned().collect();
        entries.iter().filter_map(|entry| entry.hosted()?.ok()).collect()
    }

    /// Stops a mirror. Its number is never reused.
    pub fn end(&self, id: &MirrorId) {
        self.end_if(id, |_| true);
    }

    /// Returns a mirror's entry. If there is none, creates it and starts following a feed.
    fn get_or_start(self: &Arc<Self>, id: &MirrorId) -> Entry {
        let mut mirrors = self.mirrors.lock();
        if let Some(entry) = mirrors.entries.get_mut(id) {
            entry.last_used = Instant::now();
            return entry.clone();
        }
        mirrors.last_number += 1;
        let number = MirrorNumber::new(mirrors.last_number).expect("mirror numbers start at 1");
        let stop = self.lifecycle.token().child_token();
        let assembly =
            Assembly::new(id.clone(), &[self.slots], self.bounds, self.started, self.lifecycle.clone(), stop);
        let metrics = self.follow_metrics.clone();
        let follower =
            assembly.follower(0, self.feeds.clone(), self.nodes.clone(), self.follow_timeouts, metrics);
        let entry = Entry {
            number,
            assembly: Arc::new(assembly),
            follower: follower.state(),
            contact: Arc::default(),
            last_used: Instant::now(),
        };
        mirrors.entries.insert(id.clone(), entry.clone());
        drop(mirrors);
        let host = self.clone();
        let id = id.clone();
        let cell = entry.cell().clone();
        let contact = entry.contact.clone();
        entry.assembly.spawn(format!("mirror of {id}"), async move {
            tokio::select! {
                biased;
                () = host.until_idle(&id, number) => {}
                () = host.track_contact(&id, &cell, &contact) => {}
                () = host.follow(&id, number, follower) => {}
            }
        });
        entry
    }

    /// Follows feeds until the mirror is refused, and evicts the refusal after `REFUSAL_TTL`.
    async fn follow(&self, id: &MirrorId, number: MirrorNumber, follower: FeedFollower) {
        follower.run().await;
        info!(resource = %id, "not mirrored");
        sleep(REFUSAL_TTL).await;
        self.end_if(id, |entry| entry.number == number);
    }

    /// Waits until the mirror has had no session for the idle timeout, and removes it under the same lock.
    async fn until_idle(&self, id: &MirrorId, number: MirrorNumber) {
        if self.policy.pins(id) {
            return std::future::pending().await;
        }
        let mut checks =
            delayed_interval((self.idle_timeout / IDLE_CHECKS_PER_TIMEOUT).max(Duration::from_millis(1)));
        loop {
            checks.tick().await;
            let is_idle = |entry: &mut Entry| {
                if entry.cell().sessions() > 0 {
                    entry.last_used = Instant::now();
                }
                entry.number == number && entry.last_used.elapsed() >= self.idle_timeout
            };
            if self.end_if(id, is_idle) {
                info!(resource = %id, "mirror ended at the idle timeout");
                return;
            }
        }
    }

    /// Whether the mirror was abandoned at the memory limit and may not load again yet.
    fn is_abandoned(&self, id: &MirrorId) -> bool {
        self.abandoned.retry_at(id).is_some()
    }

    /// The reason why a mirror that had sessions is no longer hosted.
    pub(crate) fn end_reason(&self, id: &MirrorId) -> UnmirroredReason {
        if self.is_abandoned(id) {
            return UnmirroredReason::Forbidden;
        }
        let entry = self.mirrors.lock().entries.get(id).cloned();
        entry.and_then(|entry| entry.hosted()?.err()).unwrap_or(UnmirroredReason::NotServed)
    }

    /// Stops a mirror if `should_end` accepts its entry. Returns whether it was stopped.
    fn end_if(&self, id: &MirrorId, should_end: impl FnOnce(&mut Entry) -> bool) -> bool {
        let mut mirrors = self.mirrors.lock();
        if !mirrors.entries.get_mut(id).is_some_and(should_end) {
            return false;
        }
        if let Some(entry) = mirrors.entries.remove(id) {
            entry.assembly.token().cancel();
        }
        true
    }
}

impl Entry {
    /// The store of this node's shard.
    fn cell(&self) -> &Arc<ShardCell> {
        &self.assembly.cells()[0]
    }

    /// The mirror or its refusal; `None` until a feed has responded.
    fn hosted(&self) -> Option<Result<Arc<HostedMirror>, UnmirroredReason>> {
        let spec = self.follower.spec.borrow().clone()?;
        let facts = self.follower.facts.subscribe();
        Some(spec.map(|spec| {
            Arc::new(HostedMirror { number: self.number, spec, facts, cell: self.cell().clone() })
        }))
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

pub use crate::compat::host::*;
