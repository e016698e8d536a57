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

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use weir_core::mirror::MirrorEncoding;
use weir_core::policy::MirrorPolicy;
use weir_core::{MirrorId, SlotSet, WindowBounds};
use weir_daemon::Lifecycle;
use weir_daemon::members::{Members, NodeAddress};
use weir_daemon::memory_pressure::{MemoryPressure, RequestClass};
use weir_daemon::peer::Dialer;
use weir_proto::session::{MirrorNumber, Unmirrored};
use weir_upstream::Upstream;

pub use hosted::HostedMirror;
pub use metrics::HostMetrics;

use self::replicas::NodeReplicas;
use crate::feed::freshness::tick::TickNamespace;
use crate::feed_registry::Feeds;
use crate::follower::{FollowLimits, Follower, Told};
use crate::memory::AbandonedMirrors;
use crate::peers::Nodes;
use crate::shard::cell::NodeCell;

/// How long the refusal of a mirror is cached.
const REFUSED_FOR: Duration = Duration::from_secs(5);

/// How long a mirror keeps running without sessions. Proxies have already waited as long before detaching.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// How many times per idle period a mirror is checked for sessions. A session that comes and goes between two
/// checks is missed.
const LOOKS_AT_IDLE: u32 = 60;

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
    pub limits: FollowLimits,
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
    idle: Duration,
    limits: FollowLimits,
    metrics: HostMetrics,
    feeds: Arc<Feeds>,
    nodes: Arc<Nodes>,
    /// The epoch of the stores' clock.
    started: Instant,
    mirrors: Mutex<Mirrors>,
    admission: MemoryPressure,
    abandoned: AbandonedMirrors,
}

#[derive(Debug, Default)]
struct Mirrors {
    entries: HashMap<MirrorId, Entry>,
    last_number: u32,
}

/// A mirror that has been started.
#[derive(Clone, Debug)]
struct Entry {
    number: MirrorNumber,
    cell: Arc<NodeCell>,
    told: Arc<Told>,
    stop: CancellationToken,
    /// When the mirror was last requested, or last seen to have a session.
    used: Instant,
}

// === impl Host ===

