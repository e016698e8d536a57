//! A concurrency limiter that refuses instead of queueing. Retry-After spreads the refused requests at the
//! pace at which permits become free. Identified clients have a per-client limit, and none of them starves:
//! see [`refused`].

mod refused;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use self::refused::{RefusedClient, RefusedClients};

/// The minimum and maximum Retry-After.
const SOONEST: Duration = Duration::from_secs(1);
const LATEST: Duration = Duration::from_secs(30);
/// One permit in this many is out of reach of any single client, and may be reserved for refused clients.
const ONE_IN: u32 = 8;

/// A concurrency limiter.
#[derive(Debug)]
pub(crate) struct Line {
    places: u32,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    held: u32,
    /// The moving average of the permit hold time. The latest sample has weight 1/8.
    hold: Duration,
    /// The estimated time by which all refused requests will have had a permit.
    served: Instant,
    /// Permits held per identified client. At most one entry per permit.
    by: HashMap<u64, u32>,
    refused: RefusedClients,
}

/// A permit, released on drop.
#[derive(Debug)]
pub(crate) struct Held {
    line: Arc<Line>,
    since: Instant,
    client: Option<u64>,
    /// The position among the refused clients that the client gave up for this permit.
    position: Option<Box<RefusedClient>>,
}

// === impl Line ===

impl Line {
    /// Creates a limiter with `places` permits and `hold` as the initial estimate of the hold time.
    pub(crate) fn new(places: u32, hold: Duration) -> Self {
        let refused = RefusedClients::new((places / ONE_IN).max(1) as usize);
        let state = State { held: 0, hold, served: Instant::now(), by: HashMap::new(), refused };
        Self { places, state: Mutex::new(state) }
    }

    /// Takes a permit, or returns the Retry-After in seconds.
    pub(crate) fn enter(self: &Arc<Self>) -> Result<Held, u32> {
        self.enter_as(None)
    }

    /// Takes a permit for a client, or returns the Retry-After in seconds. An identified client holds at most
    /// seven eighths of the permits, and cannot take those that are reserved for clients refused before it.
    pub(crate) fn enter_as(self: &Arc<Self>, client: Option<u64>) -> Result<Held, u32> {
        let mut state = self.state.lock();
        let position = match client {
            Some(client) => self.admit(&mut state, client)?,
            None if state.held >= self.places => return Err(self.later(&mut state)),
            None => None,
        };
        state.held += 1;
        Ok(Held { line: self.clone(), since: Instant::now(), client, position: position.map(Box::new) })
    }

    /// Counts a permit against a client and returns the position that it had, or records its refusal.
    fn admit(&self, state: &mut State, client: u64) -> Result<Option<RefusedClient>, u32> {
        let now = Instant::now();
        let share = (self.places - self.places / ONE_IN).max(1);
        if state.by.get(&client).is_some_and(|held| *held >= share) {
            state.refused.remove(client);
            return Err(self.later(state));
        }
        if state.held as usize + state.refused.reserved_ahead_of(client, now) < self.places as usize {
            *state.by.entry(client).or_default() += 1;
            return Ok(state.refused.remove(client));
        }
        if state.refused.reserve(client, SOONEST, now) {
            return Err(seconds(SOONEST));
        }
        let retry_after = self.later(state);
        state.refused.record(client, Duration::from_secs(retry_after.into()), now);
        Err(retry_after)
    }

    /// The Retry-After in seconds for a request that is refused for another reason.
    pub(crate) fn refuse(&self) -> u32 {
        self.later(&mut self.state.lock())
    }

    /// The number of permits in use.
    pub(crate) fn held(&self) -> u32 {
        self.state.lock().held
    }

    #[cfg(test)]
    pub(crate) fn is_free(&self) -> bool {
        let state = self.state.lock();
        state.held == 0 && state.by.is_empty()
    }

    fn later(&self, state: &mut State) -> u32 {
        let now = Instant::now();
        // Cap the backlog estimate at the maximum Retry-After.
        let behind = state.served.max(now) + state.hold / self.places;
        state.served = behind.min(now + LATEST);
        seconds(state.served.duration_since(now).clamp(SOONEST, LATEST))
    }

    fn leave(&self, held: &Held) {
        let mut state = self.state.lock();
        state.held -= 1;
        state.hold = (state.hold * 7 + held.since.elapsed()) / 8;
        let Some(client) = held.client else { return };
        let Some(of_one) = state.by.get_mut(&client) else { return };
        *of_one -= 1;
        if *of_one == 0 {
            state.by.remove(&client);
        }
    }
}

// === impl Held ===

impl Held {
    /// Returns the permit of a request that another limiter refused for `retry_after` seconds. The client
    /// keeps its position.
    pub(crate) fn cancel(mut self, retry_after: u32) {
        let Some(position) = self.position.take() else { return };
        let wait = Duration::from_secs(retry_after.into());
        self.line.state.lock().refused.restore(*position, wait, Instant::now());
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.line.leave(self);
    }
}

fn seconds(wait: Duration) -> u32 {
    u32::try_from(wait.as_millis().div_ceil(1_000)).unwrap_or(1)
}
