//! Turns in which connections are worked on. While several clients ask, the connections of each have as many turns as half of the
//! cores: so one that lists on a thousand of them leaves the other half.
//!
//! A turn is one poll of a connection's task, in which requests are read and answers made, encrypted and written. The processor
//! time of each is put down to the client: one that takes much of it is heavy.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::bucket::{Allowance, Bucket};

/// How long it counts that another client has asked.
pub(super) const SEVERAL: Duration = Duration::from_secs(1);
/// How long a client stays heavy behind its last turn too many, so that connections do not move to and fro.
pub(super) const HEAVY: Duration = Duration::from_secs(1);

/// Whether more than one client asks.
#[derive(Debug)]
pub(super) struct Several {
    began: Instant,
    /// Who asked last; 0 where nobody has.
    last: AtomicU64,
    /// Until when that counts, in milliseconds from `began` on.
    last_until: AtomicU64,
    /// The same of the last who was somebody else.
    other_until: AtomicU64,
}

/// The turns of one client.
#[derive(Debug)]
pub(super) struct Turns {
    client: u64,
    several: Arc<Several>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    free: usize,
    /// Microseconds of processor time.
    processor: Bucket,
    heavy_until: Option<Instant>,
    /// Who waits, by ascending numbers, and what wakes him. As many as the client has connections.
    waiting: VecDeque<(u64, Waker)>,
    next: u64,
}

/// A turn, until it is dropped.
#[derive(Debug)]
pub(super) struct Turn(Arc<Turns>);

/// A place among those who wait.
#[derive(Debug)]
pub(super) struct Place {
    turns: Arc<Turns>,
    number: u64,
}

// === impl Several ===

impl Several {
    /// Nobody has asked yet.
    pub(super) fn new() -> Self {
        Self { began: Instant::now(), last: 0.into(), last_until: 0.into(), other_until: 0.into() }
    }

    /// A client asks.
    pub(super) fn note(&self, client: u64) {
        let before = self.last_until.swap(self.elapsed(Instant::now() + SEVERAL), Ordering::Relaxed);
        if self.last.swap(client, Ordering::Relaxed) != client {
            self.other_until.store(before, Ordering::Relaxed);
        }
    }

    /// Whether somebody else than this client asks. It need not ask itself: its answers may take long.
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
    /// So many, while several clients ask, of a client that is light while they take no more than these microseconds.
    pub(super) fn new(client: u64, count: usize, processor: Allowance, several: Arc<Several>) -> Self {
        let processor = Bucket::full(processor, Instant::now());
        let state = State { free: count, processor, heavy_until: None, waiting: VecDeque::new(), next: 0 };
        Self { client, several, state: Mutex::new(state) }
    }

    /// A turn has taken so much processor time. Nothing is owed: who stops is soon light again.
    pub(super) fn spend(&self, time: Duration) {
        let (now, micros) = (Instant::now(), u64::try_from(time.as_micros()).unwrap_or(u64::MAX));
        let mut state = self.state.lock();
        if !state.processor.take_up_to(micros, now) {
            state.heavy_until = Some(now + HEAVY);
        }
    }

    /// Whether the client has taken too much processor time of late, while others ask.
    pub(super) fn is_heavy(&self) -> bool {
        self.several.ask_beside(self.client)
            && self.state.lock().heavy_until.is_some_and(|until| Instant::now() < until)
    }

    /// A turn, where one is needed.
    pub(super) fn poll_turn(
        self: &Arc<Self>,
        place: &mut Option<Place>,
        context: &Context<'_>,
    ) -> Poll<Option<Turn>> {
        if !self.several.ask_beside(self.client) {
            *place = None;
            return Poll::Ready(None);
        }
        // Another client may have been served on the connection since.
        place.take_if(|place| !Arc::ptr_eq(&place.turns, self));
        self.clone().poll_take(place, context).map(Some)
    }

    /// A turn, or a place among those who wait for one.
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
    /// Takes a turn if one is free and nobody came before; else the number of who waits, which is new for who has none.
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

    /// What wakes the first who waits, if there is a turn for him.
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