impl Host {
    /// Creates a host with no mirrors; see [`Host::start`].
    pub fn new(parts: HostParts) -> Arc<Self> {
        let HostParts { upstream, lifecycle, members, dialer, own, slots, .. } = parts;
        let HostParts { bounds, policy, idle, limits, metrics, tick, .. } = parts;
        let counters = (metrics.feed.clone(), metrics.feeds.clone());
        let feeds = Feeds::new(upstream, lifecycle.clone(), counters).ticking_in(tick);
        let nodes = Arc::new(Nodes::new(own, members, dialer));
        let (started, mirrors) = (Instant::now(), Mutex::default());
        Arc::new_cyclic(|host| Self {
            lifecycle,
            slots,
            bounds,
            policy,
            idle,
            limits,
            metrics,
            feeds: Arc::new(feeds.with_replicas(Arc::new(NodeReplicas(host.clone())))),
            nodes,
            started,
            mirrors,
            admission: MemoryPressure::default(),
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
    pub fn feeds(&self) -> &Arc<Feeds> {
        &self.feeds
    }

    /// The load-shedding state that the memory limiter sets. While it rejects lists, only configured mirrors
    /// can start.
    pub fn memory_pressure(&self) -> &MemoryPressure {
        &self.admission
    }

    /// The other nodes.
    pub fn nodes(&self) -> &Arc<Nodes> {
        &self.nodes
    }

    /// Returns a mirror, starting it if necessary and if the memory limit allows. Waits until a feed has
    /// described the resource or refused it.
    pub async fn attach(self: &Arc<Self>, id: &MirrorId) -> Result<Arc<HostedMirror>, Unmirrored> {
        if !self.policy.allows(&id.resource) {
            return Err(Unmirrored::Forbidden);
        }
        if self.admission.refuses(RequestClass::Lists) && !self.is_started(id) && !self.is_kept(id) {
            warn!(resource = %id, "memory limit reached, not mirrored");
            return Err(Unmirrored::Forbidden);
        }
        while !self.lifecycle.is_stopping() {
            if self.is_abandoned(id) {
                return Err(Unmirrored::Forbidden);
            }
            let entry = self.enter(id);
            let mut spec = entry.told.spec.subscribe();
            tokio::select! {
                biased;
                // The sender lives in the entry.
                _ = spec.wait_for(Option::is_some) => return entry.hosted().unwrap_or(Err(Unmirrored::NotServed)),
                // The mirror was stopped meanwhile; start a new one.
                () = entry.stop.cancelled() => {}
            }
        }
        Err(Unmirrored::NotServed)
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
        self.end_where(id, |_| true);
    }

    /// Returns a mirror's entry. If there is none, creates it and starts following a feed.
    fn enter(self: &Arc<Self>, id: &MirrorId) -> Entry {
        let mut mirrors = self.mirrors.lock();
        if let Some(entry) = mirrors.entries.get_mut(id) {
            entry.used = Instant::now();
            return entry.clone();
        }
        mirrors.last_number += 1;
        let number = MirrorNumber::new(mirrors.last_number).expect("counted from 1 on");
        let cell = Arc::new(NodeCell::new(self.slots, self.bounds));
        let follower = Follower::new(
            id.clone(),
            (cell.clone(), self.started),
            (self.feeds.clone(), self.nodes.clone()),
            (self.limits, self.metrics.follow.clone()),
        );
        let (told, stop) = (follower.told(), self.lifecycle.token().child_token());
        let entry = Entry { number, cell, told, stop: stop.clone(), used: Instant::now() };
        mirrors.entries.insert(id.clone(), entry.clone());
        drop(mirrors);
        let (host, id) = (self.clone(), id.clone());
        self.lifecycle.spawn(format!("mirror of {id}"), async move {
            let followed = async {
                tokio::select! {
                    biased;
                    () = host.unused(&id, number) => {}
                    () = host.follow(&id, number, follower) => {}
                }
            };
            // Whether cancelled or completed, the mirror is gone.
            let _ = stop.run_until_cancelled(followed).await;
        });
        entry
    }

    /// Follows feeds until the mirror is refused, and evicts the refusal after `REFUSED_FOR`.
    async fn follow(&self, id: &MirrorId, number: MirrorNumber, follower: Follower) {
        follower.run().await;
        info!(resource = %id, "not mirrored");
        sleep(REFUSED_FOR).await;
        self.end_where(id, |entry| entry.number == number);
    }

    /// Waits until the mirror has had no session for the idle timeout, and removes it under the same lock.
    async fn unused(&self, id: &MirrorId, number: MirrorNumber) {
        if self.is_kept(id) {
            return std::future::pending().await;
        }
        let mut looks = interval((self.idle / LOOKS_AT_IDLE).max(Duration::from_millis(1)));
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            looks.tick().await;
            let is_idle = |entry: &mut Entry| {
                if entry.cell.sessions() > 0 {
                    entry.used = Instant::now();
                }
                entry.number == number && entry.used.elapsed() >= self.idle
            };
            if self.end_where(id, is_idle) {
                info!(resource = %id, "mirror ended, no session carries it");
                return;
            }
        }
    }

    /// Whether the configuration names the mirror, which exempts it from the idle timeout.
    fn is_kept(&self, id: &MirrorId) -> bool {
        id.encoding == MirrorEncoding::JSON && self.policy.named.contains(&id.group_resource())
    }

    /// Stops a mirror if `is_meant` accepts its entry. Returns whether it was stopped.
    fn end_where(&self, id: &MirrorId, is_meant: impl FnOnce(&mut Entry) -> bool) -> bool {
        let mut mirrors = self.mirrors.lock();
        if !mirrors.entries.get_mut(id).is_some_and(is_meant) {
            return false;
        }
        if let Some(entry) = mirrors.entries.remove(id) {
            entry.stop.cancel();
        }
        true
    }
}

// === impl Entry ===

impl Entry {
    /// The mirror or its refusal; `None` until a feed has responded.
    fn hosted(&self) -> Option<Result<Arc<HostedMirror>, Unmirrored>> {
        let Self { number, cell, told, stop: _, used: _ } = self;
        let spec = told.spec.borrow().clone()?;
        Some(spec.map(|spec| {
            Arc::new(HostedMirror {
                number: *number,
                spec,
                facts: told.facts.subscribe(),
                cell: cell.clone(),
            })
        }))
    }

    /// Waits until the store has content or the mirror is refused.
    async fn settled(&self) {
        let (mut spec, mut has_content) = (self.told.spec.subscribe(), self.told.has_content.subscribe());
        // The senders live in the entry.
        tokio::select! {
            _ = has_content.wait_for(|has_content| *has_content) => {}
            _ = spec.wait_for(|spec| matches!(spec, Some(Err(_)))) => {}
        }
    }

    fn watch(&self) -> watch::Receiver<bool> {
        self.told.has_content.subscribe()
    }
}

#[doc(hidden)]
pub use self::{HostedMirror as Hosted, IDLE_TIMEOUT as IDLE_LIMIT};
