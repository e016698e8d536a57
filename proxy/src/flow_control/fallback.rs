//! The fallback limiter: bounds the concurrent lists and watches that are passed through because their mirror
//! cannot serve them, so that a cold start or a lagging feed causes no thundering herd at upstream.
//!
//! A loaded mirror can estimate a list's size, and large lists are admitted one at a time. Without a mirror,
//! an earlier response to the same request is the estimate.
//!
//! Callers do not share a passed list, since its whole body would stay in memory for the slowest reader. Nor
//! is the list sent with weir's own credentials: the apiserver would check weir's permissions, and not the
//! caller's.
//!
//! One client may hold most of the places, since a smaller share would reject the ordinary traffic of a fleet
//! with one token. If a client retries after a 429 and is rejected again, weir reserves the next free place
//! for that client's next retry, so that it cannot starve. The default for watches is as high as the limit on
//! open watches, because a resumed watch costs the apiserver no more than it would without weir.
//!
//! A watch with initial events also holds the place of a list while they are sent, unless its client leaves
//! them unread. Reads with tokens that the apiserver has not accepted have a limiter of their own, so that
//! invented tokens cannot take the places of other clients.

mod initial_events;

use std::hash::{BuildHasher, RandomState};
use std::num::NonZeroUsize;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use lru::LruCache;
use parking_lot::Mutex;
use weir_daemon::limiter::{ConcurrencyLimiter, ConcurrencyLimits, LimiterPermit, Refusal};

pub(crate) use self::initial_events::InitialEventsPermit;
use super::guard::RequestGuard;
use super::rejection::Rejection;
use crate::request::ReadRequest;

/// Concurrent lists and gets. Each may be a whole collection that upstream holds in memory while sending it.
const MAX_LISTS: usize = 8;
/// How many of those lists may be large.
const MAX_LARGE_LISTS: usize = 1;
/// Concurrent single-object lists, limited separately. Upstream serves one like a get, but may wait up to 100
/// ms for a progress notification from storage.
const MAX_OBJECT_READS: usize = 256;
/// The default for the concurrent watches, at which only the limit on open watches bounds them. A watch that resumes
/// costs upstream what it did without weir.
pub(crate) const DEFAULT_FALLBACK_WATCHES: usize = 100_000;
/// How many of those may belong to a mirror that is loading or too young for them. The others are soon served by it.
const MAX_BRIEF_WATCHES: usize = 512;
/// Lists that wait for a permit: an eighth of those that clients may have in flight. Further ones are rejected.
const MAX_QUEUED_LISTS: usize = 1_024;

/// The size at which a response counts as large. Upstream compresses none that is smaller.
pub(crate) const LARGE_RESPONSE_BYTES: u64 = 128 << 10;
/// Requests that are remembered with their size, at about 50 bytes each. Beyond it, the oldest is evicted.
const MAX_KNOWN_SIZES: NonZeroUsize = NonZeroUsize::new(1_024).expect("not zero");

static KEY_HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// One permit in this many is out of reach of any single client, and may be reserved for rejected clients.
const RESERVED_FRACTION: usize = 8;

/// Initial estimates of how long a list and a watch hold their permits, for Retry-After.
const LIST_HOLD_TIME: Duration = Duration::from_secs(1);
const WATCH_HOLD_TIME: Duration = Duration::from_secs(10);

/// The cost of a list to upstream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ListSize {
    /// One object at most.
    Object,
    /// About one page or less, or unknown.
    Small,
    /// More than a page.
    Large,
}

/// A hash of the parts of a request that determine the size of its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ListKey(u64);

/// The fallback limiter.
#[derive(Clone, Debug)]
pub(crate) struct FallbackLimiter {
    objects: ConcurrencyLimiter,
    lists: ConcurrencyLimiter,
    large: ConcurrencyLimiter,
    watches: ConcurrencyLimiter,
    brief_watches: ConcurrencyLimiter,
    queue: ConcurrencyLimiter,
    /// Small lists that come from the queue. They leave a permit to the reads that do not wait.
    dequeued: ConcurrencyLimiter,
    known_sizes: Arc<Mutex<LruCache<ListKey, ListSize>>>,
}

/// A fallback limiter permit, held until the response ends.
#[derive(Debug)]
pub(crate) struct FallbackPermit {
    _permit: LimiterPermit,
    /// The additional permit of a large list, of one that has waited, or of a brief watch.
    _additional: Option<LimiterPermit>,
    initial_events: Option<Box<Self>>,
}

impl ListSize {
    /// The size of a list that no mirror has estimated.
    pub(crate) fn guess(request: &ReadRequest) -> Self {
        if request.info.name.is_empty() { Self::Small } else { Self::Object }
    }
}

