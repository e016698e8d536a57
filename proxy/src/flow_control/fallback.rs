//! The fallback limiter: bounds the concurrent lists and watches that are passed through because their mirror
//! cannot serve them, so that a cold start or a lagging feed causes no thundering herd at upstream.
//!
//! A loaded mirror can estimate a list's size, and large lists are admitted one at a time.

use std::sync::Arc;
use std::time::Duration;

use weir_core::Status;

use super::line::{Held, Line};

/// Concurrent lists and gets. Each may be a whole collection that upstream holds in memory while sending it.
const LISTS: u32 = 8;
/// How many of those lists may be large.
const LARGE: u32 = 1;
/// Concurrent single-object lists, limited separately. Upstream serves one like a get, but may wait up to 100
/// ms for a progress notification from storage.
const OBJECTS: u32 = 256;
/// Concurrent watches.
const WATCHES: u32 = 50;

/// Initial estimates of how long a list and a watch hold their permits, for Retry-After.
const FIRST_LIST: Duration = Duration::from_secs(1);
const FIRST_WATCH: Duration = Duration::from_secs(10);

/// The cost of a list to upstream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Size {
    /// One object at most.
    Object,
    /// About one page or less, or unknown.
    Small,
    /// More than a page.
    Large,
}

/// The fallback limiter.
#[derive(Clone, Debug)]
pub struct Gate {
    objects: Arc<Line>,
    lists: Arc<Line>,
    large: Arc<Line>,
    watches: Arc<Line>,
}

/// A fallback limiter permit, held until the response ends.
#[derive(Debug)]
pub struct Place {
    _held: Held,
    /// The additional permit of a large list.
    _large: Option<Held>,
}

// === impl Gate ===

impl Gate {
    /// Creates a limiter with all permits free.
    pub fn new() -> Self {
        let line = |places, hold| Arc::new(Line::new(places, hold));
        Self {
            objects: line(OBJECTS, FIRST_LIST),
            lists: line(LISTS, FIRST_LIST),
            large: line(LARGE, FIRST_LIST),
            watches: line(WATCHES, FIRST_WATCH),
        }
    }

    /// Acquires a permit for a list or get, or returns 429. An identified client may hold seven eighths of
    /// each pool.
    pub(crate) fn list(&self, size: Size, client: Option<u64>) -> Result<Place, Status> {
        let (line, large) = match size {
            Size::Object => (&self.objects, None),
            Size::Small => (&self.lists, None),
            Size::Large => (&self.lists, Some(self.large.enter_as(client).map_err(refusal)?)),
        };
        match line.enter_as(client) {
            Ok(held) => Ok(Place { _held: held, _large: large }),
            Err(retry_after) => {
                if let Some(large) = large {
                    large.cancel(retry_after);
                }
                Err(refusal(retry_after))
            }
        }
    }

    /// Acquires a permit for a watch, or returns 429.
    pub(crate) fn watch(&self, client: Option<u64>) -> Result<Place, Status> {
        Ok(Place { _held: self.watches.enter_as(client).map_err(refusal)?, _large: None })
    }

    /// A permit for a watch that can do without one. Half of the permits are left to watches that cannot.
    pub(crate) fn spare_watch(&self, client: Option<u64>) -> Option<Place> {
        (self.watches.held() < WATCHES / 2).then(|| self.watch(client).ok())?
    }

    /// The 429 for a watch that timed out waiting for its mirror. Its Retry-After follows those of earlier
    /// rejections.
    pub(crate) fn later(&self) -> Status {
        refusal(self.watches.refuse())
    }
}

impl Default for Gate {
    fn default() -> Self {
        Self::new()
    }
}

fn refusal(seconds: u32) -> Status {
    Status::too_many_requests(
        "the mirror of this resource cannot answer now; too many requests wait for it",
        seconds,
    )
}

