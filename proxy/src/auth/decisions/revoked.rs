//! The callers that upstream has responded to with 401, and when. No earlier decision about them counts.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::auth::caller::CallerKey;
use crate::known::Known;

/// 20,000 × 32 bytes = 640 KB. The least recently used are evicted; the last 10,000 always stay.
const MAX_FORGOTTEN: usize = 20_000;

/// The time of each caller's last 401. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct Forgotten {
    since: Arc<Mutex<Known<CallerKey, Instant>>>,
    /// Saves each request the hash and the lock until the first 401.
    is_any: Arc<AtomicBool>,
}

// === impl Forgotten ===

impl Forgotten {
    pub(super) fn new() -> Self {
        Self { since: Arc::new(Mutex::new(Known::new(MAX_FORGOTTEN))), is_any: Arc::default() }
    }

    /// Records a 401.
    pub(super) fn forget(&self, caller: CallerKey) {
        self.is_any.store(true, Ordering::SeqCst);
        let mut since = self.since.lock();
        // Read under the lock, so that it is later than every decision that was checked without it.
        let now = Instant::now();
        *since.get_or_insert(caller, || now) = now;
    }

    /// The time of a caller's last 401.
    pub(super) fn since(&self, caller: impl FnOnce() -> CallerKey) -> Option<Instant> {
        let caller = self.is_any.load(Ordering::SeqCst).then(caller)?;
        self.since.lock().find(&caller).copied()
    }
}