impl ListKey {
    pub(crate) fn of(request: &ReadRequest) -> Self {
        let names = ["labelSelector", "fieldSelector", "shardSelector", "limit"];
        let options = names.map(|name| request.query.get(name));
        Self(KEY_HASHER.hash_one((&request.info.path, options, request.query.has("continue"))))
    }
}

impl FallbackPermit {
    pub(super) fn new(permit: LimiterPermit, additional: Option<LimiterPermit>) -> Self {
        Self { _permit: permit, _additional: additional, initial_events: None }
    }

    /// Adds the list permit for a watch's initial events.
    pub(crate) fn with_initial_events(self, list: Self) -> Self {
        Self { initial_events: Some(Box::new(list)), ..self }
    }

    /// Splits off the permit for the initial events, so that it can be released first.
    pub(crate) fn take_initial_events(&mut self) -> Option<Self> {
        self.initial_events.take().map(|list| *list)
    }
}

impl FallbackLimiter {
    /// Creates a limiter with all permits free, for so many open watches.
    pub(crate) fn new(watches: usize) -> Self {
        let share = |permits: usize| permits - permits / RESERVED_FRACTION;
        let limits = |permits| ConcurrencyLimits::total(permits).per_client(share(permits));
        let pool = |permits: usize, hold_time| {
            let reserved = (permits / RESERVED_FRACTION).max(1);
            ConcurrencyLimiter::new(limits(permits).reservations(reserved).hold_time(hold_time))
        };
        Self {
            objects: pool(MAX_OBJECT_READS, LIST_HOLD_TIME),
            lists: pool(MAX_LISTS, LIST_HOLD_TIME),
            large: pool(MAX_LARGE_LISTS, LIST_HOLD_TIME),
            watches: pool(watches, WATCH_HOLD_TIME),
            brief_watches: ConcurrencyLimiter::new(limits(MAX_BRIEF_WATCHES)),
            queue: ConcurrencyLimiter::new(limits(MAX_QUEUED_LISTS)),
            dequeued: ConcurrencyLimiter::new(ConcurrencyLimits::total(share(MAX_LISTS))),
            known_sizes: Arc::new(Mutex::new(LruCache::sparse(MAX_KNOWN_SIZES))),
        }
    }

    /// A limiter with permits of its own for so many watches, which learns the same sizes.
    pub(crate) fn beside(&self, watches: usize) -> Self {
        Self { known_sizes: self.known_sizes.clone(), ..Self::new(watches) }
    }

    /// Takes a permit for a list or get. An identified client may hold seven eighths of each pool.
    pub(crate) fn list(&self, size: ListSize, client: Option<u64>) -> Result<FallbackPermit, Rejection> {
        let (pool, large) = match size {
            ListSize::Object => (&self.objects, None),
            ListSize::Small => (&self.lists, None),
            ListSize::Large => (&self.lists, Some(self.large.try_acquire(client).map_err(rejection)?)),
        };
        match pool.try_acquire(client) {
            Ok(permit) => Ok(FallbackPermit::new(permit, large)),
            Err(refusal) => {
                if let Some(large) = large {
                    large.cancel(refusal.retry_after);
                }
                Err(rejection(refusal))
            }
        }
    }

    /// Takes the permit that a list holds while it waits.
    pub(crate) fn admit_to_queue(&self, client: Option<u64>) -> Result<LimiterPermit, Rejection> {
        self.queue.try_acquire(client).map_err(|_| self.reject_list())
    }

    /// Waits for a list permit, first in first out, except that a user's backlog delays no other user. The caller
    /// sets the timeout.
    pub(crate) async fn wait_for_list(
        &self,
        mut size: ListSize,
        key: ListKey,
        guard: &RequestGuard,
    ) -> FallbackPermit {
        let client = guard.client();
        // One key may hold all of `dequeued` and `large`, so there it decides only the order.
        let user = guard.user().or(client);
        if size == ListSize::Object {
            return FallbackPermit::new(self.objects.acquire(client).await, None);
        }
        // Only an eviction lets a known size fall, so this ends by the third turn.
        loop {
            let pool = if size == ListSize::Large { &self.large } else { &self.dequeued };
            let additional = pool.acquire(user).await;
            let permit = self.lists.acquire(client).await;
            // Checked last, because the lists ahead of this one reveal its size.
            match self.known_sizes.lock().peek(&key) {
                Some(known) if *known != size => size = *known,
                Some(_) | None => return FallbackPermit::new(permit, Some(additional)),
            }
        }
    }

    /// The size of an earlier response to the same request.
    pub(crate) fn known_size(&self, key: ListKey) -> Option<ListSize> {
        self.known_sizes.lock().peek(&key).copied()
    }

