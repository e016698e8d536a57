//! Watch grants: the access review behind each open watch, its caller, and when to repeat it. The caller
//! supplies the time, and [`recheck`](super::recheck) sends the reviews.
//!
//! Watches with the same caller and attributes share one review per round. Reviews affected by an RBAC change
//! go first, then identity lookups for new callers, so that changes can be matched to them. Every fourth
//! request is reserved for the periodic round. Within each queue, callers are served round-robin.
//!
//! Watches that the local authorizer allows need no review. At most their token is authenticated in the round.
//!
//! The apiserver never reviews an open watch, which lasts 5 to 10 minutes. So a round need not come sooner than that, unless
//! a grant may be revoked; `early_reviews` then brings it forward. A review that has failed is repeated soon too.
//!
//! Callers whom an RBAC change may have affected are reviewed at once, and twice more within seconds, because
//! the apiserver may learn of the change after weir. A denial must be confirmed, since it can be brief: an
//! aggregated ClusterRole has no rules for a moment whenever it is applied. A certificate that is no longer
//! valid counts as a denial. A 401 for a passed request ends no watch, since it may come from a pod or an
//! aggregated API. A user with many tokens gets a turn for each token, and can lengthen the round.

mod change;
mod early_reviews;
pub(super) mod inputs_version;
mod local;
mod metrics;
mod queue;
mod state;
#[cfg(test)]
mod tests;
mod watched;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use fnv::FnvHashMap;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;
use weir_core::request_info::RequestInfo;

pub(super) use self::change::{RbacChange, Subject};
pub(super) use self::local::{Credential, Evaluation, LocalGrant};
pub(super) use self::metrics::RecheckMetrics;
use self::state::{CallerGrants, Due, SharedReview, State};
use super::caller::Caller;
use super::decisions::{CallerKey, DecisionKey, ReviewOutcome};
use super::review::attributes::WatchAttributes;

/// The time for upstream's authorizer to see an RBAC change. Earlier decisions may be outdated.
///
/// A denial has to last as long to end a watch, since an aggregated ClusterRole is empty for a moment whenever it is
/// applied again.
pub(super) const RBAC_SETTLE_TIME: Duration = Duration::from_secs(3);

/// A healthy grant is reviewed at least so often within [`RecheckLimits::max_outage`].
const REVIEWS_PER_LIMIT: u32 = 3;

/// The time between two reviews of an open watch, and between two authentications of its token, without a sign of a revocation.
pub const RECHECK_INTERVAL: Duration = Duration::from_secs(300);
/// The default of `--recheck-rate`.
pub const DEFAULT_RECHECK_RATE: std::num::NonZeroU32 = std::num::NonZeroU32::new(12).unwrap();

/// The timing of reauthorization.
#[derive(Clone, Copy, Debug)]
pub struct RecheckLimits {
    /// The time between two reviews of a grant without a sign of a revocation.
    pub interval: Duration,
    /// The minimum interval between periodic reviews of a grant.
    pub min_interval: Duration,
    /// How long a watch continues while its reviews fail.
    pub max_outage: Duration,
}

/// All watch grants.
#[derive(Debug)]
pub(super) struct WatchGrants {
    state: Mutex<State>,
    /// Notified when a review becomes due earlier than scheduled.
    rescheduled: Notify,
    limits: RecheckLimits,
}

/// An access review to repeat.
#[derive(Debug)]
pub(super) struct DueReview {
    pub(super) key: DecisionKey,
    pub(super) caller_key: CallerKey,
    pub(super) caller: Caller,
    /// The review's request body.
    pub(super) review: Bytes,
    /// Whether the caller's identity is still unknown.
    pub(super) needs_identity: bool,
}

/// The next action for the reauthorization task.
#[derive(Debug)]
pub(super) enum Step {
    /// Send this review. It is not handed out again until its result is reported.
    Review(DueReview),
    /// Look up this caller's identity.
    Identify(CallerKey, Caller),
    /// Authenticate this caller again, which confirms all its local grants.
    Authenticate(CallerKey, Caller),
    /// Nothing is due until this time.
    Wait(Instant),
    /// Nothing is scheduled.
    Idle,
}

/// The numbers of watches, distinct reviews and callers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct GrantCounts {
    pub(super) watches: usize,
    pub(super) reviews: usize,
    pub(super) callers: usize,
    /// Reviews that an RBAC change has made urgent.
    pub(super) urgent: usize,
}

/// The reason why grants were revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum RevocationCause {
    /// Upstream denied access.
    Denied,
    /// Reviews failed for too long.
    Expired,
}

