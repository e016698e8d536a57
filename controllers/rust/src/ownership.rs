//! A member's slots: syncing, open or draining, and the reconciles that run in them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::decide::{Action, State, Times};
use crate::error::Error;
use crate::slots::{SLOT_COUNT, Slots};
use crate::suspects::Suspects;
use crate::sweeps::Sweeps;
use crate::table::{Lease, Members, PLACEHOLDER, free_slots, new_name};
use crate::wake::Wake;

/// Describes a member and its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// True from when the member has joined until it has left, or a cache or a controller has failed. It stays true
    /// while the member joins again after an outage. Use it for readiness.
    pub joined: bool,
    /// The slots that no member of the group holds.
    pub free: usize,
    /// This member's slots that wait for its caches.
    pub syncing: usize,
    /// This member's slots whose objects are reconciled.
    pub open: usize,
    /// This member's slots that it is giving up.
    pub draining: usize,
    /// The members of the group.
    pub members: usize,
    /// The objects of other members that the server sent although it was asked to filter.
    pub dropped: u64,
}

/// The slots that the caches must hold. Each change of the owned slots starts a new epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) slots: Slots,
    epoch: u64,
}

/// The moment at which the member learned that it owns a slot.
#[derive(Clone, Copy, Default)]
struct Claim {
    epoch: u64,
    at: Duration,
}

/// The state of one sharded cache.
#[derive(Default)]
struct Progress {
    kind: String,
    /// The apiVersion, and the names that may have successors, if the kind is primary.
    primary: Option<(String, Arc<Suspects>)>,
    /// Of the last list that the store has shown.
    epoch: u64,
    /// Since that list.
    failure: Option<String>,
    /// Open slots whose objects the cache has yet to enqueue.
    opened: Slots,
    /// Further objects that the cache has yet to enqueue.
    woken: Wake,
}

#[derive(Clone, Copy)]
pub(crate) struct CacheId(usize);

/// Counts how often each slot has opened in this member.
#[derive(Debug)]
pub(crate) struct Openings([AtomicU64; SLOT_COUNT]);

impl Openings {
    pub(crate) fn count(&self, slots: Slots) -> u64 {
        slots.iter().map(|slot| self.0[usize::from(slot)].load(Ordering::Relaxed)).sum()
    }

    fn record(&self, opened: Slots) {
        for slot in opened.iter() {
            self.0[usize::from(slot)].fetch_add(1, Ordering::Relaxed);
        }
    }
}

struct Inner {
    state: State,
    open: Slots,
    epoch: u64,
    /// The start of the epoch.
    changed_at: Duration,
    running: Vec<usize>,
    claims: Vec<Claim>,
    caches: Vec<Progress>,
    /// As last read.
    table: Members,
    /// Goes out with the next heartbeat.
    unsent_wake: Wake,
    sweeps: Sweeps,
    /// The reason for leaving, unless that is a shutdown.
    failure: Option<Error>,
    /// A gate was dropped, as it is when its controller ends or panics.
    has_lost_gate: bool,
    /// The member has joined, and the Lease's loop still runs.
    is_ready: bool,
}

impl Inner {
    fn syncing(&self) -> Slots {
        self.state.owned.minus(self.open).minus(self.state.draining)
    }

    /// Opens and returns the slots that every cache has listed since their claim.
    fn open_synced(&mut self) -> Slots {
        let listed = self.caches.iter().map(|cache| cache.epoch).min().unwrap_or(self.epoch);
        let is_listed = |slot: &u8| self.claims[usize::from(*slot)].epoch <= listed;
        let opened: Slots = self.syncing().iter().filter(is_listed).collect();
        self.open = self.open.union(opened);
        for cache in &mut self.caches {
            cache.opened = cache.opened.union(opened);
        }
        // The events of children reached no member while these slots moved.
        if self.has_children() && !opened.is_empty() {
            self.unsent_wake.add(&Wake::of_suspect(Slots::ALL.minus(opened)));
        }
        opened
    }

    fn has_children(&self) -> bool {
        self.caches.iter().any(|cache| cache.primary.is_none())
    }