    /// Records a lower bound of the size of upstream's response. Call it before releasing the permit.
    pub(crate) fn record_size(&self, key: ListKey, bytes: u64) {
        if bytes >= LARGE_RESPONSE_BYTES {
            self.known_sizes.lock().put(key, ListSize::Large);
        }
    }

    /// Records that the last size was that of a complete response, which is therefore small unless one was large.
    pub(crate) fn record_complete(&self, key: ListKey) {
        self.known_sizes.lock().get_or_insert(key, || ListSize::Small);
    }

    /// Takes a permit for a watch whose mirror has failed.
    pub(crate) fn watch(&self, client: Option<u64>) -> Result<FallbackPermit, Rejection> {
        Ok(FallbackPermit::new(self.watches.try_acquire(client).map_err(rejection)?, None))
    }

    /// Takes a permit for a watch that will soon move to its mirror.
    pub(crate) fn brief_watch(&self, client: Option<u64>) -> Option<FallbackPermit> {
        let brief = self.brief_watches.try_acquire(client).ok()?;
        Some(FallbackPermit::new(self.watches.try_acquire(client).ok()?, Some(brief)))
    }

    /// Rejects a read that cannot wait any longer. Its Retry-After follows those of earlier rejections.
    pub(crate) fn reject_list(&self) -> Rejection {
        Rejection::FallbackFull(self.lists.next_retry_after())
    }
}

fn rejection(refusal: Refusal) -> Rejection {
    Rejection::FallbackFull(refusal.retry_after)
}

#[cfg(test)]
mod fairness_tests;

#[cfg(test)]
mod tests {
    use weir_core::Status;

    use super::*;

    const MAX_WATCHES: usize = 50;

    pub(super) fn refused(result: Result<FallbackPermit, Rejection>) -> u32 {
        Status::from(result.expect_err("no permit is free"))
            .retry_after_seconds()
            .expect("Retry-After is set")
    }

    #[tokio::test(start_paused = true)]
    async fn admits_up_to_the_limit_and_reuses_released_permits() {
        let limiter = FallbackLimiter::new(MAX_WATCHES);
        let mut permits: Vec<_> =
            (0..MAX_LISTS).map(|_| limiter.list(ListSize::Small, None).unwrap()).collect();
        assert_eq!(refused(limiter.list(ListSize::Small, None)), 1);
        permits.pop();
        permits.push(limiter.list(ListSize::Small, None).unwrap());
        assert_eq!(
            (0..MAX_WATCHES).filter_map(|_| limiter.watch(None).ok()).collect::<Vec<_>>().len(),
            MAX_WATCHES
        );
    }

    #[tokio::test(start_paused = true)]
    async fn large_lists_are_admitted_one_at_a_time() {
        let limiter = FallbackLimiter::new(MAX_WATCHES);
        let large = limiter.list(ListSize::Large, None).unwrap();
        assert_eq!(refused(limiter.list(ListSize::Large, None)), 1);
        let small: Vec<_> = (1..MAX_LISTS).map(|_| limiter.list(ListSize::Small, None).unwrap()).collect();
        assert_eq!(refused(limiter.list(ListSize::Small, None)), 1, "the large list holds a list permit too");
        let object = limiter.list(ListSize::Object, None).unwrap();
        drop((large, small, object));
        let _small: Vec<_> = (0..MAX_LISTS).map(|_| limiter.list(ListSize::Small, None).unwrap()).collect();
        refused(limiter.list(ListSize::Large, None));
        assert_eq!(limiter.large.in_flight(), 0, "a rejected list holds no permit");
    }