/// The grant of one watch. Signals revocation, and is unregistered on drop.
#[derive(Debug)]
pub(crate) struct WatchGrant {
    grants: Arc<WatchGrants>,
    key: DecisionKey,
    id: u64,
    revoked: oneshot::Receiver<()>,
    is_revoked: bool,
}

impl Default for RecheckLimits {
    fn default() -> Self {
        Self {
            interval: RECHECK_INTERVAL,
            min_interval: Duration::from_secs(5),
            max_outage: Duration::from_secs(3_600),
        }
    }
}

impl WatchGrants {
    /// Creates an empty set. It reviews more often than `limits.interval` if a grant would otherwise expire.
    pub(super) fn new(limits: RecheckLimits) -> Self {
        let interval = limits.interval.min(limits.max_outage / REVIEWS_PER_LIMIT);
        let limits = RecheckLimits { interval, min_interval: limits.min_interval.min(interval), ..limits };
        Self { state: Mutex::default(), rescheduled: Notify::new(), limits }
    }

    /// Registers a grant for a review that upstream allowed at `allowed_at`. Call [`Self::wake_rechecks`] afterwards,
    /// unless it has become local. A watch that opens in the grace never `counts_as_allow`, and neither do
    /// the watches that it joins from then on.
    pub(super) fn add(
        self: &Arc<Self>,
        key: DecisionKey,
        allowed_at: Instant,
        caller_key: CallerKey,
        caller: &Caller,
        info: &RequestInfo,
        counts_as_allow: bool,
    ) -> WatchGrant {
        let (sender, revoked) = oneshot::channel();
        let mut state = self.state.lock();
        let id = state.next_id;
        state.next_id += 1;
        state.watches += 1;
        if counts_as_allow {
            state.closed.0.pop(&key);
        } else if state.reviews.get(&key).is_some_and(SharedReview::is_allow) {
            state.closed.0.put(key, Instant::now());
        }
        if let Some(shared) = state.reviews.get_mut(&key) {
            shared.watches.insert(id, sender);
            shared.counts_as_allow = counts_as_allow;
            shared.allowed_at = shared.allowed_at.max(allowed_at);
            shared.denied_since.take_if(|since| *since < allowed_at);
        } else {
            let watches = FnvHashMap::from_iter([(id, sender)]);
            // The allow may predate an RBAC change that has already been processed.
            let due = match state.changed_at {
                Some(changed_at) if allowed_at < changed_at + RBAC_SETTLE_TIME => Due::Urgent(allowed_at, 0),
                _ => Due::Round(allowed_at + self.limits.interval),
            };
            let is_affected_by_change = due.has_urgent_repeat();
            let shared = SharedReview {
                caller_key,
                attributes: WatchAttributes::of(info),
                allowed_at,
                due,
                is_affected_by_change,
                denied_since: None,
                counts_as_allow,
                watches,
            };
            state.reviews.insert(key, shared);
            state.queue(key);
            let State { callers, unidentified, .. } = &mut *state;
            let new_caller = || {
                unidentified.insert(caller_key);
                CallerGrants::new(caller.to_stored())
            };
            callers.entry(caller_key).or_insert_with(new_caller).keys.insert(key);
        }
        WatchGrant { grants: self.clone(), key, id, revoked, is_revoked: false }
    }

    /// Whether an RBAC change may have revoked this access, and upstream has not confirmed it since.
    pub(super) fn is_affected_by_change(&self, key: DecisionKey) -> bool {
        self.state.lock().reviews.get(&key).is_some_and(|shared| shared.is_affected_by_change)
    }

    /// Waits until a review may be due earlier than the last step reported.
    pub(super) async fn rescheduled(&self) {
        self.rescheduled.notified().await;
    }

    /// Ends a wait in [`Self::rescheduled`].
    pub(super) fn wake_rechecks(&self) {
        self.rescheduled.notify_one();
    }

    /// The next action at `now`.
    pub(super) fn step(&self, now: Instant) -> Step {
        self.state.lock().step(now)
    }

