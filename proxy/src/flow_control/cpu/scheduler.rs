//! The per-client CPU scheduler. While several clients are active, each gets concurrent time slices for half
//! of the cores by default, so a client that lists on a thousand connections leaves the other half free.
//!
//! A time slice is one poll of a connection's task, which reads requests and builds, encrypts and writes
//! responses. Its CPU time is charged to the client, and a client that exceeds its rate is heavy.
//!
//! The background threads alone are not enough: beside 500 listing clients in `make bench-defaults`, the queue of time
//! slices shortens a small list's 99th percentile by about a fifth. The listing clients get a third fewer lists.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use weir_daemon::limiter::TokenBucket;

use crate::flow_control::config::RateLimit;

/// How long a client counts as active after a request.
pub(crate) const ACTIVE_PERIOD: Duration = Duration::from_secs(1);
/// How long a client stays heavy after exceeding its CPU rate, so that connections do not flap between
/// runtimes.
pub(crate) const HEAVY_PERIOD: Duration = Duration::from_secs(1);

/// Tracks whether more than one client is active.
#[derive(Debug)]
pub(crate) struct ActiveClients {
    origin: Instant,
    /// How long a client counts after it was recorded.
    period: Duration,
    /// The client of the latest request, or 0.
    last: AtomicU64,
    /// When that client stops counting as active, in milliseconds since `origin`.
    last_until: AtomicU64,
    /// When the previous, different client stops counting as active, in the same unit.
    other_until: AtomicU64,
}

/// The scheduler of one client.
#[derive(Debug)]
pub(crate) struct ClientScheduler {
    client: u64,
    active_clients: Arc<ActiveClients>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    free: usize,
    /// The CPU time bucket, in microseconds.
    cpu_time: TokenBucket,
    heavy_until: Option<Instant>,
    /// Waiters in ticket order, at most one per connection.
    waiting: VecDeque<(u64, Waker)>,
    next: u64,
}

/// A time slice, released on drop.
#[derive(Debug)]
pub(crate) struct TimeSlice(Arc<ClientScheduler>);

/// A position in the wait queue.
#[derive(Debug)]
pub(crate) struct Ticket {
    scheduler: Arc<ClientScheduler>,
    number: u64,
}

impl ActiveClients {
    pub(crate) fn new(period: Duration) -> Self {
        Self { origin: Instant::now(), period, last: 0.into(), last_until: 0.into(), other_until: 0.into() }
    }

    /// Records a request from `client`.
    pub(crate) fn record(&self, client: u64) {
        let before = self.last_until.swap(self.elapsed(Instant::now() + self.period), Ordering::Relaxed);
        if self.last.swap(client, Ordering::Relaxed) != client {
            self.other_until.store(before, Ordering::Relaxed);
        }
    }

    /// Whether a client other than `client` is active. `client` itself need not be: its responses may be
    /// long-running.
    pub(crate) fn has_other_than(&self, client: u64) -> bool {
        let is_last = self.last.load(Ordering::Relaxed) == client;
        let until = if is_last { &self.other_until } else { &self.last_until };
        self.elapsed(Instant::now()) < until.load(Ordering::Relaxed)
    }

    fn elapsed(&self, now: Instant) -> u64 {
        u64::try_from(now.duration_since(self.origin).as_millis()).unwrap_or(u64::MAX)
    }
}

impl ClientScheduler {
    /// Creates a scheduler with `count` concurrent time slices and a CPU rate and burst in microseconds.
    pub(crate) fn new(
        client: u64,
        count: usize,
        cpu_time: RateLimit,
        active_clients: Arc<ActiveClients>,
    ) -> Self {
        let cpu_time = cpu_time.bucket(Instant::now());
        let state = State { free: count, cpu_time, heavy_until: None, waiting: VecDeque::new(), next: 0 };
        Self { client, active_clients, state: Mutex::new(state) }
    }

    /// Charges CPU time, and makes the client heavy if that exceeds its rate.
    pub(crate) fn spend(&self, time: Duration) {
        if !self.try_spend(time) {
            self.state.lock().heavy_until = Some(Instant::now() + HEAVY_PERIOD);
        }
    }

    /// Charges CPU time, and returns whether the rate covers it. The bucket never goes into debt, so a client that stops soon
    /// becomes light again.
    pub(crate) fn try_spend(&self, time: Duration) -> bool {
        let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        self.state.lock().cpu_time.take_up_to(micros, Instant::now())
    }

    /// Whether the client recently exceeded its CPU rate and another client is active.
    pub(crate) fn is_heavy(&self) -> bool {
        self.active_clients.has_other_than(self.client)
            && self.state.lock().heavy_until.is_some_and(|until| Instant::now() < until)
    }

    /// Polls for a time slice. Returns `None` if no other client is active, so none is needed.
    pub(crate) fn poll_slice(
        self: &Arc<Self>,
        ticket: &mut Option<Ticket>,
        context: &Context<'_>,
    ) -> Poll<Option<TimeSlice>> {
        if !self.active_clients.has_other_than(self.client) {
            *ticket = None;
            return Poll::Ready(None);
        }
        // The connection may have changed clients since it was queued.
        ticket.take_if(|ticket| !Arc::ptr_eq(&ticket.scheduler, self));
        self.clone().poll_take(ticket, context).map(Some)
    }

    /// Takes a time slice or joins the wait queue.
    fn poll_take(self: Arc<Self>, ticket: &mut Option<Ticket>, context: &Context<'_>) -> Poll<TimeSlice> {
        let number = ticket.as_ref().map(|ticket| ticket.number);
        let queued = self.state.lock().try_take(number, context.waker());
        match queued {
            None => {
                *ticket = None;
                Poll::Ready(TimeSlice(self))
            }
            Some(number) => {
                ticket.get_or_insert_with(|| Ticket { scheduler: self, number });
                Poll::Pending
            }
        }
    }
}

impl State {
    /// Takes a time slice and returns `None` if one is free and no waiter is ahead. Otherwise returns the
    /// caller's ticket, assigning one if necessary.
    fn try_take(&mut self, number: Option<u64>, waker: &Waker) -> Option<u64> {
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
    fn next_waker(&self) -> Option<Waker> {
        let (_, waker) = self.waiting.front().filter(|_| self.free > 0)?;
        Some(waker.clone())
    }

    fn release(&mut self) -> Option<Waker> {
        self.free += 1;
        self.next_waker()
    }

    fn cancel(&mut self, number: u64) -> Option<Waker> {
        let at = self.find(number)?;
        self.waiting.remove(at);
        self.next_waker().filter(|_| at == 0)
    }
}

impl Drop for TimeSlice {
    fn drop(&mut self) {
        let next = self.0.state.lock().release();
        if let Some(next) = next {
            next.wake();
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let next = self.scheduler.state.lock().cancel(self.number);
        if let Some(next) = next {
            next.wake();
        }
    }
}