    /// Names a cache that has kept a slot syncing for too long, or has not listed since the slots changed.
    fn sync_error(&self, limit: Duration, now: Duration) -> Option<Error> {
        let claims = self.syncing().iter().map(|slot| self.claims[usize::from(slot)]);
        let overdue = claims.filter(|claim| now >= claim.at + limit).map(|claim| claim.epoch).max();
        let overdue = if now >= self.changed_at + limit { self.epoch } else { overdue? };
        let cache = self.caches.iter().find(|cache| cache.epoch < overdue)?;
        let cause = cache.failure.as_deref().unwrap_or("none").to_owned();
        Some(Error::Sync { kind: cache.kind.clone(), limit, cause })
    }
}

/// The state that the Lease's loop, the caches and the gate share.
pub(crate) struct Ownership {
    pub(crate) times: Times,
    pub(crate) openings: Arc<Openings>,
    created: Instant,
    dropped: AtomicU64,
    inner: Mutex<Inner>,
    /// Wakes the caches.
    changed: watch::Sender<()>,
    /// Ends the running reconciles.
    cancelled: watch::Sender<()>,
    /// Cuts a pause of the Lease's loop short.
    pub(crate) wake: Notify,
}

/// Keeps a slot from moving.
pub(crate) struct Admitted {
    ownership: Arc<Ownership>,
    slot: u8,
    cancelled: watch::Receiver<()>,
}

impl Admitted {
    /// Completes when the reconcile must end, because the member is about to lose its slots.
    pub(crate) async fn cancelled(&mut self) {
        // The sender lives as long as `ownership`.
        let _ = self.cancelled.changed().await;
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        let mut inner = self.ownership.inner.lock();
        inner.running[usize::from(self.slot)] -= 1;
        if inner.running[usize::from(self.slot)] == 0 {
            inner.state.busy = inner.state.busy.minus(Slots::default().with(self.slot));
        }
    }
}

/// Lives in a gate, and makes the member leave when the gate is dropped.
pub(crate) struct GateGuard(pub(crate) Arc<Ownership>);

impl GateGuard {
    pub(crate) fn admit(&self, slot: u8) -> Option<Admitted> {
        self.0.admit(slot)
    }
}

impl Drop for GateGuard {
    fn drop(&mut self) {
        self.0.inner.lock().has_lost_gate = true;
        self.0.leave(None);
    }
}

impl Ownership {
    pub(crate) fn new(name: &'static str, times: Times) -> Self {
        let inner = Mutex::new(Inner {
            state: State { name, ..State::default() },
            open: Slots::default(),
            epoch: 0,
            changed_at: Duration::ZERO,
            running: vec![0; SLOT_COUNT],
            claims: vec![Claim::default(); SLOT_COUNT],
            caches: Vec::new(),
            table: Members::new(),
            unsent_wake: Wake::default(),
            sweeps: Sweeps::default(),
            failure: None,
            has_lost_gate: false,
            is_ready: false,
        });
        let changed = watch::Sender::new(());
        Self {
            times,
            openings: Arc::new(Openings([const { AtomicU64::new(0) }; SLOT_COUNT])),
            created: Instant::now(),
            dropped: AtomicU64::new(0),
            inner,
            changed,
            cancelled: watch::Sender::new(()),
            wake: Notify::new(),
        }
    }

    pub(crate) fn now(&self) -> Duration {
        self.created.elapsed()
    }