    /// Applies a review's outcome. Returns the number of watches ended, and the reason.
    pub(super) fn on_reviewed(
        &self,
        key: DecisionKey,
        outcome: ReviewOutcome,
        now: Instant,
    ) -> (usize, RevocationCause) {
        let mut state = self.state.lock();
        // The review may be that of an earlier watch with this key.
        state.return_to_round(key, now);
        let Some(shared) = state.reviews.get_mut(&key) else { return (0, RevocationCause::Denied) };
        let cause = match outcome {
            ReviewOutcome::Allowed => {
                shared.allowed_at = now;
                shared.counts_as_allow = true;
                shared.denied_since = None;
                shared.is_affected_by_change &= shared.due.has_urgent_repeat();
                None
            }
            ReviewOutcome::Undecided | ReviewOutcome::Unreachable if shared.denied_since.is_none() => {
                self.is_expired(shared.allowed_at, now).then_some(RevocationCause::Expired)
            }
            // Only an allow ends a denial.
            _ => {
                let is_first = shared.denied_since.is_none();
                let settled_at = *shared.denied_since.get_or_insert(now) + RBAC_SETTLE_TIME;
                if now < settled_at {
                    state.schedule_after_denial(key, is_first, settled_at, now);
                    return (0, RevocationCause::Denied);
                }
                Some(RevocationCause::Denied)
            }
        };
        let Some(cause) = cause else {
            let delay = if outcome == ReviewOutcome::Allowed {
                self.limits.interval
            } else {
                self.limits.min_interval
            };
            state.schedule(key, now + delay, now);
            return (0, RevocationCause::Denied);
        };
        let ended = state.remove(key);
        drop(state);
        (ended.map_or(0, |ended| ended.watches.len()), cause)
    }

    /// Revokes all grants of a caller that got a 401. Returns the number of watches ended.
    pub(super) fn revoke_caller(&self, caller_key: CallerKey) -> usize {
        self.state.lock().remove_caller(caller_key)
    }

    /// Marks as urgent the reviews of callers that an RBAC change affects, or whose identity is unknown.
    /// Returns their number.
    pub(super) fn on_rbac_change(&self, change: &RbacChange, now: Instant) -> usize {
        let count = self.state.lock().prioritize(change, now);
        self.wake_rechecks();
        count
    }

    /// Revokes grants that have gone unconfirmed for too long, even if no review was attempted. Returns the
    /// number of watches ended.
    pub(super) fn expire(&self, now: Instant) -> usize {
        let mut state = self.state.lock();

        let expired = state
            .reviews
            .iter()
            .filter(|(_, shared)| self.is_expired(state.allowed_at(shared), now))
            .map(|(key, _)| *key);
        let expired: Vec<_> = expired.collect();
        let ended: Vec<_> = expired.into_iter().filter_map(|key| state.remove(key)).collect();
        drop(state);
        ended.iter().map(|shared| shared.watches.len()).sum()
    }

    /// The current counts.
    pub(super) fn counts(&self) -> GrantCounts {
        let state = self.state.lock();
        GrantCounts {
            watches: state.watches,
            reviews: state.reviews.len(),
            callers: state.callers.len(),
            urgent: state.urgent(),
        }
    }

    /// The age of the least recently confirmed grant.
    pub(super) fn oldest(&self, now: Instant) -> Duration {
        let state = self.state.lock();
        let ages =
            state.reviews.values().map(|shared| now.saturating_duration_since(state.allowed_at(shared)));
        ages.max().unwrap_or_default()
    }

    /// The limits.
    pub(super) fn limits(&self) -> RecheckLimits {
        self.limits
    }

    fn is_expired(&self, allowed_at: Instant, now: Instant) -> bool {
        now.saturating_duration_since(allowed_at) >= self.limits.max_outage
    }

    /// Returns whether the grant was still registered. `closed_at` is `None` for a revocation.
    fn unregister(&self, key: DecisionKey, id: u64, closed_at: Option<Instant>) -> bool {
        let mut state = self.state.lock();
        let Some(shared) = state.reviews.get_mut(&key) else { return false };
        if shared.watches.remove(&id).is_none() {
            return false;
        }
        let is_last = shared.watches.is_empty();
        let closed_at = closed_at.filter(|_| shared.is_allow());
        state.watches -= 1;
        if is_last {
            state.remove(key);
            if let Some(closed_at) = closed_at {
                state.closed.0.put(key, closed_at);
            }
        }
        true
    }
}

impl WatchGrant {
    /// Ends this grant alone. Returns false if it had ended already.
    pub(super) fn revoke(&mut self) -> bool {
        self.grants.unregister(self.key, self.id, None)
    }

    /// Ready once the grant has been revoked, and from then on.
    pub(crate) fn poll_revoked(&mut self, context: &mut Context<'_>) -> Poll<()> {
        // Revocation drops the sender; nothing is ever sent.
        if !self.is_revoked {
            let _ = ready!(Pin::new(&mut self.revoked).poll(context));
            self.is_revoked = true;
        }
        Poll::Ready(())
    }
}

impl Drop for WatchGrant {
    fn drop(&mut self) {
        self.grants.unregister(self.key, self.id, Some(Instant::now()));
    }
}
