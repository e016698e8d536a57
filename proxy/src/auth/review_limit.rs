//! The concurrency limiter for access reviews that requests wait on.
//!
//! When a fleet reconnects, thousands of concurrent reviews would only raise their latency and crowd out
//! freshness probes at upstream.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use crate::known::Known;

/// The maximum reviews in flight: 12,800 per second with a 20 ms authorization webhook.
const AT_ONCE: usize = 256;
/// The per-client limit, so that one client's backlog does not block the others.
const OF_ONE: usize = AT_ONCE / 4;
/// The limit for all unverified credentials together.
const OF_NEWCOMERS: usize = AT_ONCE / 2;
/// The queue timeout. Each waiter is an in-flight request, so flow control bounds their number.
const WAIT_LIMIT: Duration = Duration::from_secs(10);
/// The maximum number of tracked clients.
const CLIENTS: usize = 16_384;

/// The review limiter.
#[derive(Debug)]
pub(super) struct Pending {
    of_all: Semaphore,
    of_newcomers: Semaphore,
    of_one: Mutex<Known<Asker, Arc<Semaphore>>>,
}

/// The limiter key of a review, as a keyed hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Asker {
    /// A credential that upstream has accepted before.
    Accepted(u64),
    /// The source address of an unverified credential, since tokens can be made up.
    Newcomer(u64),
    /// Per-client limits are disabled.
    Anybody,
}

/// The permits of one review, released on drop.
pub(super) struct Place<'a> {
    _of_one: Option<OwnedSemaphorePermit>,
    _of_newcomers: Option<SemaphorePermit<'a>>,
    _of_all: SemaphorePermit<'a>,
}

impl Pending {
    pub(super) fn new() -> Self {
        let [of_all, of_newcomers] = [AT_ONCE, OF_NEWCOMERS].map(Semaphore::new);
        Self { of_all, of_newcomers, of_one: Mutex::new(Known::new(CLIENTS)) }
    }

    /// Waits for a permit. `None` on timeout.
    pub(super) async fn enter(&self, asker: Asker) -> Option<Place<'_>> {
        let own = || self.of_one.lock().get_or_insert(asker, || Arc::new(Semaphore::new(OF_ONE))).clone();
        let of_one = (asker != Asker::Anybody).then(|| own().acquire_owned());
        let of_newcomers = matches!(asker, Asker::Newcomer(_)).then(|| self.of_newcomers.acquire());
        // No semaphore is ever closed.
        let place = async {
            Some(Place {
                _of_one: OptionFuture::from(of_one).await.and_then(Result::ok),
                _of_newcomers: OptionFuture::from(of_newcomers).await.and_then(Result::ok),
                _of_all: self.of_all.acquire().await.ok()?,
            })
        };
        tokio::time::timeout(WAIT_LIMIT, place).await.ok()?
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_client_gets_a_quarter_unverified_ones_half_and_waiters_get_released_permits() {
        let pending = Pending::new();
        let mut held = Vec::new();
        for (asker, expected) in [
            (Asker::Newcomer(1), OF_ONE),
            (Asker::Newcomer(2), OF_ONE),
            (Asker::Newcomer(3), 0),
            (Asker::Accepted(1), OF_ONE),
            (Asker::Anybody, AT_ONCE - 3 * OF_ONE),
        ] {
            let places = join_all((0..300).map(|_| pending.enter(asker))).await;
            assert_eq!(places.iter().flatten().count(), expected, "{asker:?}");
            held.push(places);
        }
        let (next, ()) = tokio::join!(biased; pending.enter(Asker::Accepted(2)), async { drop(held) });
        assert!(next.is_some());
    }
}
