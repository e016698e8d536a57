//! Finds the user of a token for the default audit, after the response has begun. The token's events wait for that, and
//! its requests do not.
//!
//! The lookups have a limit of their own. In the review limiter, slow lookups would delay the reviews that reads wait for.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_util::task::task_tracker::TaskTrackerToken;
use weir_daemon::backoff::Backoff;

use super::event::Event;
use super::rule::Rule;
use super::sink::Sinks;
use crate::auth::decisions::CallerKey;
use crate::auth::{Identity, UserLookup};

/// 400 tokens a second at a round trip of 80 ms.
const MAX_IN_FLIGHT: usize = 32;
/// The time after which a token's events are written without a user.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(60);
/// The most tokens that wait, at about 2 KB each, and the size of the events that do: 20 MB + 16 MiB. Further events are
/// written without a user.
const MAX_TOKENS: usize = 10_000;
const MAX_WAITING_BYTES: usize = 16 << 20;

/// The lookups that are under way.
#[derive(Debug)]
pub(super) struct Lookups {
    sinks: Sinks,
    by_token: Mutex<HashMap<CallerKey, Arc<PendingUser>>>,
    in_flight: Semaphore,
    waiting_bytes: AtomicUsize,
}

/// The user of one token, shared by its responses.
#[derive(Debug)]
pub(super) struct PendingUser(Mutex<State>);

#[derive(Debug)]
enum State {
    Waiting(Vec<(Event, Rule)>),
    /// The identity is empty if upstream has not named the user.
    Found(Arc<Identity>),
}

/// Writes a token's events when dropped, so also at shutdown.
struct Completion {
    lookups: Arc<Lookups>,
    key: CallerKey,
    user: Option<Arc<Identity>>,
    _writers: Vec<TaskTrackerToken>,
}

impl Lookups {
    pub(super) fn new(sinks: Sinks) -> Self {
        Self {
            sinks,
            by_token: Mutex::default(),
            in_flight: Semaphore::new(MAX_IN_FLIGHT),
            waiting_bytes: AtomicUsize::new(0),
        }
    }

    /// Starts the lookup of a token, or joins the one that is under way. `None` if too many are.
    pub(super) fn start(self: &Arc<Self>, lookup: UserLookup) -> Option<Arc<PendingUser>> {
        let key = lookup.key();
        let pending = {
            let mut by_token = self.by_token.lock();
            let is_full = by_token.len() >= MAX_TOKENS;
            match by_token.entry(key) {
                Entry::Occupied(entry) => return Some(entry.get().clone()),
                Entry::Vacant(_) if is_full => return None,
                Entry::Vacant(entry) => {
                    entry.insert(Arc::new(PendingUser(Mutex::new(State::Waiting(Vec::new()))))).clone()
                }
            }
        };
        let completion = Completion { lookups: self.clone(), key, user: None, _writers: self.sinks.hold() };
        lookup.lifecycle().clone().spawn_until_shutdown("audit user", completion.run(lookup));
        Some(pending)
    }

    /// Writes an event once its user is known.
    pub(super) fn enqueue(&self, pending: &PendingUser, mut event: Event, rule: Rule) {
        match &mut *pending.0.lock() {
            State::Waiting(events) if self.waiting_bytes.load(Ordering::Relaxed) < MAX_WAITING_BYTES => {
                self.waiting_bytes.fetch_add(event.bytes(), Ordering::Relaxed);
                events.push((event, rule));
            }
            State::Waiting(_) => self.sinks.enqueue(&event, rule),
            State::Found(user) => {
                event.user = user.clone();
                self.sinks.enqueue(&event, rule);
            }
        }
    }

    /// Repeats a lookup until upstream has named the user, or has refused to.
    async fn find(&self, lookup: &UserLookup) -> Option<Arc<Identity>> {
        let mut backoff = Backoff::costly();
        loop {
            // The semaphore is never closed.
            let permit = self.in_flight.acquire().await;
            if let Some(result) = Box::pin(lookup.send()).await {
                return result;
            }
            drop(permit);
            sleep(backoff.next_delay()).await;
        }
    }
}

impl Completion {
    async fn run(mut self, lookup: UserLookup) {
        self.user = timeout(LOOKUP_TIMEOUT, self.lookups.find(&lookup)).await.ok().flatten();
    }
}

impl Drop for Completion {
    fn drop(&mut self) {
        let Some(pending) = self.lookups.by_token.lock().remove(&self.key) else { return };
        let user = self.user.take().unwrap_or_default();
        // The lock keeps the end of a watch behind its start.
        let mut state = pending.0.lock();
        let State::Waiting(events) = std::mem::replace(&mut *state, State::Found(user.clone())) else {
            return;
        };
        for (mut event, rule) in events {
            self.lookups.waiting_bytes.fetch_sub(event.bytes(), Ordering::Relaxed);
            event.user = user.clone();
            self.lookups.sinks.enqueue(&event, rule);
        }
    }
}
