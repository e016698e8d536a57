//! Graceful draining of clients at shutdown. Each watch gets a random deadline, so that clients do not all
//! reconnect at once.
//!
//! A watch checks for the drain on every event, so the check is one atomic load: each watch has its own
//! channel, which is closed to notify it. A shared channel would be a shared lock.

use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use rand::Rng;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

/// The fraction of the drain period in which new connections are still accepted, until load balancers notice.
const ACCEPTING: f64 = 0.1;
/// The fraction of the period by which all watches are told to end. The rest is for bytes in flight.
const ENDING: f64 = 0.9;
/// The fraction of the period that a watch gets to finish its initial events.
const SHOWING: f64 = 0.95;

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
    waiting: HashMap<u64, oneshot::Sender<()>>,
    next: u64,
}

/// The drain period.
#[derive(Clone, Copy, Debug)]
struct Period {
    begin: Instant,
    length: Duration,
}

/// A guard that makes the drain wait for a client until it is dropped.
#[derive(Debug)]
pub struct DrainGuard {
    _counted: TaskTrackerToken,
}

/// The drain deadline of one watch.
#[derive(Debug)]
pub struct DrainDeadline {
    drain: Drain,
    number: u64,
    call: oneshot::Receiver<()>,
    /// Boxed to keep watches small, since it is set only during a drain.
    moment: Option<Box<Moment>>,
}

/// The times at which one watch must end.
#[derive(Clone, Copy, Debug)]
struct Moment {
    at: Instant,
    /// The final deadline, for a watch that is still sending initial events.
    latest: Instant,
}

// === impl Drain ===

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
        let is_shorter = |known: &Period| period.at(1.0) < known.at(1.0);
        if !state.period.as_ref().is_none_or(is_shorter) {
            return;
        }
        state.period = Some(period);
        let called = std::mem::take(&mut state.waiting);
        drop(state);
        self.0.begun.cancel();
        drop(called);
    }

    /// Waits until the drain has begun.
    pub async fn begun(&self) {
        self.0.begun.cancelled().await;
    }

    /// Whether the drain has begun.
    pub fn has_begun(&self) -> bool {
        self.0.begun.is_cancelled()
    }

    /// Waits until new connections should no longer be accepted.
    pub async fn closed(&self) {
        self.reached(ACCEPTING).await;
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
            () = self.reached(1.0) => {}
        }
    }

    /// Registers a client that the drain waits for.
    pub fn client(&self) -> DrainGuard {
        DrainGuard { _counted: self.0.clients.token() }
    }

    /// Registers a watch for a drain deadline.
    pub fn deadline(&self) -> DrainDeadline {
        let (call, number, period) = self.enter();
        DrainDeadline { drain: self.clone(), number, call, moment: period.map(Period::draw).map(Box::new) }
    }

    fn enter(&self) -> (oneshot::Receiver<()>, u64, Option<Period>) {
        let (sender, call) = oneshot::channel();
        let mut state = self.0.state.lock();
        let number = state.next;
        state.next += 1;
        state.waiting.insert(number, sender);
        (call, number, state.period)
    }

    /// Waits until `share` of the period has elapsed, even if the period is shortened meanwhile.
    async fn reached(&self, share: f64) {
        let mut turn = self.deadline();
        loop {
            let period = self.0.state.lock().period;
            let Some(period) = period else {
                turn.called().await;
                continue;
            };
            tokio::select! {
                () = turn.called() => {}
                () = tokio::time::sleep_until(period.at(share)) => return,
            }
        }
    }
}

// === impl Period ===

impl Period {
    fn at(&self, share: f64) -> Instant {
        self.begin + self.length.mul_f64(share)
    }

    /// Picks a random deadline in the rest of the period.
    fn draw(self) -> Moment {
        let (from, to) = (Instant::now().max(self.begin), self.at(ENDING));
        let left = to.saturating_duration_since(from);
        Moment { at: from + left.mul_f64(rand::rng().random()), latest: self.at(SHOWING) }
    }
}

// === impl DrainDeadline ===

impl DrainDeadline {
    /// Whether the watch's deadline has passed.
    pub fn has_passed(&mut self) -> bool {
        self.look();
        self.moment.as_ref().is_some_and(|moment| Instant::now() >= moment.at)
    }

    /// Waits for the watch's deadline.
    pub async fn wait(&mut self) {
        self.until(|moment| moment.at).await;
    }

    /// Waits for the final deadline, which also ends initial events.
    pub async fn wait_final(&mut self) {
        self.until(|moment| moment.latest).await;
    }

    async fn until(&mut self, when: impl Fn(&Moment) -> Instant) {
        loop {
            self.look();
            let Some(moment) = &self.moment else {
                self.called().await;
                continue;
            };
            let at = when(moment);
            tokio::select! {
                () = self.called() => {}
                () = tokio::time::sleep_until(at) => return,
            }
        }
    }

    /// Waits until the period is set or shortened.
    async fn called(&mut self) {
        poll_fn(|context| self.poll_changed(context)).await;
    }

    /// Ready when [`DrainDeadline::instant`] has changed.
    pub fn poll_changed(&mut self, context: &mut Context<'_>) -> Poll<()> {
        // The drain notifies by dropping the sender; nothing is ever sent.
        Pin::new(&mut self.call).poll(context).map(|_| self.draw())
    }

    /// The watch's deadline, if set, for callers with their own timer.
    pub fn instant(&self) -> Option<Instant> {
        self.moment.as_ref().map(|moment| moment.at)
    }

    fn look(&mut self) {
        if self.call.try_recv() == Err(oneshot::error::TryRecvError::Closed) {
            self.draw();
        }
    }

    /// Picks a deadline in the current period and registers for the next change.
    fn draw(&mut self) {
        let (call, number, period) = self.drain.enter();
        self.call = call;
        self.number = number;
        self.moment = period.map(Period::draw).map(Box::new);
    }
}

impl Drop for DrainDeadline {
    fn drop(&mut self) {
        self.drain.0.state.lock().waiting.remove(&self.number);
    }
}

#[cfg(test)]
mod tests;

#[doc(hidden)]
pub use self::{DrainDeadline as Turn, DrainGuard as Client};
