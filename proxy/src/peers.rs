//! The shard nodes that this proxy knows, each a process with its own session.
//!
//! Membership changes at run time. A live session is kept even after its node leaves the member list, because
//! its responses are still valid.

mod demand;
pub(crate) mod feeds;
mod names;
pub(crate) mod peer;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};
use tracing::{error, info, warn};
use weir_core::SlotSet;
use weir_daemon::Lifecycle;
use weir_daemon::readiness::{Condition, Readiness};
use weir_peer::Dialer;
use weir_peer::members::{Members, NodeAddress};

use self::peer::Peer;
use crate::readers::Readers;
use crate::replica_rule::silence::{SessionState, Silence, SilenceCheck};

/// The number of steps between retries of mirrors that nodes rejected.
const REATTACH_STEPS: u32 = 10;
/// The interval of the liveness check. Each node sends a message at least every 250 ms.
pub(crate) const LIVENESS_INTERVAL: Duration = Duration::from_millis(300);
/// How long a new proxy waits for the first node of every shard before it logs an error.
const STARTUP_GRACE: Duration = Duration::from_secs(60);

/// The known shard nodes.
#[derive(Debug)]
pub struct Peers {
    dialer: Dialer,
    lifecycle: Lifecycle,
    shards: usize,
    started_at: Instant,
    state: Mutex<State>,
    condition: Mutex<Option<Condition>>,
    /// Counts membership changes.
    changed: watch::Sender<u64>,
    pub(crate) readers: Arc<Readers>,
}

#[derive(Debug, Default)]
struct State {
    peers: BTreeMap<NodeAddress, Arc<Peer>>,
    next: usize,
    /// Sessions lost with nodes that have since been removed.
    lost_by_removed: u64,
    /// Whether unavailable shards have been logged.
    has_unavailable: bool,
    /// Whether all shards have ever been available together.
    was_complete: bool,
}

impl Peers {
    /// Creates an empty set. [`Peers::run`] populates it.
    pub fn new(dialer: Dialer, lifecycle: Lifecycle, shards: usize) -> Self {
        Self {
            dialer,
            lifecycle,
            shards,
            started_at: Instant::now(),
            state: Mutex::default(),
            condition: Mutex::default(),
            changed: watch::Sender::new(0),
            readers: Arc::default(),
        }
    }

    /// The number of shards.
    pub fn shards(&self) -> usize {
        self.shards
    }

    /// All known nodes.
    pub fn all(&self) -> Vec<Arc<Peer>> {
        self.state.lock().peers.values().cloned().collect()
    }

    /// The number of live sessions.
    pub fn sessions_up(&self) -> usize {
        self.all().iter().filter(|peer| peer.is_up()).count()
    }

    /// The total number of lost sessions.
    pub fn sessions_lost(&self) -> u64 {
        let state = self.state.lock();
        state.lost_by_removed + state.peers.values().map(|peer| peer.sessions_lost()).sum::<u64>()
    }

    /// The unavailable shards: those that no connected node holds.
    pub fn unavailable_shards(&self) -> Vec<usize> {
        self.shards_without(|_| true)
    }

    /// Whether a shard is unavailable, or all its nodes are silent.
    pub(crate) fn has_unheard_shard(&self) -> bool {
        !self.shards_without(|peer| *peer.is_heard.borrow()).is_empty()
    }

    /// The shards without a connected node for which `counts` is true.
    fn shards_without(&self, counts: impl Fn(&Peer) -> bool) -> Vec<usize> {
        let served: Vec<SlotSet> =
            self.all().iter().filter(|peer| counts(peer)).filter_map(|peer| peer.slots()).collect();
        let is_unavailable = |shard: &usize| {
            let slots = SlotSet::of_shard(*shard, self.shards);
            !served.iter().any(|served| served.covers(&slots))
        };
        (0..self.shards).filter(is_unavailable).collect()
    }

    /// Keeps the process from becoming ready until every shard has had a node. A shard that is lost later
    /// leaves it ready: all proxies would lose the shard together, and writes and passed reads do not need
    /// it.
    pub fn report(self: &Arc<Self>, readiness: &Readiness) {
        *self.condition.lock() = Some(readiness.condition("a node for every shard"));
    }

