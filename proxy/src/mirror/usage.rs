//! Tracks a mirror's users and idle time. A request is a user until its response ends, which can take hours
//! for a watch or a slowly read list.
//!
//! Detecting idleness and ending the mirror is atomic: a request either keeps the mirror or starts a new one.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The user count and idle time of a mirror.
#[derive(Debug)]
pub struct MirrorUsage {
    state: Mutex<State>,
    over: CancellationToken,
}

#[derive(Debug)]
struct State {
    users: usize,
    /// When a user last started or finished.
    changed: Instant,
    is_over: bool,
}

/// A guard that keeps a mirror from becoming idle.
#[derive(Debug)]
pub struct UsageGuard(Arc<MirrorUsage>);

// === impl MirrorUsage ===

impl MirrorUsage {
    /// Creates the state of a new mirror, without users.
    pub fn new() -> Self {
        let state = State { users: 0, changed: Instant::now(), is_over: false };
        Self { state: Mutex::new(state), over: CancellationToken::new() }
    }

    /// Adds a user. `None` if the mirror has ended.
    pub fn acquire(self: &Arc<Self>) -> Option<UsageGuard> {
        let mut state = self.state.lock();
        if state.is_over {
            return None;
        }
        state.users += 1;
        state.changed = Instant::now();
        Some(UsageGuard(self.clone()))
    }

    /// When the mirror became idle. `None` while it is in use.
    pub fn idle_since(&self) -> Option<Instant> {
        let state = self.state.lock();
        (state.users == 0).then_some(state.changed)
    }

    /// Resolves when the mirror ends. Ends it once it has been idle for `limit`, if given.
    pub async fn until_idle(&self, limit: Option<Duration>) {
        let Some(limit) = limit else { return self.over.cancelled().await };
        while let Some(left) = self.left(limit) {
            tokio::select! {
                () = self.over.cancelled() => return,
                () = tokio::time::sleep(left) => {}
            }
        }
    }

    /// Whether the mirror has been told to end.
    pub(super) fn is_over(&self) -> bool {
        self.over.is_cancelled()
    }

    /// Ends the mirror even if it is in use.
    pub fn end(&self) {
        self.state.lock().is_over = true;
        self.over.cancel();
    }

    /// Ends the mirror if it is unused, and returns whether it did.
    pub fn end_if_unused(&self) -> bool {
        let mut state = self.state.lock();
        if state.users > 0 || state.is_over {
            return false;
        }
        state.is_over = true;
        drop(state);
        self.over.cancel();
        true
    }

    /// The minimum time until the idle timeout. Once that expires, ends the mirror and returns `None`.
    fn left(&self, limit: Duration) -> Option<Duration> {
        let mut state = self.state.lock();
        if state.users > 0 {
            return Some(limit.max(Duration::from_millis(1)));
        }
        let left = limit.saturating_sub(state.changed.elapsed());
        if left.is_zero() {
            state.is_over = true;
            self.over.cancel();
        }
        (!left.is_zero()).then_some(left)
    }
}

impl Default for MirrorUsage {
    fn default() -> Self {
        Self::new()
    }
}

// === impl UsageGuard ===

impl Clone for UsageGuard {
    fn clone(&self) -> Self {
        // An existing guard can be cloned even after the mirror has ended.
        self.0.state.lock().users += 1;
        Self(self.0.clone())
    }
}

impl Drop for UsageGuard {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.users -= 1;
        state.changed = Instant::now();
    }
}

#[doc(hidden)]
pub use self::{MirrorUsage as Usage, UsageGuard as InUse};

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(900);

    #[tokio::test(start_paused = true)]
    async fn a_mirror_ends_at_the_idle_timeout() {
        let (usage, began) = (Arc::new(MirrorUsage::new()), Instant::now());
        let first = usage.acquire().unwrap();
        let used = async {
            tokio::time::sleep(2 * LIMIT).await;
            let second = first.clone();
            drop(first);
            tokio::time::sleep(LIMIT / 2).await;
            assert!(usage.idle_since().is_none() && !usage.over.is_cancelled(), "the second uses it");
            drop(second);
            tokio::time::sleep(LIMIT / 2).await;
            drop(usage.acquire().unwrap());
        };
        tokio::join!(usage.until_idle(Some(LIMIT)), used);
        assert_eq!(began.elapsed(), 2 * LIMIT + LIMIT / 2 + LIMIT / 2 + LIMIT);
        assert!(usage.acquire().is_none(), "an ended mirror accepts no users");
    }

    #[tokio::test(start_paused = true)]
    async fn a_mirror_in_use_ends_only_by_force() {
        let usage = Arc::new(MirrorUsage::new());
        let user = usage.acquire().unwrap();
        assert!(!usage.end_if_unused());
        drop(user);
        assert!(usage.end_if_unused() && usage.acquire().is_none());
        let usage = Arc::new(MirrorUsage::new());
        let user = usage.acquire().unwrap();
        usage.end();
        assert!(usage.acquire().is_none());
        drop(user);
    }
}
