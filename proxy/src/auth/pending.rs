//! Reviews that requests wait for: a few are at upstream at once, the others in line here. When a fleet reconnects, thousands at
//! once would only be answered later, and keep upstream from the questions that prove their answers fresh.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use crate::known::Known;

/// Reviews at upstream at once: 12,800 a second where an authorizer's webhook takes 20 ms.
const AT_ONCE: usize = 256;
/// Those of one client, so that its line is not everybody's.
const OF_ONE: usize = AT_ONCE / 4;
/// Those of all newcomers.
const OF_NEWCOMERS: usize = AT_ONCE / 2;
/// How long one waits for its place. Each is a request that is open, so their number is bounded at the door.
const WAIT_LIMIT: Duration = Duration::from_secs(10);
/// Clients whose lines are kept.
const CLIENTS: usize = 16_384;

/// The line of reviews.
#[derive(Debug)]
pub(super) struct Pending {
    of_all: Semaphore,
    of_newcomers: Semaphore,
    of_one: Mutex<Known<Asker, Arc<Semaphore>>>,
}

/// Whose review it is, by keyed hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Asker {
    /// That of a credential that upstream has accepted before.
    Accepted(u64),
    /// That of another one, from this address: anybody can make up tokens.
    Newcomer(u64),
    /// Clients are not limited.
    Anybody,
}

/// The place of one review, until it is dropped.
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

    /// A place; `None` where it does not come in time.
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
    async fn one_client_has_a_quarter_newcomers_have_half_and_a_place_that_is_left_goes_to_who_waits() {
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
