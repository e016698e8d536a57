//! Concurrency limits on lists, watches and interests, for one client or for all.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::rate::Limit;
use crate::flow_control::line::{Held, Line};

/// Initial estimates of the duration of a list and of a watch, for Retry-After.
const FIRST_LIST: Duration = Duration::from_secs(1);
const FIRST_WATCH: Duration = Duration::from_secs(60);

/// A set of concurrency limits.
#[derive(Clone, Copy, Debug)]
pub struct AtOnce {
    /// Lists in flight.
    pub lists: u32,
    /// List bytes handed to connections that have not polled for more yet. New lists are rejected at this
    /// limit.
    pub bytes: u64,
    /// Open watches.
    pub watches: u32,
    /// Lagging watches that read shard logs because they are behind their hub's buffer. Further ones wait.
    pub late: u32,
    /// Distinct watched interests. Single-object watches share one and are not counted.
    pub interests: usize,
}

/// In-flight lists, watches and interests, with their limits.
#[derive(Debug)]
pub(super) struct Open {
    at_once: AtOnce,
    lists: Arc<Line>,
    watches: Arc<Line>,
    bytes: AtomicU64,
    late: Arc<Semaphore>,
    /// The number of watches per interest.
    interests: Mutex<HashMap<u64, u32>>,
}

/// A list or a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    List,
    Watch,
}

/// A rejection: the exceeded limit and the Retry-After in seconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Full {
    pub(super) limit: Limit,
    pub(super) seconds: u32,
}

// === impl Open ===

impl Open {
    pub(super) fn new(at_once: AtOnce) -> Self {
        let line = |places, hold| Arc::new(Line::new(places, hold));
        Self {
            at_once,
            lists: line(at_once.lists, FIRST_LIST),
            watches: line(at_once.watches, FIRST_WATCH),
            bytes: AtomicU64::new(0),
            late: Arc::new(Semaphore::new(at_once.late as usize)),
            interests: Mutex::default(),
        }
    }

    /// Acquires a permit for a list or watch.
    pub(super) fn enter(&self, kind: Kind) -> Result<Held, Full> {
        match kind {
            Kind::List if self.bytes() >= self.at_once.bytes => {
                Err(Full { limit: Limit::Bytes, seconds: self.lists.refuse() })
            }
            Kind::List => self.lists.enter().map_err(|seconds| Full { limit: Limit::ListsAtOnce, seconds }),
            Kind::Watch => self.watches.enter().map_err(|seconds| Full { limit: Limit::Watches, seconds }),
        }
    }

    /// Adds a watch of `interest`. Fails if the interest is new and the limit is reached.
    pub(super) fn watch(&self, interest: u64) -> Result<(), Full> {
        let mut interests = self.interests.lock();
        if interests.len() >= self.at_once.interests && !interests.contains_key(&interest) {
            return Err(Full { limit: Limit::Interests, seconds: self.watches.refuse() });
        }
        *interests.entry(interest).or_default() += 1;
        Ok(())
    }

    /// Removes a watch of `interest`.
    pub(super) fn unwatch(&self, interest: u64) {
        let mut interests = self.interests.lock();
        let Some(count) = interests.get_mut(&interest) else { return };
        *count -= 1;
        if *count == 0 {
            interests.remove(&interest);
        }
    }

    /// Updates a list's in-flight bytes from `before` to `now`.
    pub(super) fn moved(&self, before: u64, now: u64) {
        self.bytes.fetch_add(now, Ordering::Relaxed);
        self.bytes.fetch_sub(before, Ordering::Relaxed);
    }

    /// Waits for a replay permit for a lagging watch. Dropping the future leaves the queue.
    pub(super) async fn late(&self) -> Option<OwnedSemaphorePermit> {
        // The semaphore is never closed.
        Arc::clone(&self.late).acquire_owned().await.ok()
    }

    pub(super) fn lists(&self) -> u32 {
        self.lists.held()
    }

    pub(super) fn watches(&self) -> u32 {
        self.watches.held()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(super) fn interests(&self) -> usize {
        self.interests.lock().len()
    }

    pub(super) fn are_late(&self) -> usize {
        (self.at_once.late as usize).saturating_sub(self.late.available_permits())
    }
}
