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
pub(super) struct Forgotten {
    since: Arc<Mutex<LruCache<CallerKey, Instant>>>,
    /// Saves each request the hash and the lock until the first 401.
    is_any: Arc<AtomicBool>,
}

// === impl Forgotten ===

impl Forgotten {
    pub(super) fn new() -> Self {
        Self { since: Arc::new(Mutex::new(LruCache::sparse(MAX_CALLERS))), is_any: Arc::default() }
    }

    /// Records a 401.
    pub(super) fn forget(&self, caller: CallerKey) {
        self.is_any.store(true, Ordering::SeqCst);
        let mut since = self.since.lock();
        // Read under the lock, so that it is later than every decision that was checked without it.
        since.put(caller, Instant::now());
    }

    /// The time of a caller's last 401.
    pub(super) fn since(&self, caller: impl FnOnce() -> CallerKey) -> Option<Instant> {
        let caller = self.is_any.load(Ordering::SeqCst).then(caller)?;
        self.since.lock().get(&caller).copied()
    }
}