    #[tokio::test(start_paused = true)]
    async fn one_client_gets_seven_eighths_of_each_pool_and_at_least_one_permit() {
        let limiter = FallbackLimiter::new(MAX_WATCHES);
        let (greedy, other) = (Some(1), Some(2));
        let mut lists: Vec<_> = (0..).map_while(|_| limiter.list(ListSize::Small, greedy).ok()).collect();
        let watches: Vec<_> = (0..).map_while(|_| limiter.watch(greedy).ok()).collect();
        let objects: Vec<_> = (0..).map_while(|_| limiter.list(ListSize::Object, greedy).ok()).collect();
        assert_eq!((lists.len(), watches.len(), objects.len()), (7, 44, 224));
        let large = limiter.list(ListSize::Large, other).unwrap();
        refused(limiter.list(ListSize::Large, greedy));
        drop(large);
        limiter.list(ListSize::Small, other).unwrap();
        limiter.watch(other).unwrap();
        refused(limiter.list(ListSize::Large, greedy));
        lists.pop();
        limiter.list(ListSize::Large, greedy).unwrap();
        drop((lists, watches, objects));
        assert_eq!([limiter.lists, limiter.large, limiter.watches].map(|pool| pool.in_flight()), [0; 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn queued_lists_go_one_at_a_time_once_a_response_was_large() {
        for (bytes, expected) in [(LARGE_RESPONSE_BYTES - 1, 7), (LARGE_RESPONSE_BYTES, 1)] {
            let limiter = FallbackLimiter::new(MAX_WATCHES);
            let list = async |_| {
                let _permit =
                    limiter.wait_for_list(ListSize::Small, ListKey(1), &RequestGuard::unlimited()).await;
                tokio::time::sleep(LIST_HOLD_TIME).await;
                let in_flight = limiter.lists.in_flight();
                tokio::time::sleep(LIST_HOLD_TIME).await;
                limiter.record_size(ListKey(1), bytes);
                in_flight
            };
            let mut in_flight = futures_util::future::join_all((0..200).map(list)).await;
            in_flight.sort_unstable();
            assert_eq!((in_flight[192], in_flight[199]), (expected, 7), "{bytes} bytes");
        }
    }

    #[test]
    fn a_shard_or_a_later_page_says_nothing_about_the_size_of_the_whole_list() {
        let key = |query: &str| {
            let (parts, ()) =
                http::Request::get(format!("/api/v1/pods?{query}")).body(()).unwrap().into_parts();
            ListKey::of(&ReadRequest::parse(&parts, false).unwrap())
        };
        assert_eq!(key(""), key("resourceVersion=0"));
        assert_ne!(key(""), key("shardSelector=a"));
        assert_ne!(key("limit=500"), key("limit=500&continue=a"));
    }

    #[test]
    fn the_queue_and_the_brief_watches_are_bounded() {
        let limiter = FallbackLimiter::new(DEFAULT_FALLBACK_WATCHES);
        let queued: Vec<_> =
            (0..25_000).filter_map(|client| limiter.admit_to_queue(Some(client)).ok()).collect();
        let watches: Vec<_> = (0..25_000).filter_map(|client| limiter.brief_watch(Some(client))).collect();
        assert_eq!((queued.len(), watches.len()), (MAX_QUEUED_LISTS, MAX_BRIEF_WATCHES));
    }

    #[tokio::test(start_paused = true)]
    async fn informers_of_a_whole_resource_go_one_at_a_time_until_it_is_known_to_be_small() {
        for (bytes, turns) in [(LARGE_RESPONSE_BYTES - 1, 3), (LARGE_RESPONSE_BYTES, 15)] {
            let limiter = FallbackLimiter::new(MAX_WATCHES);
            let started = tokio::time::Instant::now();
            let informer = async |_| {
                let _permit =
                    limiter.wait_for_list(ListSize::Large, ListKey(1), &RequestGuard::unlimited()).await;
                tokio::time::sleep(LIST_HOLD_TIME).await;
                limiter.record_size(ListKey(1), bytes);
                limiter.record_complete(ListKey(1));
            };
            futures_util::future::join_all((0..15).map(informer)).await;
            assert_eq!(started.elapsed(), LIST_HOLD_TIME * turns, "{bytes} bytes");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn retry_after_grows_with_earlier_rejections() {
        let limiter = FallbackLimiter::new(MAX_WATCHES);
        let _permits: Vec<_> = (0..MAX_LISTS).map(|_| limiter.list(ListSize::Small, None).unwrap()).collect();
        let delays: Vec<_> = (0..400).map(|_| refused(limiter.list(ListSize::Small, None))).collect();
        assert!(delays.is_sorted());
        // Eight retries per second.
        assert_eq!((delays[0], delays[7], delays[8], delays[79], delays[80]), (1, 1, 2, 10, 11));
        assert_eq!(delays[399], 30, "Retry-After is capped");
        tokio::time::advance(Duration::from_secs(20)).await;
        assert_eq!(refused(limiter.list(ListSize::Small, None)), 11, "the backlog has shrunk");
        tokio::time::advance(Duration::from_secs(60)).await;
        assert_eq!(refused(limiter.list(ListSize::Small, None)), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn longer_hold_times_increase_retry_after() {
        let limiter = FallbackLimiter::new(MAX_WATCHES);
        for _ in 0..40 {
            let permit = limiter.list(ListSize::Small, None).unwrap();
            tokio::time::advance(Duration::from_secs(16)).await;
            drop(permit);
        }
        let _permits: Vec<_> = (0..MAX_LISTS).map(|_| limiter.list(ListSize::Small, None).unwrap()).collect();
        let delays: Vec<_> = (0..4).map(|_| refused(limiter.list(ListSize::Small, None))).collect();
        assert_eq!(delays, [2, 4, 6, 8], "16 s hold time over eight permits");
    }
}