    pub(crate) fn name(&self) -> &'static str {
        self.inner.lock().state.name
    }

    pub(crate) fn status(&self) -> Status {
        let inner = self.inner.lock();
        Status {
            joined: inner.is_ready && inner.failure.is_none() && !inner.has_lost_gate,
            free: free_slots(&inner.table).len(),
            syncing: inner.syncing().len(),
            open: inner.open.len(),
            draining: inner.state.draining.intersect(inner.state.owned).len(),
            members: inner.table.keys().filter(|name| *name != PLACEHOLDER).count(),
            dropped: self.dropped.load(Ordering::Relaxed),
        }
    }

    fn admit(self: &Arc<Self>, slot: u8) -> Option<Admitted> {
        let mut inner = self.inner.lock();
        if !inner.open.has(slot) || inner.state.is_past_deadline(&self.times, self.now()) {
            return None;
        }
        inner.running[usize::from(slot)] += 1;
        inner.state.busy = inner.state.busy.with(slot);
        Some(Admitted { ownership: Arc::clone(self), slot, cancelled: self.cancelled.subscribe() })
    }

    /// The time until the deadline. `None` if the member has not joined, or has passed it without a running reconcile.
    pub(crate) fn time_until_exit(&self) -> Option<Duration> {
        let inner = self.inner.lock();
        let left = (inner.state.renewed_at + self.times.deadline).saturating_sub(self.now());
        let is_idle_past_it = left.is_zero() && inner.state.busy.is_empty();
        (inner.state.joined.is_some() && !is_idle_past_it).then_some(left)
    }

    pub(crate) fn is_past_deadline(&self) -> bool {
        self.inner.lock().state.is_past_deadline(&self.times, self.now())
    }

    /// Cancels the reconciles if the deadline is near. Returns the time until the next call is due.
    pub(crate) fn cancel_if_overdue(&self) -> Duration {
        let mut inner = self.inner.lock();
        let left = (inner.state.renewed_at + self.times.cancel).saturating_sub(self.now());
        if inner.state.joined.is_some() && left.is_zero() {
            self.cancel(&mut inner);
        }
        if left.is_zero() { self.times.poll } else { left }
    }

    /// The slots drain, so that after a late renewal they are freed, claimed and enqueued again.
    fn cancel(&self, inner: &mut Inner) {
        inner.state.draining = inner.state.draining.union(inner.state.owned);
        inner.open = Slots::default();
        self.cancelled.send_replace(());
    }

    /// Forgets the heartbeats too, which gives the other members the expiry to return from the same outage.
    fn rejoin(&self, inner: &mut Inner) {
        self.own(inner, Slots::default());
        let State { name, leaving, .. } = inner.state;
        inner.state = State { name: new_name(), former: Some(name), leaving, ..State::default() };
    }

    /// A change of the owned slots starts a new epoch.
    fn own(&self, inner: &mut Inner, owned: Slots) {
        if owned != inner.state.owned {
            inner.epoch += 1;
            inner.changed_at = self.now();
            let claim = Claim { epoch: inner.epoch, at: inner.changed_at };
            for slot in owned.minus(inner.state.owned).iter() {
                inner.claims[usize::from(slot)] = claim;
            }
            self.changed.send_replace(());
        }
        inner.state.owned = owned;
        inner.state.draining = inner.state.draining.intersect(owned);
        inner.open = inner.open.intersect(owned);
    }

    pub(crate) fn mark_unready(&self) {
        self.inner.lock().is_ready = false;
    }

    pub(crate) fn leave(&self, failure: Option<Error>) {
        let mut inner = self.inner.lock();
        inner.state.leaving = true;
        inner.failure = inner.failure.take().or(failure);
        self.wake.notify_one();
    }

    pub(crate) fn has_joined(&self) -> bool {
        self.inner.lock().state.joined.is_some()
    }

    pub(crate) fn has_lost_gate(&self) -> bool {
        self.inner.lock().has_lost_gate
    }

    pub(crate) fn is_leaving(&self) -> bool {
        self.inner.lock().state.leaving
    }

    /// Ends the membership. Returns the failure that made the member leave.
    pub(crate) fn finish(&self) -> Result<(), Error> {
        let mut inner = self.inner.lock();
        inner.state = State { name: inner.state.name, ..State::default() };
        inner.open = Slots::default();
        inner.failure.take().map_or(Ok(()), Err)
    }

    /// Closes the draining slots under the lock of `admit`, so that no reconcile starts in a slot that is released.
    pub(crate) fn decide(&self, lease: Option<&Lease>) -> Action {
        let mut inner = self.inner.lock();
        let now = self.now();
        if inner.failure.is_none() {
            inner.failure = inner.sync_error(self.times.sync_limit, now);
        }
        if inner.failure.is_some() {
            inner.state.leaving = true;
        }
        if let Some(lease) = lease {
            self.receive_wakes(&mut inner, lease);
            inner.state.seen.observe(lease, now);
            inner.table.clone_from(&lease.members);
        }
        let decision = inner.state.decide(lease, &self.times, now);
        inner.state.draining = decision.draining;
        inner.open = inner.open.minus(decision.draining);
        match &decision.action {
            Action::Patch(change) => inner.state.departing |= change.removes(inner.state.name),
            Action::Cancel => self.cancel(&mut inner),
            Action::Rejoin(_) => self.rejoin(&mut inner),
            Action::Wait | Action::Create | Action::Finish | Action::Exit(_) => {}
        }
        decision.action
    }

    fn receive_wakes(&self, inner: &mut Inner, lease: &Lease) {
        let mut wake = inner.state.seen.new_wakes(lease);
        let suspect = std::mem::take(&mut wake.suspect).intersect(inner.open);
        wake.add(&inner.sweeps.next(suspect, self.now(), &self.times));
        // The objects of any other slot are enqueued when it opens.
        wake.retain(inner.open);
        if inner.has_children() && !wake.is_empty() {
            for cache in inner.caches.iter_mut().filter(|cache| cache.primary.is_some()) {
                cache.woken.add(&wake);
            }
            self.changed.send_replace(());
        }
    }

    pub(crate) fn change_unsent_wake<T>(&self, change: impl FnOnce(&mut Wake) -> T) -> T {
        change(&mut self.inner.lock().unsent_wake)
    }

    /// Takes the ownership from the response to a successful patch. Returns false if that came after the deadline.
    pub(crate) fn learn(&self, lease: Lease, sent: Duration) -> bool {
        let mut inner = self.inner.lock();
        if inner.state.is_past_deadline(&self.times, self.now()) {
            return false;
        }
        let owned = lease.members.get(inner.state.name).map_or_default(|own| own.slots);
        self.own(&mut inner, owned);
        inner.is_ready = true;
        inner.state.former = None;
        inner.state.joined = Some(lease.metadata.uid);
        inner.state.renewed_at = sent;
        inner.table = lease.members;
        true
    }

    /// No slot opens until this cache has listed it.
    pub(crate) fn add_cache(&self, kind: String, primary: Option<(String, Arc<Suspects>)>) -> CacheId {
        let mut inner = self.inner.lock();
        inner.caches.push(Progress { kind, primary, ..Progress::default() });
        CacheId(inner.caches.len() - 1)
    }

    /// One set for each cache of a primary kind. There is none if this member caches no children.
    pub(crate) fn suspects(&self, api_version: &str, kind: &str) -> Vec<Arc<Suspects>> {
        let inner = self.inner.lock();
        let of_kind = inner.caches.iter().filter(|cache| cache.kind == kind && inner.has_children());
        let primaries = of_kind.filter_map(|cache| cache.primary.as_ref());
        primaries
            .filter(|(version, _)| version == api_version)
            .map(|(_, suspects)| Arc::clone(suspects))
            .collect()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    pub(crate) fn target(&self) -> Target {
        let inner = self.inner.lock();
        Target { slots: inner.state.owned, epoch: inner.epoch }
    }

    pub(crate) fn open_slots(&self) -> Slots {
        self.inner.lock().open
    }

    pub(crate) fn take_opened(&self, cache: CacheId) -> Slots {
        std::mem::take(&mut self.inner.lock().caches[cache.0].opened)
    }

    pub(crate) fn take_woken(&self, cache: CacheId) -> Wake {
        std::mem::take(&mut self.inner.lock().caches[cache.0].woken)
    }

    /// Records that the store shows a list that began after `target` was read.
    pub(crate) fn confirm(&self, cache: CacheId, target: Target) {
        let mut inner = self.inner.lock();
        inner.caches[cache.0].epoch = target.epoch;
        inner.caches[cache.0].failure = None;
        self.openings.record(inner.open_synced());
        self.changed.send_replace(());
    }

    pub(crate) fn report(&self, cache: CacheId, failure: String) {
        self.inner.lock().caches[cache.0].failure = Some(failure);
    }

    pub(crate) fn count_dropped(&self) {
        self.dropped.fetch_add(1, Ordering::Relaxed);
    }
}
