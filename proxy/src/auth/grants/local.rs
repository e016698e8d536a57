//! Takes watches that the local authorizer allows out of the periodic round, and puts them back.

use std::sync::Arc;

use tokio::time::Instant;

use super::WatchGrants;
use super::state::{Due, State};
use crate::auth::caller::Caller;
use crate::auth::decisions::{CallerKey, DecisionKey};
use crate::auth::grants::inputs_version::InputsVersion;
use crate::auth::identity::{Authentication, Identity};
use crate::auth::review::attributes::{Attributes, WatchAttributes};

/// How far weir can tell by itself that a caller's credential is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::auth) enum Credential {
    /// It is valid, and weir will see when that ends.
    Watched,
    /// Only upstream can tell, so it is authenticated once in each round.
    Unwatched,
    Invalid,
}

/// A grant that needs no review.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::auth) struct LocalGrant {
    pub(in crate::auth) key: DecisionKey,
    /// When both its credential and its permission were last confirmed.
    pub(in crate::auth) allowed_at: Instant,
}

/// The local authorizer's result for the reads of one user.
#[derive(Default)]
pub(in crate::auth) struct Evaluation {
    pub(in crate::auth) inputs: Option<InputsVersion>,
    pub(in crate::auth) allowed: Vec<bool>,
}

impl WatchGrants {
    /// Makes a grant eligible for local decisions.
    pub(in crate::auth) fn set_attributes(&self, key: DecisionKey, read: Attributes) {
        if let Some(shared) = self.state.lock().reviews.get_mut(&key) {
            shared.attributes = WatchAttributes::Local(read);
        }
    }

    /// Records upstream's response about a caller, unless a later one is known.
    pub(in crate::auth) fn set_authentication(
        &self,
        caller_key: CallerKey,
        authentication: Arc<Authentication>,
    ) {
        let mut state = self.state.lock();
        state.unidentified.remove(&caller_key);
        let Some(grants) = state.callers.get_mut(&caller_key) else { return };
        if grants.authentication.as_ref().is_none_or(|known| known.sent_at < authentication.sent_at) {
            grants.attempted_at = None;
            if grants.authentication.as_ref().is_none_or(|known| known.identity != authentication.identity) {
                grants.evaluated = None;
            }
            grants.identity = authentication.identity.clone().or(grants.identity.take());
            grants.authentication = Some(authentication);
            // The next evaluation counts from this one.
            if let Some(at) = grants.authentication_due.take() {
                state.round.remove(caller_key, at, caller_key.authentication_key());
            }
        }
    }

    /// The identified callers that `filter` accepts and that watch in `namespace`, if there is one. Only identified
    /// callers can have local grants.
    pub(in crate::auth) fn callers(
        &self,
        namespace: Option<&str>,
        filter: impl Fn(&Identity) -> bool,
    ) -> Vec<CallerKey> {
        let state = self.state.lock();
        let is_in_scope = |key: &DecisionKey| {
            let read = || state.reviews.get(key)?.attributes.local();
            namespace.is_none_or(|namespace| read().is_some_and(|read| read.namespace() == namespace))
        };
        let callers = state.callers.iter().filter(|(_, grants)| {
            grants.identity.as_deref().is_some_and(&filter) && grants.keys.iter().any(is_in_scope)
        });
        callers.map(|(caller_key, _)| *caller_key).collect()
    }

    /// Evaluates a caller's grants, or `only` one. Returns those that are now local; any other that was local
    /// is due for a review. `allows` runs under the lock, so no outdated result can overwrite a later one.
    pub(in crate::auth) fn reevaluate(
        &self,
        caller_key: CallerKey,
        only: Option<DecisionKey>,
        now: Instant,
        allows: impl FnOnce(&Identity, &[&Attributes]) -> Evaluation,
        credential: impl FnOnce(&Caller, &Authentication) -> Credential,
    ) -> Vec<LocalGrant> {
        let mut state = self.state.lock();
        let Some(grants) = state.callers.get(&caller_key) else { return Vec::new() };
        let Some(authentication) = grants.authentication.clone() else { return Vec::new() };
        let mut keys = only.map_or_else(|| grants.keys.iter().copied().collect(), |key| vec![key]);
        let mut reads = Vec::with_capacity(keys.len());
        // A grant without attributes has never been local.
        keys.retain(|key| {
            let read = state.reviews.get(key).and_then(|shared| shared.attributes.local());
            reads.extend(read);
            read.is_some()
        });
        let eligible = keys.len();
        let evaluation = authentication.identity.as_deref().map_or_default(|user| allows(user, &reads));
        let mut results = evaluation.allowed.into_iter();
        let mut others: Vec<_> = keys.extract_if(.., |_| results.next() != Some(true)).collect();
        let mut allowed = keys;
        let mut confirmed_at = now;
        let mut is_rescheduled = false;
        match (!allowed.is_empty()).then(|| credential(&grants.caller, &authentication)) {
            None | Some(Credential::Watched) => {}
            Some(Credential::Invalid) => others.append(&mut allowed),
            Some(Credential::Unwatched) => {
                confirmed_at = authentication.sent_at;
                let retry_at = grants.attempted_at.map(|at| at.max(confirmed_at) + self.limits.min_interval);
                let due_at = retry_at.unwrap_or(confirmed_at + self.limits.interval);
                is_rescheduled = state.schedule_authentication(caller_key, due_at);
            }
        }
        for key in others {
            is_rescheduled |= state.return_to_round(key, now);
        }
        if is_rescheduled {
            self.wake_rechecks();
        }
        let local: Vec<_> =
            allowed.into_iter().filter_map(|key| state.make_local(key, confirmed_at)).collect();
        if let Some(grants) = state.callers.get_mut(&caller_key) {
            let are_others_current =
                only.is_none() || grants.keys.len() == 1 || grants.evaluated == evaluation.inputs;
            let is_all_local = are_others_current && eligible > 0 && local.len() == eligible;
            grants.evaluated = evaluation.inputs.filter(|_| is_all_local);
        }
        local
    }

