//! The state that a feed's reflector and subscribers share: the ring and its wakeups.

mod compare;
mod witness_checks;

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use weir_core::interest::Scope;
use weir_core::message::{FeedMessage, ListChunk};
use weir_core::mirror::MirrorFacts;
use weir_core::{History, ResourceVersion, SourceId};
use weir_daemon::aligned_interval;
use weir_proto::RoutineRelist;
use weir_proto::liveness::FeedReport;
use weir_upstream::Connection;

use super::consistency::Consistency;
use super::definition::DefinitionCheck;
use super::freshness::ProbeClient;
use super::freshness::scope::{Detail, ScopeContent};
use super::health::FeedHealth;
use super::list::PageSize;
use super::list::memory::PageBytes;
use super::metrics::FeedCounters;
use super::ring::{self, ResumePosition, Ring, RingBounds, RingPoll, SubscriberDemand, SubscriberId};
use super::witness::Witnesses;

/// The interval at which expired content is dropped from the ring.
const RING_CLOCK_INTERVAL: Duration = Duration::from_secs(1);

/// How long the feed waits for the response that starts a catch-up of its own.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// The least time between two samples of built-in objects, however many proxies ask for one.
pub const MIN_SAMPLE_INTERVAL: Duration = Duration::from_secs(300);

/// The first subscriber id that the feed assigns. Lower ids are for callers that choose their own.
const FIRST_ASSIGNED_ID: u64 = 1 << 32;

/// A feed, shared between its reflector and its subscribers.
#[derive(Debug)]
pub struct FeedHandle {
    ring: Mutex<Ring>,
    /// Counts changes of the ring, so that a subscriber can wait for more.
    changed: watch::Sender<u64>,
    /// Notified when a subscriber has read or unsubscribed.
    room_freed: Notify,
    /// Notified when a subscriber has new demand.
    new_demand: Notify,
    source: watch::Sender<Option<SourceId>>,
    /// The connection of the latest watch.
    connection: Mutex<Weak<Connection>>,
    facts: watch::Sender<Option<Arc<MirrorFacts>>>,
    /// The latest routine relist. It is set before any subscriber loses its content.
    pub(super) relist: watch::Sender<Option<RoutineRelist>>,
    pub(super) probes: ProbeClient,
    counters: FeedCounters,
    pub(super) health: FeedHealth,
    consistency: Consistency,
    pub(super) witnesses: Witnesses,
    /// The time from which the next sample of built-in objects may be taken.
    next_sample: Mutex<Instant>,
    pub(super) definition: Arc<DefinitionCheck>,
    /// Counts the statements with events, so it stays constant while the resource is quiet.
    pub(super) event_batches: AtomicU64,
    /// Counts the statements since the main watch opened, including bookmarks that do not advance the position.
    pub(super) statements: AtomicU64,
    /// Counts the breaks in contact with upstream.
    pub(super) breaks: AtomicU64,
    pub(super) page_size: PageSize,
    pub(super) page_bytes: PageBytes,
    pub(super) next_id: AtomicU64,
}

impl FeedHandle {
    /// Creates an empty feed. Its reflector serves the probes sent through `probes`.
    /// The mirror's earlier feeds may have used the same `counters`.
    pub(crate) fn new(probes: ProbeClient, counters: FeedCounters, bounds: RingBounds) -> Self {
        Self {
            probes,
            ring: Mutex::new(Ring::new(bounds)),
            changed: watch::Sender::new(0),
            room_freed: Notify::new(),
            new_demand: Notify::new(),
            source: watch::Sender::new(None),
            connection: Mutex::default(),
            facts: watch::Sender::new(None),
            relist: watch::Sender::new(None),
            counters,
            health: FeedHealth::default(),
            consistency: Consistency::default(),
            witnesses: Witnesses::default(),
            next_sample: Mutex::new(Instant::now()),
            definition: Arc::default(),
            event_batches: AtomicU64::new(0),
            statements: AtomicU64::new(0),
            breaks: AtomicU64::new(0),
            page_size: PageSize::default(),
            page_bytes: PageBytes::default(),
            next_id: AtomicU64::new(FIRST_ASSIGNED_ID),
        }
    }

    /// The feed's counters.
    pub(crate) fn counters(&self) -> &FeedCounters {
        &self.counters
    }

    /// Whether the feed has a working watch, and how far it has read.
    pub fn report(&self) -> FeedReport {
        // The position is read last, so it covers everything that had arrived at the reported time.
        let report = self.health.report();
        self.with_ring(|ring| FeedReport { history: ring.history(), position: ring.position(), ..report })
    }

    // --- feed state

    /// The current upstream watch; `None` while there is none.
    pub fn source(&self) -> Option<SourceId> {
        *self.source.borrow()
    }

    /// Waits until the feed has a watch, and returns its connection. `None` if that has just been closed.
    pub(super) async fn watched_connection(&self) -> Option<Arc<Connection>> {
        // The sender lives in self, so the channel cannot close.
        let _ = self.source.subscribe().wait_for(Option::is_some).await;
        self.connection.lock().upgrade()
    }

