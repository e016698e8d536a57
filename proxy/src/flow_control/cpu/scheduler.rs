//! The per-client CPU scheduler. While several clients are active, each gets concurrent time slices for half
//! of the cores by default, so a client that lists on a thousand connections leaves the other half free.
//!
//! A time slice is one poll of a connection's task, which reads requests and builds, encrypts and writes
//! responses. Its CPU time is charged to the client, and a client that exceeds its rate is heavy.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::bucket::{Allowance, Bucket};

/// How long a client counts as active after a request.
pub(crate) const SEVERAL: Duration = Duration::from_secs(1);
/// How long a client stays heavy after exceeding its CPU rate, so that connections do not flap between
/// runtimes.
pub(crate) const HEAVY: Duration = Duration::from_secs(1);

/// Tracks whether more than one client is active.
#[derive(Debug)]
pub(crate) struct Several {
    began: Instant,
    /// The client of the latest request, or 0.
    last: AtomicU64,
    /// When that client stops counting as active, in milliseconds since `began`.
    last_until: AtomicU64,
    /// When the previous, different client stops counting as active, in the same unit.
    other_until: AtomicU64,
}

/// The scheduler of one client.
#[derive(Debug)]
pub(crate) struct Turns {
    client: u64,
    several: Arc<Several>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    free: usize,
    /// The CPU time bucket, in microseconds.
    processor: Bucket,
    heavy_until: Option<Instant>,
    /// Waiters in ticket order, at most one per connection.
    waiting: VecDeque<(u64, Waker)>,
    next: u64,
}

/// A time slice, released on drop.
#[derive(Debug)]
pub(crate) struct Turn(Arc<Turns>);

/// A position in the wait queue.
#[derive(Debug)]
pub(crate) struct Place {
    turns: Arc<Turns>,
    number: u64,
}

// === impl Several ===

impl Several {
    pub(crate) fn new() -> Self {
        Self { began: Instant::now(), last: 0.into(), last_until: 0.into(), other_until: 0.into() }
    }

    /// Records a request from `client`.
    pub(crate) fn note(&self, client: u64) {
        let before = self.last_until.swap(self.elapsed(Instant::now() + SEVERAL), Ordering::Relaxed);
        if self.last.swap(client, Ordering::Relaxed) != client {
            self.other_until.store(before, Ordering::Relaxed);
        }
    }

    /// Whether a client other than `client` is active. `client` itself need not be: its responses may be
    /// long-running.
    fn ask_beside(&self, client: u64) -> bool {
        let is_last = self.last.load(Ordering::Relaxed) == client;
        let until = if is_last { &self.other_until } else { &self.last_until };
        self.elapsed(Instant::now()) < until.load(Ordering::Relaxed)
    }

    fn elapsed(&self, now: Instant) -> u64 {
        u64::try_from(now.duration_since(self.began).as_millis()).unwrap_or(u64::MAX)
    }
}

// === impl Turns ===

impl Turns {
    /// Creates a scheduler with `count` concurrent time slices and a CPU rate and burst in microseconds.
    pub(crate) fn new(client: u64, count: usize, processor: Allowance, several: Arc<Several>) -> Self {
        let processor = Bucket::full(processor, Instant::now());
        let state = State { free: count, processor, heavy_until: None, waiting: VecDeque::new(), next: 0 };
        Self { client, several, state: Mutex::new(state) }
    }

    /// Charges CPU time. The bucket never goes into debt, so a client that stops soon becomes light again.
    pub(crate) fn spend(&self, time: Duration) {
        let (now, micros) = (Instant::now(), u64::try_from(time.as_micros()).unwrap_or(u64::MAX));
        let mut state = self.state.lock();
        if !state.processor.take_up_to(micros, now) {
            state.heavy_until = Some(now + HEAVY);
        }
    }

    /// Whether the client recently exceeded its CPU rate and another client is active.
    pub(crate) fn is_heavy(&self) -> bool {
        self.several.ask_beside(self.client)
            && self.state.lock().heavy_until.is_some_and(|until| Instant::now() < until)
    }

    /// Polls for a time slice. Returns `None` if no other client is active, so none is needed.
    pub(crate) fn poll_turn(
        self: &Arc<Self>,
        place: &mut Option<Place>,
        context: &Context<'_>,
    ) -> Poll<Option<Turn>> {
        if !self.several.ask_beside(self.client) {
            *place = None;
            return Poll::Ready(None);
        }
        // The connection may have changed clients since it was queued.
        place.take_if(|place| !Arc::ptr_eq(&place.turns, self));
        self.clone().poll_take(place, context).map(Some)
    }

    /// Takes a time slice or joins the wait queue.
    fn poll_take(self: Arc<Self>, place: &mut Option<Place>, context: &Context<'_>) -> Poll<Turn> {
        let number = place.as_ref().map(|place| place.number);
        let waits = self.state.lock().enter(number, context.waker());
        match waits {
            None => {
                *place = None;
                Poll::Ready(Turn(self))
            }
            Some(number) => {
                place.get_or_insert_with(|| Place { turns: self, number });
                Poll::Pending
            }
        }
    }
}

// === impl State ===

impl State {
    /// Takes a time slice and returns `None` if one is free and no waiter is ahead. Otherwise returns the
    /// caller's ticket, assigning one if necessary.
    fn enter(&mut self, number: Option<u64>, waker: &Waker) -> Option<u64> {
        let is_next = self.waiting.front().is_none_or(|(first, _)| Some(*first) == number);
        if self.free > 0 && is_next {
            self.free -= 1;
            return None;
        }
        let Some(number) = number else {
            self.next += 1;
            self.waiting.push_back((self.next, waker.clone()));
            return Some(self.next);
        };
        if let Some(at) = self.find(number) {
            self.waiting[at].1.clone_from(waker);
        }
        Some(number)
    }

    fn find(&self, number: u64) -> Option<usize> {
        self.waiting.binary_search_by_key(&number, |(number, _)| *number).ok()
    }

    /// The first waiter's waker, if a time slice is free.
    fn call(&self) -> Option<Waker> {
        let (_, waker) = self.waiting.front().filter(|_| self.free > 0)?;
        Some(waker.clone())
    }

    fn leave(&mut self) -> Option<Waker> {
        self.free += 1;
        self.call()
    }

    fn give_up(&mut self, number: u64) -> Option<Waker> {
        let at = self.find(number)?;
        self.waiting.remove(at);
        self.call().filter(|_| at == 0)
    }
}

// === impl Turn ===

impl Drop for Turn {
    fn drop(&mut self) {
        let next = self.0.state.lock().leave();
        if let Some(next) = next {
            next.wake();
        }
    }
}

// === impl Place ===

impl Drop for Place {
    fn drop(&mut self) {
        let next = self.turns.state.lock().give_up(self.number);
        if let Some(next) = next {
            next.wake();
        }
    }
}
