//! The fan-out task of a mirror: routes messages between shard nodes and the merges, pushes released events
//! into hubs and wakes their watches. All state is under one briefly held lock.

mod hubs;
pub(crate) mod lease;
mod local_replica;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::OptionFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use parking_lot::Mutex;
use prometheus_client::metrics::histogram::Histogram;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until};
use tracing::warn;
use weir_core::ResourceVersion;
use weir_core::interest::Interest;
use weir_core::message::{FromNode, InterestEvent, LogRequest, ShardReadError};
use weir_core::statement::Statement;
use weir_daemon::aligned_interval;

use self::hubs::Hubs;
use self::lease::{HubCell, Lease, Listener};
use self::local_replica::LocalNodes;
use super::activity::{Activity, ActivityTracker};
use super::relists::Relists;
use super::{End, Hub, HubBounds};
use crate::merge::{CREDIT, InterestId, LogRequestId, Merges, NodeIndex, Output};
use crate::peers::peer::remote::SessionEvent;
use crate::replica_rule::lag::LagCheck;
use crate::shards::Shards;

/// The interval for sweeping hubs, detecting lagging nodes and retrying failed log requests.
const TICK_INTERVAL: Duration = Duration::from_millis(100);

/// Shards in this process neither lag nor fail over, so their mirror runs this many ticks at once.
const LOCAL_TICKS: u32 = 10;

/// The log responses that one turn takes before it yields. A failover brings one for each interest, and a store in
/// this process responds without ever waiting.
const LOGS_PER_TURN: usize = 64;

/// How long old revisions are rejected after a restore. client-go retries within 30 s, and revisions of the
/// old and new history are indistinguishable.
const RESTORE_FENCE: Duration = Duration::from_secs(75);

/// Merges and hubs of one mirror.
#[derive(Debug)]
pub struct Fanout {
    shards: Shards,
    state: Mutex<State>,
    wake: Arc<Notify>,
    /// Pending log requests, at most one per range.
    log_requests: Mutex<Vec<(LogRequestId, LogRequest)>>,
    /// The revision that all shards have reached.
    frontier: watch::Sender<ResourceVersion>,
    activity: ActivityTracker,
    restored: watch::Sender<Restore>,
    restored_at: Mutex<Instant>,
    is_stale: AtomicBool,
    delivery_lag: OnceLock<Histogram>,
    relists: Option<Relists>,
}

/// The restores (rollbacks of upstream's history) that this proxy has seen.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Restore {
    /// The number of restores.
    pub(crate) times: u64,
    /// The highest revision of the previous history. Watches may not resume at or below it.
    pub(crate) up_to: ResourceVersion,
}

#[derive(Debug)]
struct State {
    merges: Merges,
    hubs: Hubs,
    local_replica: LocalNodes,
    /// Whether the mirror has ended, so that new interests end immediately.
    has_ended: bool,
}

impl Fanout {
    /// Creates the fan-out for a mirror's shards. It makes no progress until [`Fanout::run`] is polled.
    ///
    /// With `relists`, watches end without an error after a routine relist. A busy hub delays an event for at most
    /// `max_event_delay`.
    pub(crate) fn new(shards: Shards, relists: Option<Relists>, max_event_delay: Duration) -> Self {
        let merges = Merges::new(shards.slots().to_vec(), CREDIT);
        let mut hubs = Hubs::default();
        hubs.max_delay = max_event_delay;
        let state = State { merges, hubs, local_replica: LocalNodes::default(), has_ended: false };
        Self {
            shards,
            state: Mutex::new(state),
            wake: Arc::new(Notify::new()),
            log_requests: Mutex::default(),
            frontier: watch::Sender::new(ResourceVersion::ZERO),
            activity: ActivityTracker::default(),
            restored: watch::Sender::new(Restore::default()),
            restored_at: Mutex::new(Instant::now()),
            is_stale: AtomicBool::new(false),
            delivery_lag: OnceLock::new(),
            relists,
        }
    }

    /// The revision below which the apiservers are known to refuse a watch, since a feed's 410 has named it.
    pub(crate) async fn expired_below(&self) -> Option<ResourceVersion> {
        self.relists.as_ref()?.expired_below(self.shards.history()?).await
    }