    /// The feed's position; `None` if it has read nothing.
    pub fn position(&self) -> Option<ResourceVersion> {
        self.ring.lock().position()
    }

    /// The current upstream history, as far as the feed knows.
    pub fn history(&self) -> History {
        self.ring.lock().history()
    }

    /// The details of upstream's responses that weir reproduces, once they are known.
    pub fn facts(&self) -> watch::Receiver<Option<Arc<MirrorFacts>>> {
        self.facts.subscribe()
    }

    /// Subscribes to the feed's latest routine relist. The value outlives the feed.
    pub fn routine_relists(&self) -> watch::Receiver<Option<RoutineRelist>> {
        self.relist.subscribe()
    }

    // --- subscribers

    /// The number of subscribers.
    pub fn subscribers(&self) -> usize {
        self.ring.lock().subscribers()
    }

    /// Subscribes or resubscribes from a position. The reflector fetches whatever the ring no longer holds.
    pub(crate) fn subscribe(&self, id: SubscriberId, position: ResumePosition) {
        self.update_ring(|ring| ring.subscribe(id, position));
        // The subscriber may have stopped reading a list or backfill, which makes room.
        self.room_freed.notify_waiters();
    }

    /// Removes a subscriber, so that no list or backfill waits for it.
    pub(crate) fn unsubscribe(&self, id: SubscriberId) {
        self.update_ring(|ring| ring.unsubscribe(id));
        self.room_freed.notify_waiters();
    }

    /// Waits for a subscriber's next message. Cancel safe.
    pub(crate) async fn next(&self, id: SubscriberId) -> RingPoll {
        let mut changed = self.changed.subscribe();
        loop {
            changed.mark_unchanged();
            let next = self.poll_ring(id);
            if let RingPoll::Nothing = next {
                // The sender lives in self, so the channel cannot close.
                let _ = changed.changed().await;
                continue;
            }
            self.room_freed.notify_waiters();
            return next;
        }
    }

    /// Whether a passive reader can start at `position`; see [`Ring::next_passive`].
    pub(crate) fn accepts_passive(&self, mut position: ResumePosition) -> bool {
        let ring = self.ring.lock();
        ring.subscribers() > 0 && !matches!(ring.next_passive(&mut position), RingPoll::Behind)
    }

    /// Waits for the next statement of a passive reader, and advances its position. Cancel safe.
    pub(crate) async fn next_passive(&self, position: &mut ResumePosition) -> RingPoll {
        let mut changed = self.changed.subscribe();
        loop {
            changed.mark_unchanged();
            let next = self.with_ring(|ring| ring.next_passive(position));
            if !matches!(next, RingPoll::Nothing) {
                return next;
            }
            // The sender lives in self, so the channel cannot close.
            let _ = changed.changed().await;
        }
    }

    // --- proofs of freshness, which wait for a pending comparison with upstream

    /// Probes the feed's own instance for its newest revision, after this call starts; see
    /// [`ProbeClient::newest`].
    pub async fn newest(&self, catch_up: bool) -> Option<ResourceVersion> {
        self.prove(|| self.probes.newest(catch_up)).await
    }

    /// Like [`FeedHandle::newest`], without the pause in which a loaded feed gathers callers.
    pub async fn newest_promptly(&self) -> Option<ResourceVersion> {
        self.prove(|| self.probes.newest_promptly()).await
    }

    /// Lists the current content of a scope upstream. That is cheaper for upstream if the scope has about `expected_objects`.
    /// A sample of built-in objects is refused within [`MIN_SAMPLE_INTERVAL`] of the last one.
    pub async fn scope(
        &self,
        scope: Scope,
        detail: Detail,
        expected_objects: Option<usize>,
    ) -> Option<Arc<ScopeContent>> {
        let probe = || async {
            if !self.admits(detail) {
                return None;
            }
            self.probes.scope(scope.clone(), detail, expected_objects).await
        };
        self.prove(probe).await
    }

    /// Whether a scope may be listed now. A sample that is admitted counts as taken.
    fn admits(&self, detail: Detail) -> bool {
        if !self.consistency.source.lock().as_ref().is_some_and(|source| detail.is_sample(&source.spec)) {
            return true;
        }
        let mut next_sample = self.next_sample.lock();
        let is_admitted = *next_sample <= Instant::now();
        if is_admitted {
            *next_sample = Instant::now() + MIN_SAMPLE_INTERVAL;
        }
        is_admitted
    }

    /// The revision of a tick that was sent after this call started; see [`ProbeClient::tick`].
    pub async fn tick(&self) -> Option<ResourceVersion> {
        self.prove(|| self.probes.tick()).await
    }

    /// The result of a probe, unless etcd may have been restored or a custom resource's definition has changed.
    async fn prove<T, F: Future<Output = Option<T>>>(&self, probe: impl Fn() -> F) -> Option<T> {
        let ticket = self.definition.request();
        let response = self.consistency.when_verified(probe).await?;
        self.definition.is_confirmed(ticket).await.then_some(response)
    }

    /// Whether a tick is likely to succeed; see [`ProbeClient::can_tick`].
    pub fn can_tick(&self) -> bool {
        self.probes.can_tick()
    }

