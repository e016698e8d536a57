//! Concurrency limits on lists, watches and interests, for one client or for all.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use fnv::FnvHashMap;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use weir_daemon::limiter::{ConcurrencyLimiter, ConcurrencyLimits, LimiterPermit};

use super::config::InFlightLimits;
use crate::replay_limit::ReplayLimit;
use crate::request::ReadKind;

/// Initial estimates of the duration of a list and of a watch, for Retry-After.
const LIST_HOLD_TIME: Duration = Duration::from_secs(1);
const WATCH_HOLD_TIME: Duration = Duration::from_secs(60);

/// The request text that each list and watch of the limits adds to a common budget. Text is kept, parsed, for as
/// long as the response lasts. A usual request has a fifth of this, and the longest a thousand times as much.
const TEXT_BYTES_PER_PERMIT: u64 = 1 << 10;

/// A limit that a client can exceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Limit {
    RejectedRequests,
    ListBytes,
    ListsInFlight,
    BytesInFlight,
    Watches,
    Interests,
}

/// In-flight lists, watches and interests, with their limits.
#[derive(Debug)]
pub(super) struct InFlight {
    limits: InFlightLimits,
    pub(super) lists: ConcurrencyLimiter,
    pub(super) watches: ConcurrencyLimiter,
    bytes: AtomicU64,
    /// The bytes of request text that the lists and watches keep.
    pub(super) text_bytes: AtomicU64,
    pub(super) replays: Arc<ReplayLimit>,
    /// A permit for each KiB that lists may reserve for their buffers.
    buffers: Arc<Semaphore>,
    /// The number of watches per interest.
    interests: Mutex<FnvHashMap<u64, u32>>,
}

/// An exceeded limit, with the Retry-After in seconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct LimitExceeded {
    pub(super) limit: Limit,
    pub(super) retry_after: u32,
}

fn kibibytes(bytes: u64) -> u32 {
    // Fits `Semaphore::MAX_PERMITS` on any platform.
    u32::try_from(bytes >> 10).unwrap_or(u32::MAX).min(u32::MAX >> 3)
}

impl InFlight {
    pub(super) fn new(limits: InFlightLimits) -> Self {
        let limiter = |permits: u32, hold_time| {
            ConcurrencyLimiter::new(ConcurrencyLimits::total(permits as usize).hold_time(hold_time))
        };
        Self {
            limits,
            lists: limiter(limits.lists, LIST_HOLD_TIME),
            watches: limiter(limits.watches, WATCH_HOLD_TIME),
            bytes: AtomicU64::new(0),
            text_bytes: AtomicU64::new(0),
            replays: Arc::new(ReplayLimit::new(limits.lagging_watches)),
            buffers: Arc::new(Semaphore::new(kibibytes(limits.bytes) as usize)),
            interests: Mutex::default(),
        }
    }

    /// Takes a permit for a watch, or else for a list.
    pub(super) fn try_acquire(&self, kind: ReadKind) -> Result<LimiterPermit, LimitExceeded> {
        let (limiter, limit) = if kind == ReadKind::Watch {
            (&self.watches, Limit::Watches)
        } else if self.bytes() < self.limits.bytes {
            (&self.lists, Limit::ListsInFlight)
        } else {
            let retry_after = self.lists.next_retry_after();
            return Err(LimitExceeded { limit: Limit::BytesInFlight, retry_after });
        };
        let permits = u64::from(self.limits.lists) + u64::from(self.limits.watches);
        if self.text_bytes.load(Ordering::Relaxed) > permits * TEXT_BYTES_PER_PERMIT {
            return Err(LimitExceeded { limit, retry_after: limiter.next_retry_after() });
        }
        limiter.try_acquire(None).map_err(|refusal| LimitExceeded { limit, retry_after: refusal.retry_after })
    }

    /// Fails if the lists, or the watches, have reached `share`.
    pub(super) fn check_share(&self, kind: ReadKind, share: &InFlightLimits) -> Result<(), LimitExceeded> {
        let (limiter, limit) = match kind {
            ReadKind::Watch if self.watches.in_flight() >= share.watches as usize => {
                (&self.watches, Limit::Watches)
            }
            ReadKind::Watch if self.interests() >= share.interests => (&self.watches, Limit::Interests),
            ReadKind::List if self.lists.in_flight() >= share.lists as usize => {
                (&self.lists, Limit::ListsInFlight)
            }
            ReadKind::List if self.bytes() >= share.bytes => (&self.lists, Limit::BytesInFlight),
            _ => return Ok(()),
        };
        Err(LimitExceeded { limit, retry_after: limiter.next_retry_after() })
    }

    /// Adds a watch of `interest`. Fails if the interest is new and the limit is reached.
    pub(super) fn add_interest(&self, interest: u64) -> Result<(), LimitExceeded> {
        let mut interests = self.interests.lock();
        if interests.len() >= self.limits.interests && !interests.contains_key(&interest) {
            let retry_after = self.watches.next_retry_after();
            return Err(LimitExceeded { limit: Limit::Interests, retry_after });
        }
        *interests.entry(interest).or_default() += 1;
        Ok(())
    }

    /// Removes a watch of `interest`.
    pub(super) fn remove_interest(&self, interest: u64) {
        let mut interests = self.interests.lock();
        let Some(count) = interests.get_mut(&interest) else { return };
        *count -= 1;
        if *count == 0 {
            interests.remove(&interest);
        }
    }

    /// Replaces a list's in-flight bytes.
    pub(super) fn replace_bytes(&self, old: u64, new: u64) {
        self.bytes.fetch_add(new, Ordering::Relaxed);
        self.bytes.fetch_sub(old, Ordering::Relaxed);
    }

    /// Reserves memory for a list's buffers. A list that needs more than the limit takes all of it.
    pub(super) fn try_reserve(&self, bytes: u64) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.buffers).try_acquire_many_owned(kibibytes(bytes.min(self.limits.bytes))).ok()
    }

    /// Like [`Self::try_reserve`], but waits, first in first out.
    pub(super) async fn reserve(&self, bytes: u64) -> Option<OwnedSemaphorePermit> {
        // The semaphore is never closed.
        Arc::clone(&self.buffers).acquire_many_owned(kibibytes(bytes.min(self.limits.bytes))).await.ok()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(super) fn interests(&self) -> usize {
        self.interests.lock().len()
    }
}
