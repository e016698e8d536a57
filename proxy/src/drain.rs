//! Graceful draining of clients at shutdown. Each watch gets a random deadline, so that clients do not all
//! reconnect at once.
//!
//! A watch checks for the drain on every event, so the check is one atomic load: each watch has its own
//! channel, which is closed to notify it. A shared channel would be a shared lock.
//!
//! A draining process sends a last bookmark, at the mirror's frontier, to each watch that allows bookmarks.
//! It does so even if the frontier has not moved, because client-go lists again after a watch that ends
//! within a second and without an event. For the same reason, a watch that resumes in a mirror during the drain
//! gets a bookmark at once: when all processes stop together, a forwarder can cut it before its deadline.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use fnv::FnvHashMap;
use parking_lot::Mutex;
use rand::RngExt;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

/// The fraction of the drain period in which new connections are still accepted, until load balancers notice.
const ACCEPT_FRACTION: f64 = 0.1;
/// The fraction of the period by which all watches are told to end. The rest is for bytes in flight.
const WATCH_FRACTION: f64 = 0.9;
/// The fraction of the period that a watch gets to finish its initial events.
const INITIAL_EVENTS_FRACTION: f64 = 0.95;

/// The drain of a process. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct Drain(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    begun: CancellationToken,
    clients: TaskTracker,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    period: Option<Period>,
    /// The notification channel of each watch.
    watches: FnvHashMap<u64, oneshot::Sender<()>>,
    next_id: u64,
}

/// The drain period.
#[derive(Clone, Copy, Debug)]
struct Period {
    begin: Instant,
    length: Duration,
}

/// A guard that makes the drain wait for a client until it is dropped.
#[derive(Debug)]
pub(crate) struct DrainGuard {
    _token: TaskTrackerToken,
}

/// The drain deadline of one watch.
#[derive(Debug)]
pub(crate) struct DrainDeadline {
    drain: Drain,
    id: u64,
    changed: oneshot::Receiver<()>,
    /// Boxed to keep watches small, since it is set only during a drain.
    deadlines: Option<Box<Deadlines>>,
}

/// The times at which one watch must end.
#[derive(Clone, Copy, Debug)]
struct Deadlines {
    at: Instant,
    /// The final deadline, for a watch that is still sending initial events.
    latest: Instant,
}

impl Drain {
    /// Creates a drain that has not begun.
    pub fn new() -> Self {
        Self::default()
    }

    /// Starts draining over `length`. A later call can only shorten the period.
    pub fn begin(&self, length: Duration) {
        let mut state = self.0.state.lock();
        let now = Instant::now();
        let period = Period { begin: now, length };
        let is_shorter = |current: &Period| period.at(1.0) < current.at(1.0);
        if !state.period.as_ref().is_none_or(is_shorter) {
            return;
        }
        state.period = Some(period);
        let senders = std::mem::take(&mut state.watches);
        drop(state);
        self.0.begun.cancel();
        drop(senders);
    }

    /// Whether the drain has begun.
    pub(crate) fn has_begun(&self) -> bool {
        self.0.begun.is_cancelled()
    }

    /// Waits until new connections should no longer be accepted.
    pub(crate) async fn closed(&self) {
        self.sleep_until_fraction(ACCEPT_FRACTION).await;
    }

    /// Waits until accepting has stopped and all clients have left, or the period ends.
    pub async fn finished(&self) {
        let all = async {
            self.closed().await;
            self.0.clients.close();
            self.0.clients.wait().await;
        };
        tokio::select! {
            () = all => {}
            () = self.sleep_until_fraction(1.0) => {}
        }
    }

    /// Registers a client that the drain waits for.
    pub(crate) fn client(&self) -> DrainGuard {
        DrainGuard { _token: self.0.clients.token() }
    }

    /// Registers a watch for a drain deadline.
    pub(crate) fn deadline(&self) -> DrainDeadline {
        let (sender, changed) = oneshot::channel();
        let mut state = self.0.state.lock();
        let id = state.next_id;
        state.next_id += 1;
        state.watches.insert(id, sender);
        let period = state.period;
        drop(state);
        let deadlines = period.map(Period::random_deadlines).map(Box::new);
        DrainDeadline { drain: self.clone(), id, changed, deadlines }
    }

    /// Waits until `fraction` of the period has elapsed, even if the period is shortened meanwhile.
    async fn sleep_until_fraction(&self, fraction: f64) {
        let mut deadline = self.deadline();
        loop {
            let period = self.0.state.lock().period;
            let Some(period) = period else {
                deadline.period_changed().await;
                continue;
            };
            tokio::select! {
                () = deadline.period_changed() => {}
                () = tokio::time::sleep_until(period.at(fraction)) => return,
            }
        }
    }
}

impl Period {
    fn at(&self, fraction: f64) -> Instant {
        self.begin + self.length.mul_f64(fraction)
    }

    /// Picks a random deadline in the rest of the period.
    fn random_deadlines(self) -> Deadlines {
        let from = Instant::now().max(self.begin);
        let to = self.at(WATCH_FRACTION);
        let remaining = to.saturating_duration_since(from);
        Deadlines {
            at: from + remaining.mul_f64(rand::rng().random()),
            latest: self.at(INITIAL_EVENTS_FRACTION),
        }
    }
}

impl DrainDeadline {
    /// Whether the watch's deadline has passed.
    pub(crate) fn has_passed(&mut self) -> bool {
        self.refresh();
        self.deadlines.as_ref().is_some_and(|deadlines| Instant::now() >= deadlines.at)
    }

    /// Waits for the watch's deadline.
    pub(crate) async fn wait(&mut self) {
        self.until(|deadlines| deadlines.at).await;
    }

    /// Waits for the final deadline, which also ends initial events.
    pub(crate) async fn wait_final(&mut self) {
        self.until(|deadlines| deadlines.latest).await;
    }

    async fn until(&mut self, select: impl Fn(&Deadlines) -> Instant) {
        loop {
            self.refresh();
            let Some(deadlines) = &self.deadlines else {
                self.period_changed().await;
                continue;
            };
            let at = select(deadlines);
            tokio::select! {
                () = self.period_changed() => {}
                () = tokio::time::sleep_until(at) => return,
            }
        }
    }

    /// Waits until the period is set or shortened.
    async fn period_changed(&mut self) {
        poll_fn(|context| self.poll_changed(context)).await;
    }

    /// Ready when [`DrainDeadline::instant`] has changed.
    pub(crate) fn poll_changed(&mut self, context: &mut Context<'_>) -> Poll<()> {
        // The drain notifies by dropping the sender; nothing is ever sent.
        Pin::new(&mut self.changed).poll(context).map(|_| self.renew())
    }

    /// The watch's deadline, if set, for callers with their own timer.
    pub(crate) fn instant(&self) -> Option<Instant> {
        self.deadlines.as_ref().map(|deadlines| deadlines.at)
    }

    fn refresh(&mut self) {
        if self.changed.try_recv() == Err(oneshot::error::TryRecvError::Closed) {
            self.renew();
        }
    }

    /// Picks a deadline in the current period and registers for the next change.
    fn renew(&mut self) {
        *self = self.drain.deadline();
    }
}

impl Drop for DrainDeadline {
    fn drop(&mut self) {
        self.drain.0.state.lock().watches.remove(&self.id);
    }
}

#[cfg(test)]
mod tests;