#[cfg(test)]
mod fairness_tests;

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(entered: Result<Place, Status>) -> u32 {
        entered.expect_err("no permit is free").retry_after_seconds().expect("Retry-After is set")
    }

    #[tokio::test(start_paused = true)]
    async fn admits_up_to_the_limit_and_reuses_released_permits() {
        let gate = Gate::new();
        let mut held: Vec<_> = (0..LISTS).map(|_| gate.list(Size::Small, None).unwrap()).collect();
        assert_eq!(refused(gate.list(Size::Small, None)), 1);
        held.pop();
        held.push(gate.list(Size::Small, None).unwrap());
        assert_eq!(
            (0..WATCHES).filter_map(|_| gate.watch(None).ok()).collect::<Vec<_>>().len(),
            WATCHES as usize
        );
    }

    #[tokio::test(start_paused = true)]
    async fn large_lists_are_admitted_one_at_a_time() {
        let gate = Gate::new();
        let large = gate.list(Size::Large, None).unwrap();
        assert_eq!(refused(gate.list(Size::Large, None)), 1);
        let small: Vec<_> = (1..LISTS).map(|_| gate.list(Size::Small, None).unwrap()).collect();
        assert_eq!(refused(gate.list(Size::Small, None)), 1, "the large list holds a list permit too");
        let object = gate.list(Size::Object, None).unwrap();
        drop((large, small, object));
        let _small: Vec<_> = (0..LISTS).map(|_| gate.list(Size::Small, None).unwrap()).collect();
        refused(gate.list(Size::Large, None));
        assert_eq!(gate.large.held(), 0, "a rejected list holds no permit");
    }

    #[tokio::test(start_paused = true)]
    async fn one_client_gets_seven_eighths_of_each_pool_and_at_least_one_permit() {
        let gate = Gate::new();
        let (greedy, other) = (Some(1), Some(2));
        let mut lists: Vec<_> = (0..).map_while(|_| gate.list(Size::Small, greedy).ok()).collect();
        let watches: Vec<_> = (0..).map_while(|_| gate.watch(greedy).ok()).collect();
        let objects: Vec<_> = (0..).map_while(|_| gate.list(Size::Object, greedy).ok()).collect();
        assert_eq!((lists.len(), watches.len(), objects.len()), (7, 44, 224));
        let large = gate.list(Size::Large, other).unwrap();
        refused(gate.list(Size::Large, greedy));
        drop(large);
        gate.list(Size::Small, other).unwrap();
        gate.watch(other).unwrap();
        refused(gate.list(Size::Large, greedy));
        lists.pop();
        gate.list(Size::Large, greedy).unwrap();
        drop((lists, watches, objects));
        assert!(
            gate.lists.is_free() && gate.large.is_free() && gate.watches.is_free(),
            "no per-client state remains"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn retries_of_timed_out_watches_are_spread() {
        let gate = Gate::new();
        let told: Vec<_> = (0..200).filter_map(|_| gate.later().retry_after_seconds()).collect();
        assert!(told.is_sorted());
        // Five per second: fifty permits, held for ten seconds each.
        assert_eq!((told[0], told[4], told[5], told[99], told[199]), (1, 1, 2, 20, 30));
    }

    #[tokio::test(start_paused = true)]
    async fn retry_after_grows_with_earlier_rejections() {
        let gate = Gate::new();
        let _held: Vec<_> = (0..LISTS).map(|_| gate.list(Size::Small, None).unwrap()).collect();
        let told: Vec<_> = (0..400).map(|_| refused(gate.list(Size::Small, None))).collect();
        assert!(told.is_sorted());
        // Eight retries per second.
        assert_eq!((told[0], told[7], told[8], told[79], told[80]), (1, 1, 2, 10, 11));
        assert_eq!(told[399], 30, "Retry-After is capped");
        tokio::time::advance(Duration::from_secs(20)).await;
        assert_eq!(refused(gate.list(Size::Small, None)), 11, "the backlog has shrunk");
        tokio::time::advance(Duration::from_secs(60)).await;
        assert_eq!(refused(gate.list(Size::Small, None)), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn longer_hold_times_increase_retry_after() {
        let gate = Gate::new();
        for _ in 0..40 {
            let place = gate.list(Size::Small, None).unwrap();
            tokio::time::advance(Duration::from_secs(16)).await;
            drop(place);
        }
        let _held: Vec<_> = (0..LISTS).map(|_| gate.list(Size::Small, None).unwrap()).collect();
        let told: Vec<_> = (0..4).map(|_| refused(gate.list(Size::Small, None))).collect();
        assert_eq!(told, [2, 4, 6, 8], "16 s hold time over eight permits");
    }
}
