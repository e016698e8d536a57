//! The queue of pod-bound tokens that were last authenticated before an apiserver restarted.

use std::collections::VecDeque;

use fnv::FnvHashSet;
use tokio::time::Instant;

use super::WatchGrants;
use crate::auth::caller::Caller;
use crate::auth::decisions::CallerKey;

/// 10,000 × ~1 KB = 10 MB, which takes 14 minutes at the default rate. A further token is queued once there is room.
const MAX_TOKENS: usize = 10_000;

#[derive(Debug, Default)]
pub(super) struct OldTokens {
    queue: VecDeque<(CallerKey, Caller)>,
    /// The tokens that are queued, or whose check is in flight.
    unchecked: FnvHashSet<CallerKey>,
}

impl OldTokens {
    /// Returns whether the token has joined the queue.
    fn push(&mut self, caller_key: CallerKey, caller: &Caller) -> bool {
        let is_new = self.queue.len() < MAX_TOKENS && self.unchecked.insert(caller_key);
        if is_new {
            self.queue.push_back((caller_key, caller.to_stored()));
        }
        is_new
    }

    pub(super) fn pop(&mut self) -> Option<(CallerKey, Caller)> {
        self.queue.pop_front()
    }
}

impl WatchGrants {
    pub(in crate::auth) fn queue_token(&self, caller_key: CallerKey, caller: &Caller) {
        if self.state.lock().old_tokens.push(caller_key, caller) {
            self.wake_rechecks();
        }
    }

    /// Queues the pod-bound tokens of open watches that were last authenticated before a time.
    pub(in crate::auth) fn queue_tokens_from_before(&self, time: Instant) {
        let state = &mut *self.state.lock();
        for (caller_key, grants) in &state.callers {
            let known = grants.authentication.as_deref();
            if known.is_some_and(|known| known.bound.is_some() && known.sent_at < time)
                && state.old_tokens.push(*caller_key, &grants.caller)
            {
                self.wake_rechecks();
            }
        }
    }

    /// Lets a token be queued again, whatever the result of its check.
    pub(in crate::auth) fn on_token_checked(&self, caller_key: CallerKey) {
        self.state.lock().old_tokens.unchecked.remove(&caller_key);
    }
}