    /// Confirms a caller's local grants if `inputs` equal those of their last evaluation, or returns false.
    pub(in crate::auth) fn confirm_unchanged(
        &self,
        caller_key: CallerKey,
        now: Instant,
        inputs: impl FnOnce(&Caller, &Authentication) -> Option<InputsVersion>,
    ) -> bool {
        let mut state = self.state.lock();
        let Some(grants) = state.callers.get_mut(&caller_key) else { return false };
        let last = grants.evaluated.zip(grants.authentication.as_deref());
        let is_unchanged = last.is_some_and(|(last, known)| inputs(&grants.caller, known) == Some(last));
        if is_unchanged {
            grants.confirmed_at = Some(now);
        }
        is_unchanged
    }

    pub(in crate::auth) fn is_identified(&self, caller_key: CallerKey) -> bool {
        self.state.lock().callers.get(&caller_key).is_some_and(|grants| grants.identity.is_some())
    }

    /// All callers that have a grant.
    pub(in crate::auth) fn all_callers(&self) -> Vec<(CallerKey, Caller)> {
        self.state.lock().callers.iter().map(|(key, grants)| (*key, grants.caller.clone())).collect()
    }

    /// Revokes those of a caller's grants that `has_ended` selects by user, attributes, namespace and the time of
    /// the last allow. Returns the number of watches ended.
    pub(in crate::auth) fn revoke_if(
        &self,
        caller_key: CallerKey,
        has_ended: impl Fn(Option<&Identity>, Option<&Attributes>, &str, Instant) -> bool,
    ) -> usize {
        let mut state = self.state.lock();
        let Some(grants) = state.callers.get(&caller_key) else { return 0 };
        let ended = grants.keys.iter().copied().filter(|key| {
            state.reviews.get(key).is_some_and(|shared| {
                has_ended(
                    grants.identity.as_deref(),
                    shared.attributes.local(),
                    shared.attributes.namespace(),
                    state.allowed_at(shared),
                )
            })
        });
        let ended: Vec<_> = ended.collect();
        ended.into_iter().filter_map(|key| state.remove(key)).map(|shared| shared.watches.len()).sum()
    }

    /// The number of requests in one periodic round.
    pub(in crate::auth) fn round_requests(&self) -> usize {
        let state = self.state.lock();
        let reviews = state.reviews.values().filter(|shared| !matches!(shared.due, Due::Local));
        reviews.count() + state.callers.values().filter(|grants| grants.authentication_due.is_some()).count()
    }
}

impl State {
    /// A review in flight is left to complete.
    fn make_local(&mut self, key: DecisionKey, confirmed_at: Instant) -> Option<LocalGrant> {
        self.unschedule(key);
        let shared = self.reviews.get_mut(&key).filter(|shared| !matches!(shared.due, Due::InFlight(_)))?;
        shared.due = Due::Local;
        shared.is_affected_by_change = false;
        shared.denied_since = None;
        shared.allowed_at = shared.allowed_at.max(confirmed_at);
        Some(LocalGrant { key, allowed_at: shared.allowed_at })
    }

    /// Returns whether the grant was local.
    pub(super) fn return_to_round(&mut self, key: DecisionKey, now: Instant) -> bool {
        let local = self.reviews.get(&key).filter(|shared| matches!(shared.due, Due::Local));
        let allowed_at = local.map(|shared| self.allowed_at(shared));
        let Some((shared, allowed_at)) = self.reviews.get_mut(&key).zip(allowed_at) else { return false };
        shared.allowed_at = allowed_at;
        shared.due = Due::Round(now);
        if let Some(grants) = self.callers.get_mut(&shared.caller_key) {
            grants.evaluated = None;
        }
        self.queue(key);
        true
    }
}
