//! Brings possibly revoked grants forward in the periodic round, to [`RecheckLimits::min_interval`] after their last allow.
//!
//! [`RecheckLimits::min_interval`]: super::RecheckLimits::min_interval

use tokio::time::Instant;

use super::WatchGrants;
use super::state::Due;
use crate::auth::caller::Caller;
use crate::auth::decisions::CallerKey;
use crate::auth::identity::Identity;
use crate::auth::review::attributes::Attributes;

impl WatchGrants {
    /// The callers that wait for a review or an authentication in the round.
    pub(in crate::auth) fn callers_in_round(&self) -> Vec<(CallerKey, Caller)> {
        let state = self.state.lock();
        state.round.callers().filter_map(|key| Some((key, state.callers.get(&key)?.caller.clone()))).collect()
    }

    /// Brings forward those of a caller's reviews that `may_be_revoked` selects by user, attributes, namespace and the time
    /// of the last allow.
    pub(in crate::auth) fn hasten_reviews_if(
        &self,
        caller_key: CallerKey,
        now: Instant,
        may_be_revoked: impl Fn(Option<&Identity>, Option<&Attributes>, &str, Instant) -> bool,
    ) {
        let mut state = self.state.lock();
        let Some(grants) = state.callers.get(&caller_key) else { return };
        let hastened = grants.keys.iter().filter_map(|key| {
            let shared = state.reviews.get(key)?;
            let min_interval = shared.allowed_at + self.limits.min_interval;
            // A review that is due soon anyway stays, so one that has failed keeps its delay.
            let is_waiting = matches!(shared.due, Due::Round(at) if at > now + self.limits.min_interval);
            let read = &shared.attributes;
            (is_waiting
                && may_be_revoked(
                    grants.identity.as_deref(),
                    read.local(),
                    read.namespace(),
                    shared.allowed_at,
                ))
            .then_some((*key, min_interval))
        });
        for (key, at) in hastened.collect::<Vec<_>>() {
            state.schedule(key, at, now);
            self.wake_rechecks();
        }
    }

    /// Brings forward a caller's authentication if `may_be_revoked` says so of the time of the last one.
    pub(in crate::auth) fn hasten_authentication_if(
        &self,
        caller_key: CallerKey,
        may_be_revoked: impl FnOnce(Instant) -> bool,
    ) {
        let mut state = self.state.lock();
        let Some(grants) = state.callers.get(&caller_key) else { return };
        let is_waiting = grants.authentication_due.is_some() && grants.attempted_at.is_none();
        let last = grants.authentication.as_ref().map(|known| known.sent_at);
        if let Some(last) = last.filter(|last| is_waiting && may_be_revoked(*last))
            && state.schedule_authentication(caller_key, last + self.limits.min_interval)
        {
            self.wake_rechecks();
        }
    }
}