    /// Whether a feed's 410 has forced a list beyond `frontier`.
    pub(crate) async fn awaits_relist(&self, frontier: ResourceVersion) -> bool {
        let (Some(relists), Some(history)) = (&self.relists, self.shards.history()) else { return false };
        relists.is_pending(history, frontier).await
    }

    /// Records the delivery lag of watches in `histogram` from now on.
    pub(crate) fn measure_delivery_lag(&self, histogram: Histogram) {
        self.delivery_lag.get_or_init(|| histogram);
    }

    /// Removes a node permanently and treats its session as lost, ignoring its pending messages.
    pub(crate) fn remove(&self, node: NodeIndex) {
        self.shards.remove(node);
        let mut state = self.state.lock();
        let outputs = state.merges.on_session_lost(node);
        self.execute(&mut state, outputs);
    }

    /// The notifier that nodes signal when they have messages. Remote nodes are attached with it.
    pub(crate) fn wake(&self) -> &Arc<Notify> {
        &self.wake
    }

    /// Routes messages until dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut log_responses = FuturesUnordered::new();
        let batch = if self.shards.are_local() { LOCAL_TICKS } else { 1 };
        let mut ticks = aligned_interval(TICK_INTERVAL * batch);
        let mut lag = LagCheck::default();
        // Lag begins only with a message, and measuring it visits every node for every shard.
        let mut has_news = true;
        loop {
            self.receive();
            let due = self.state.lock().hubs.wake_due();
            let requests = std::mem::take(&mut *self.log_requests.lock());
            log_responses.extend(
                requests.into_iter().map(|(request_id, request)| self.fetch_log(request_id, request)),
            );
            tokio::select! {
                biased;
                _ = ticks.tick() => for _ in 0..batch {
                    self.tick((std::mem::take(&mut has_news) || lag.is_counting()).then_some(&mut lag));
                },
                Some(first) = log_responses.next() => {
                    let ready = std::iter::from_fn(|| log_responses.next().now_or_never()?);
                    for (request_id, response) in std::iter::once(first).chain(ready).take(LOGS_PER_TURN) {
                        let mut state = self.state.lock();
                        let outputs = state.merges.on_log(request_id, response);
                        self.execute(&mut state, outputs);
                    }
                    tokio::task::yield_now().await;
                }
                () = self.wake.notified() => has_news = true,
                Some(()) = OptionFuture::from(due.map(sleep_until)) => {}
            }
        }
    }

    /// Passes the nodes' pending messages to the merges and publishes the frontier.
    fn receive(&self) {
        for (node, link) in self.shards.links().iter() {
            let events = link.take(&self.wake);
            if events.is_empty() {
                continue;
            }
            self.shards.record_read(link, events.iter().map(event_bytes).sum());
            let mut state = self.state.lock();
            for event in events {
                let outputs = match event {
                    SessionEvent::Up(slots) => self.on_session(&mut state, *node, slots),
                    SessionEvent::Node(message) => state.merges.on_node(*node, message),
                    SessionEvent::Down => state.merges.on_session_lost(*node),
                };
                self.execute(&mut state, outputs);
            }
        }
        let state = self.state.lock();
        let frontier = state.merges.frontier();
        let awaited: Vec<_> = state.merges.wanted_revisions().collect();
        drop(state);
        for (node, at) in awaited {
            if let Some(link) = self.shards.link(node) {
                link.reach(at);
            }
        }
        // Recorded first, so that `has_advanced_since` sees either the time or an unpublished frontier.
        if *self.frontier.borrow() != frontier {
            self.activity.record();
            self.frontier.send_replace(frontier);
        }
    }

    async fn fetch_log(
        &self,
        request_id: LogRequestId,
        request: LogRequest,
    ) -> (LogRequestId, Result<Statement<InterestEvent>, ShardReadError>) {
        // Any replica's log will do, but only the followed node's own error may move or end the range.
        if let Ok(log) = self.shards.log(request_id.shard, &request).await
            && log.to() > request.after
        {
            return (request_id, Ok(log));
        }
        let response = match self.shards.link(request_id.node) {
            Some(link) => link.log(&request).await,
            None => Err(ShardReadError::Empty),
        };
        (request_id, response)
    }

    /// Sweeps hubs, fails over from nodes that lag and to a local replica, and retries failed log requests.
    fn tick(&self, lag: Option<&mut LagCheck>) {
        let mut state = self.state.lock();
        state.hubs.sweep();
        let lagging = lag.map(|lag| lag.step(state.merges.followed_frontiers()));
        for node in lagging.into_iter().flatten().map(NodeIndex) {
            let peer = self.shards.link(node).and_then(|link| link.peer());
            let name = peer.as_ref().map_or("local replica", |peer| peer.address().as_str());
            warn!(node = %name, "shard node lags behind a replica; failing over");
            let outputs = state.merges.avoid(node);
            self.execute(&mut state, outputs);
        }
        let outputs = state.merges.move_to_preferred();
        self.execute(&mut state, outputs);
        let outputs = state.merges.retry_logs();
        self.execute(&mut state, outputs);
    }

    /// Waits until all shards have reached `at`, and tells the nodes that this revision is awaited.
    pub(crate) async fn reached(&self, at: ResourceVersion) {
        let mut frontier = self.frontier.subscribe();
        if *frontier.borrow() < at {
            self.shards.links().values().for_each(|link| link.reach(at));
        }
        // The sender lives here, so the channel cannot close.
        let _ = frontier.wait_for(|frontier| *frontier >= at).await;
    }

    /// Leases the hub of an interest, opening it at the current frontier if necessary.
    pub(crate) fn follow(self: &Arc<Self>, interest: &Arc<Interest>) -> Lease {
        let mut state = self.state.lock();
        if let Some(cell) = state.hubs.get(interest) {
            let listener = state.hubs.add_listener(&cell);
            return Lease::new(self, cell, listener);
        }
        let after = state.merges.frontier();
        let (id, outputs) = state.merges.open(interest.clone(), after);
        let hub = Mutex::new(Hub::new(after, HubBounds::default()));
        let cell = Arc::new(HubCell { id, interest: interest.clone(), hub });
        let listener = state.hubs.add_listener(&cell);
        self.execute(&mut state, outputs);
        if state.has_ended {
            self.end_all(&mut state);
        }
        Lease::new(self, cell, listener)
    }

    /// The revision up to which all of an interest's events have been released.
    fn frontier_of(&self, id: InterestId) -> ResourceVersion {
        self.state.lock().merges.frontier_of(id).unwrap_or_default()
    }

    /// Ends all current and future interests.
    pub(crate) fn end(&self) {
        let mut state = self.state.lock();
        state.has_ended = true;
        self.end_all(&mut state);
    }

    /// Whether [`Fanout::end`] was called.
    pub(crate) fn has_ended(&self) -> bool {
        self.state.lock().has_ended
    }

    /// Marks the mirror as stale, or as live again, and wakes its watches. They end cleanly while it is
    /// stale.
    pub(crate) fn set_stale(&self, is_stale: bool) {
        self.is_stale.store(is_stale, Ordering::Release);
        self.state.lock().hubs.wake_all();
    }

    fn is_stale(&self) -> bool {
        self.is_stale.load(Ordering::Acquire)
    }

    fn end_all(&self, state: &mut State) {
        let ids: Vec<_> = state.hubs.cells().map(|cell| cell.id).collect();
        for id in ids {
            let mut outputs = state.merges.close(id);
            outputs.push(Output::Ended(id, End::Over));
            self.execute(state, outputs);
        }
    }

    /// The shards, for snapshots and for logs below a hub's floor.
    pub(crate) fn shards(&self) -> &Shards {
        &self.shards
    }

    /// The number of times that a shard failed over to another node.
    pub fn failovers(&self) -> u64 {
        self.state.lock().merges.failovers()
    }

    /// The number of distinct open interests.
    pub fn interests(&self) -> usize {
        self.state.lock().hubs.cells().len()
    }

    /// The bytes of the objects in all hubs.
    pub(crate) fn bytes(&self) -> usize {
        self.state.lock().hubs.cells().map(|cell| cell.hub.lock().bytes()).sum()
    }

    /// Shortens the hubs, so that slow watches read the shards' logs instead. Returns the bytes evicted.
    pub(crate) fn shed(&self) -> usize {
        self.state.lock().hubs.cells().map(|cell| cell.hub.lock().shed()).sum()
    }

    /// Subscribes to the revision that all shards have reached. It is zero until every shard has loaded.
    pub(crate) fn frontier(&self) -> watch::Receiver<ResourceVersion> {
        self.frontier.subscribe()
    }

    /// Whether the mirror may have received a change after a time. A bookmark counts too, since a proxy gets only the
    /// events of its interests.
    pub(crate) fn has_advanced_since(&self, time: Instant) -> bool {
        if Instant::now() <= time {
            return false;
        }
        // Lists and hubs can be a moment ahead of the published frontier.
        let merged = self.state.lock().merges.frontier();
        // Without one shard, the frontier says nothing about the others.
        let Some(window) = self.shards.window() else { return true };
        let readable = window.frontier.max(merged);
        let published = *self.frontier.borrow();
        readable > published || self.activity.last() > Some(time)
    }

    /// Whether an open interest has been given events beyond the revision that all shards have reached.
    pub(crate) fn is_ahead_of_frontier(&self, interest: &Interest) -> bool {
        let state = self.state.lock();
        let released = state.hubs.get(interest).and_then(|cell| state.merges.frontier_of(cell.id));
        released > Some(state.merges.frontier())
    }

    /// Whether the mirror is busy or quiet.
    pub(crate) fn activity(&self) -> Activity {
        self.activity.activity()
    }

    /// Subscribes to restores. The value changes on a new restore and when its highest revision rises.
    pub(crate) fn restored(&self) -> watch::Receiver<Restore> {
        self.restored.subscribe()
    }

    /// Whether a watch may resume from `after`. False if the revision may predate a recent restore.
    pub(crate) fn may_resume(&self, after: ResourceVersion) -> bool {
        let up_to = self.restored.borrow().up_to;
        up_to.is_zero() || after > up_to || self.restored_at.lock().elapsed() >= RESTORE_FENCE
    }

    /// Executes the merges' outputs, and any outputs that result from them.
    fn execute(&self, state: &mut State, outputs: Vec<Output>) {
        let mut queue = std::collections::VecDeque::from(outputs);
        while let Some(output) = queue.pop_front() {
            if matches!(output, Output::Restored(_) | Output::Refused(_)) {
                *self.restored_at.lock() = Instant::now();
            }
            match output {
                Output::Send(node, message) => {
                    if let Some(link) = self.shards.link(node) {
                        link.send(message);
                    }
                }
                Output::AskLog(request_id, request) => {
                    self.log_requests.lock().push((request_id, request));
                    self.wake.notify_one();
                }
                Output::Release(id, events) => {
                    if state.hubs.push(id, events) {
                        self.wake.notify_one();
                    }
                }
                Output::Ended(id, end) => state.hubs.end(id, end),
                Output::Restored(highest) => {
                    // Reads would otherwise get the old history from it while the nodes are empty.
                    queue.extend(self.detach_local_replica(state));
                    self.restored.send_modify(|restore| {
                        *restore = Restore { times: restore.times + 1, up_to: highest };
                    });
                }
                Output::Refused(highest) => self.restored.send_modify(|restore| restore.up_to = highest),
            }
        }
    }

    /// Releases a lease, and closes the interest if it was the last.
    fn release(&self, id: InterestId, listener: &Listener) {
        let mut state = self.state.lock();
        if state.hubs.remove_listener(id, listener) {
            let outputs = state.merges.close(id);
            self.execute(&mut state, outputs);
        }
    }
}

/// The bytes of the objects in a node's message.
fn event_bytes(event: &SessionEvent) -> usize {
    let SessionEvent::Node(FromNode::Statement(statement)) = event else { return 0 };
    let objects =
        statement.events().iter().flat_map(|delivery| delivery.present.iter().chain(&delivery.gone));
    objects.map(|object| object.bytes().len()).sum()
}