    /// Subscribes to membership changes.
    pub(crate) fn changed(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    /// Follows the member list, disconnects hung nodes and reports the demand for mirrors. Runs until dropped.
    pub async fn run(self: Arc<Self>, members: Members) {
        let mut addresses = members.addresses();
        let mut liveness = SilenceCheck::default();
        let mut count = 0_u32;
        let mut steps = tokio::time::interval(LIVENESS_INTERVAL);
        steps.set_missed_tick_behavior(MissedTickBehavior::Delay);
        self.set_members(&addresses.borrow_and_update().clone());
        let mut reports = Box::pin(self.report_demand());
        loop {
            tokio::select! {
                biased;
                never = &mut reports => match never {},
                Ok(()) = addresses.changed() => self.set_members(&addresses.borrow_and_update().clone()),
                _ = steps.tick() => {
                    count = count.wrapping_add(1);
                    self.check_liveness(&mut liveness);
                    if count.is_multiple_of(REATTACH_STEPS) {
                        self.all().iter().for_each(|peer| peer.retry_attach());
                    }
                }
            }
        }
    }

    fn set_members(&self, members: &[NodeAddress]) {
        let mut state = self.state.lock();
        for address in members {
            if state.peers.contains_key(address) {
                continue;
            }
            let peer = Arc::new(Peer::new(state.next, address.clone(), self.dialer.clone()));
            state.next += 1;
            info!(node = %address, "discovered shard node");
            state.peers.insert(address.clone(), peer.clone());
            self.lifecycle
                .spawn_until_shutdown(format!("session with {address}"), async move { peer.run().await });
        }
        for (address, peer) in &state.peers {
            peer.set_member(members.contains(address));
        }
        drop(state);
        self.changed.send_modify(|count| *count = count.wrapping_add(1));
    }

    /// Logs unavailable shards. No mirror serves while there is one.
    fn report_availability(&self) {
        let unavailable = self.unavailable_shards();
        if let Some(condition) = self.condition.lock().as_ref().filter(|_| unavailable.is_empty()) {
            condition.set(true);
        }
        let mut state = self.state.lock();
        state.was_complete |= unavailable.is_empty();
        if !state.was_complete && self.started_at.elapsed() < STARTUP_GRACE {
            return;
        }
        let had_unavailable = std::mem::replace(&mut state.has_unavailable, !unavailable.is_empty());
        drop(state);
        if !had_unavailable && !unavailable.is_empty() {
            error!(shards = ?unavailable, "shards are unavailable: no connected node holds them");
        } else if had_unavailable && unavailable.is_empty() {
            info!("all shards are available again");
        }
    }

    fn check_liveness(&self, liveness: &mut SilenceCheck) {
        self.report_availability();
        let peers = self.all();
        let session = |peer: &Arc<Peer>| {
            Some(SessionState {
                node: peer.index(),
                slots: peer.slots()?,
                messages: peer.messages_received(),
            })
        };
        let verdicts = liveness.step(&peers.iter().filter_map(session).collect::<Vec<_>>(), self.shards);
        for peer in &peers {
            match verdicts.get(&peer.index()) {
                Some(Silence::Replaceable) => {
                    warn!(node = %peer.address(), "shard node failed the liveness check; disconnecting");
                    peer.disconnect();
                }
                Some(Silence::Irreplaceable) if *peer.is_heard.borrow() => {
                    warn!(node = %peer.address(), "shard node and its replicas are silent; reads pass through");
                    peer.is_heard.send_replace(false);
                }
                Some(Silence::Irreplaceable) | None => {}
            }
        }
        for gone in peers.iter().filter(|peer| peer.is_gone()) {
            gone.removed.cancel();
            let mut state = self.state.lock();
            state.lost_by_removed += gone.sessions_lost();
            state.peers.remove(gone.address());
            drop(state);
            self.changed.send_modify(|count| *count = count.wrapping_add(1));
        }
    }
}

#[cfg(test)]
mod tests;
