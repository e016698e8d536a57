//! The callers that upstream has responded to with 401, and when. No earlier decision about them counts.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use lru::LruCache;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::CallerKey;

/// 20,000 × ~80 bytes = 1.6 MB. The least recently used caller is evicted.
const MAX_CALLERS: NonZeroUsize = NonZeroUsize::new(20_000).expect("it is not zero");

/// The time of each caller's last 401. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct RevokedCallers {
    times: Arc<Mutex<LruCache<CallerKey, Instant>>>,
    /// The latest 401 that was evicted. Anyone can cause evictions, with made-up tokens.
    evicted_at: Arc<Mutex<Option<Instant>>>,
    /// Saves each request the hash and the lock until the first 401.
    has_any: Arc<AtomicBool>,
}

impl RevokedCallers {
    pub(super) fn new() -> Self {
        Self {
            times: Arc::new(Mutex::new(LruCache::sparse(MAX_CALLERS))),
            evicted_at: Arc::default(),
            has_any: Arc::default(),
        }
    }

    /// Records a 401.
    pub(super) fn revoke(&self, caller: CallerKey) {
        self.has_any.store(true, Ordering::SeqCst);
        let mut times = self.times.lock();
        // Read under the lock, so that it is later than every decision that was checked without it.
        if let Some((_, at)) = times.push(caller, Instant::now()).filter(|(other, _)| *other != caller) {
            let mut evicted_at = self.evicted_at.lock();
            *evicted_at = Some(at).max(*evicted_at);
        }
    }

    /// The time of the latest 401 that was evicted.
    pub(super) fn evicted_at(&self) -> Option<Instant> {
        *self.evicted_at.lock()
    }

    /// The time of a caller's last 401.
    pub(super) fn revoked_at(&self, caller: impl FnOnce() -> CallerKey) -> Option<Instant> {
        let caller = self.has_any.load(Ordering::SeqCst).then(caller)?;
        self.times.lock().get(&caller).copied()
    }
}