    /// Whether the feed has a watch, and no comparison is pending. Otherwise its latest events may come from a
    /// restored etcd.
    pub fn is_verified(&self) -> bool {
        self.source().is_some() && self.consistency.pending.borrow().is_none()
    }

    /// The comparisons of the shards with upstream.
    pub(crate) fn consistency(&self) -> &Consistency {
        &self.consistency
    }

    /// Invalidates a history: the reflector drops it and starts the next one, unless it already has.
    pub fn invalidate(&self, history: History) {
        self.update_ring(|ring| ring.invalidate(history));
    }

    // --- memory

    /// The bytes received so far of list pages that are still being read.
    pub(crate) fn unfinished_page_bytes(&self) -> usize {
        self.page_bytes.get()
    }

    /// The bytes that the current list is expected to need in a process that stores so many slots. 0 if unknown.
    pub(crate) fn expected_list_bytes(&self, slots: usize) -> usize {
        self.page_bytes.expected(slots)
    }

    /// The bytes of unfinished pages, and of the list chunks that the ring keeps for all shards.
    pub(crate) fn list_bytes(&self) -> usize {
        self.unfinished_page_bytes() + self.with_ring(Ring::list_bytes)
    }

    /// Drops the list chunks that all current subscribers have read, so a late one needs a new list. Returns
    /// the bytes freed.
    pub(crate) fn drop_read_chunks(&self) -> usize {
        self.update_ring(|ring| {
            let before = ring.list_bytes();
            ring.has_list_room(usize::MAX);
            before - ring.list_bytes()
        })
    }

    // --- shutdown

    /// Drops all subscribers, because the feed has stopped.
    pub(crate) fn end(&self) {
        self.update_ring(Ring::end);
    }

    // --- the reflector

    /// Modifies the ring and wakes the subscribers, and the reflector if there is new demand.
    pub(crate) fn update_ring<T>(&self, update: impl FnOnce(&mut Ring) -> T) -> T {
        let mut ring = self.ring.lock();
        let result = update(&mut ring);
        let has_new_demand = ring.take_new_demand();
        drop(ring);
        self.changed.send_modify(|count| *count = count.wrapping_add(1));
        if has_new_demand {
            self.new_demand.notify_one();
        }
        result
    }

    /// Reads the ring under its lock.
    pub(crate) fn with_ring<T>(&self, read: impl FnOnce(&Ring) -> T) -> T {
        read(&self.ring.lock())
    }

    /// Waits until the subscribers have demand that `can_start` accepts.
    pub(super) async fn wait_for_demand(
        &self,
        can_start: impl Fn(&SubscriberDemand) -> bool,
    ) -> SubscriberDemand {
        loop {
            let notified = self.new_demand.notified();
            let demand = self.with_ring(Ring::demand);
            if can_start(&demand) {
                return demand;
            }
            notified.await;
        }
    }

    /// Appends a chunk of the current list, waiting for its readers to make room.
    pub(super) async fn push_list(&self, chunk: ListChunk) {
        self.health.on_page();
        let message = FeedMessage::List(chunk);
        let bytes = ring::bytes_of(&message);
        let FeedMessage::List(chunk) = message else { return };
        self.wait_until(|ring| ring.has_list_room(bytes)).await;
        self.update_ring(|ring| ring.push_list(chunk));
    }

    pub(super) fn set_connection(&self, connection: &Arc<Connection>) {
        *self.connection.lock() = Arc::downgrade(connection);
    }

    pub(super) fn set_source(&self, source: Option<SourceId>) {
        self.source.send_replace(source);
    }

    /// Publishes the mirror's facts.
    pub(super) fn set_facts(&self, facts: MirrorFacts) {
        self.facts.send_replace(Some(Arc::new(facts)));
    }

    /// Starts a catch-up, also while proofs are withheld. It may fail silently; callers repeat it.
    pub(super) async fn catch_up(&self) {
        let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, self.probes.newest(true)).await;
    }

    /// Advances the ring's clock periodically; runs until dropped.
    pub(super) async fn run_ring_clock(&self) {
        let started = Instant::now();
        let mut tick = aligned_interval(RING_CLOCK_INTERVAL);
        loop {
            tick.tick().await;
            self.update_ring(|ring| ring.pass_time(started.elapsed()));
            self.room_freed.notify_waiters();
        }
    }

    fn poll_ring(&self, id: SubscriberId) -> RingPoll {
        let mut ring = self.ring.lock();
        let next = ring.next(id);
        let has_new_demand = ring.take_new_demand();
        drop(ring);
        if has_new_demand {
            self.new_demand.notify_one();
            // The subscriber may have stopped reading a list or backfill, which makes room.
            self.room_freed.notify_waiters();
        }
        next
    }

    /// Waits until subscribers have made enough room for `condition` to hold.
    pub(super) async fn wait_until(&self, condition: impl Fn(&mut Ring) -> bool) {
        loop {
            let freed = self.room_freed.notified();
            if condition(&mut self.ring.lock()) {
                return;
            }
            freed.await;
        }
    }
}
