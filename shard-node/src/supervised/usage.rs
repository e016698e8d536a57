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
    state: Mutex<UsageState>,
    /// Cancelled under the lock of `state`, unless the users do not matter.
    ended: CancellationToken,
}

#[derive(Debug)]
struct UsageState {
    users: usize,
    /// When a user last started or finished.
    last_used: Instant,
}

/// A guard that keeps a mirror from becoming idle.
#[derive(Debug)]
pub struct UsageGuard(Arc<MirrorUsage>);

impl MirrorUsage {
    /// Creates the state of a new mirror, without users.
    pub(crate) fn new() -> Self {
        let state = UsageState { users: 0, last_used: Instant::now() };
        Self { state: Mutex::new(state), ended: CancellationToken::new() }
    }

    /// Adds a user. `None` if the mirror has ended.
    pub fn acquire(self: &Arc<Self>) -> Option<UsageGuard> {
        let mut state = self.state.lock();
        if self.has_ended() {
            return None;
        }
        state.users += 1;
        state.last_used = Instant::now();
        Some(UsageGuard(self.clone()))
    }

    /// When the mirror became idle. `None` while it is in use.
    pub fn idle_since(&self) -> Option<Instant> {
        let state = self.state.lock();
        (state.users == 0).then_some(state.last_used)
    }

    /// Resolves when the mirror ends. Ends it once it has been idle for `timeout`, if given.
    pub(crate) async fn until_idle(&self, timeout: Option<Duration>) {
        let Some(timeout) = timeout else { return self.ended.cancelled().await };
        while let Some(remaining) = self.check_idle(timeout) {
            tokio::select! {
                () = self.ended.cancelled() => return,
                () = tokio::time::sleep(remaining) => {}
            }
        }
    }

    /// Whether the mirror has ended or is ending.
    pub(crate) fn has_ended(&self) -> bool {
        self.ended.is_cancelled()
    }

    /// Ends the mirror even if it is in use.
    pub fn end(&self) {
        self.ended.cancel();
    }

    /// Ends the mirror if it is unused, and returns whether it did.
    pub fn end_if_unused(&self) -> bool {
        let state = self.state.lock();
        if state.users > 0 || self.has_ended() {
            return false;
        }
        self.ended.cancel();
        true
    }

    /// The minimum time until the idle timeout. Once that expires, ends the mirror and returns `None`.
    fn check_idle(&self, timeout: Duration) -> Option<Duration> {
        let state = self.state.lock();
        if state.users > 0 {
            return Some(timeout.max(Duration::from_millis(1)));
        }
        let remaining = timeout.saturating_sub(state.last_used.elapsed());
        if remaining.is_zero() {
            self.ended.cancel();
        }
        (!remaining.is_zero()).then_some(remaining)
    }
}

impl Default for MirrorUsage {
    fn default() -> Self {
        Self::new()
    }
}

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
        state.last_used = Instant::now();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(900);

    #[tokio::test(start_paused = true)]
    async fn a_mirror_ends_at_the_idle_timeout() {
        let usage = Arc::new(MirrorUsage::new());
        let started = Instant::now();
        let first = usage.acquire().unwrap();
        let used = async {
            tokio::time::sleep(2 * TIMEOUT).await;
            let second = first.clone();
            drop(first);
            tokio::time::sleep(TIMEOUT / 2).await;
            assert!(usage.idle_since().is_none() && !usage.ended.is_cancelled(), "the second uses it");
            drop(second);
            tokio::time::sleep(TIMEOUT / 2).await;
            drop(usage.acquire().unwrap());
        };
        tokio::join!(usage.until_idle(Some(TIMEOUT)), used);
        assert_eq!(started.elapsed(), 2 * TIMEOUT + TIMEOUT / 2 + TIMEOUT / 2 + TIMEOUT);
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
