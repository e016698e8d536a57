//! Active watch grants and their reauthorization deadlines. The caller supplies time and locking.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use fnv::{FnvHashMap, FnvHashSet};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::queue::FairQueue;
use super::watched::ClosedWatches;
use super::{DueReview, RbacChange, Step};
use crate::auth::caller::Caller;
use crate::auth::decisions::{CallerKey, DecisionKey};
use crate::auth::grants::inputs_version::InputsVersion;
use crate::auth::identity::{Authentication, Identity};
use crate::auth::review::attributes::WatchAttributes;

/// The delays before each urgent review after an RBAC change. It is repeated because each apiserver's
/// authorizer may see the change slightly later than weir.
const URGENT_DELAYS: [Duration; 3] = [Duration::ZERO, Duration::from_millis(500), Duration::from_secs(3)];
/// One request in this many is reserved for the periodic round.
const ROUND_EVERY: u32 = 4;

/// The grants and their schedule.
#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) reviews: FnvHashMap<DecisionKey, SharedReview>,
    pub(super) callers: FnvHashMap<CallerKey, CallerGrants>,
    /// Callers whose identity has not been requested yet.
    pub(super) unidentified: BTreeSet<CallerKey>,
    pub(super) round: FairQueue,
    /// The urgent queues: first for identified callers, then for unidentified ones.
    urgent: [FairQueue; 2],
    /// The time of the last RBAC change.
    pub(super) changed_at: Option<Instant>,
    pub(super) closed: ClosedWatches,
    steps: u32,
    pub(super) next_id: u64,
    pub(super) watches: usize,
}

/// A review and the watches that share it. About 300 bytes, plus the text of its attributes.
#[derive(Debug)]
pub(super) struct SharedReview {
    pub(super) caller_key: CallerKey,
    pub(super) attributes: WatchAttributes,
    /// When it was last reviewed or evaluated with an allow; see [`State::allowed_at`].
    pub(super) allowed_at: Instant,
    pub(super) due: Due,
    /// An RBAC change may have revoked it, and upstream has not allowed it since the change settled.
    pub(super) is_affected_by_change: bool,
    /// When upstream first denied it, unless it has been allowed since.
    pub(super) denied_since: Option<Instant>,
    /// False from when a watch opens in the grace, until the read is allowed again.
    pub(super) counts_as_allow: bool,
    /// One sender per watch. Dropping it revokes the grant.
    pub(super) watches: FnvHashMap<u64, oneshot::Sender<()>>,
}

/// The schedule of a review.
#[derive(Clone, Copy, Debug)]
pub(super) enum Due {
    /// Due in the periodic round.
    Round(Instant),
    /// Due ahead of the round, with its index in `URGENT_DELAYS`.
    Urgent(Instant, usize),
    /// In flight, with the index of the next urgent review if an RBAC change affects it.
    InFlight(Option<usize>),
    /// Not due while the local authorizer allows it.
    Local,
}

/// A caller with grants. About 250 bytes plus its credential.
#[derive(Debug)]
pub(super) struct CallerGrants {
    pub(super) caller: Caller,
    pub(super) identity: Option<Arc<Identity>>,
    /// Upstream's last response about the caller, by which its grants are decided locally.
    pub(super) authentication: Option<Arc<Authentication>>,
    /// The time of its authentication in the periodic round, if one is queued.
    pub(super) authentication_due: Option<Instant>,
    /// When such an authentication was started, until one succeeds.
    pub(super) attempted_at: Option<Instant>,
    /// The inputs of the last evaluation, if that left all its eligible grants local.
    pub(super) evaluated: Option<InputsVersion>,
    /// When its local grants were last confirmed without an evaluation.
    pub(super) confirmed_at: Option<Instant>,
    pub(super) keys: FnvHashSet<DecisionKey>,
}

impl SharedReview {
    /// Whether its open watches show that the caller is allowed.
    pub(super) fn is_allow(&self) -> bool {
        self.counts_as_allow && self.denied_since.is_none()
    }
}

impl CallerGrants {
    pub(super) fn new(caller: Caller) -> Self {
        Self {
            caller,
            identity: None,
            authentication: None,
            authentication_due: None,
            attempted_at: None,
            evaluated: None,
            confirmed_at: None,
            keys: FnvHashSet::default(),
        }
    }
}

impl Due {
    /// Whether another re-check ahead of the round follows the one in flight.
    pub(super) fn has_urgent_repeat(self) -> bool {
        match self {
            Self::InFlight(Some(attempt)) => attempt < URGENT_DELAYS.len(),
            Self::Urgent(..) => true,
            Self::InFlight(None) | Self::Round(_) | Self::Local => false,
        }
    }
}

impl State {
    /// When a grant was last known to be allowed.
    pub(super) fn allowed_at(&self, shared: &SharedReview) -> Instant {
        let local = self.callers.get(&shared.caller_key).filter(|_| matches!(shared.due, Due::Local));
        local.and_then(|grants| grants.confirmed_at).map_or(shared.allowed_at, |at| at.max(shared.allowed_at))
    }

    pub(super) fn step(&mut self, now: Instant) -> Step {
        let [identified, unidentified] = &mut self.urgent;
        let urgent = identified.first(now).or_else(|| unidentified.first(now));
        let round = self.round.first(now);
        let is_round_step = self.steps % ROUND_EVERY == ROUND_EVERY - 1;
        let first = if is_round_step { round.or(urgent) } else { urgent };
        let chosen = match first {
            None if self.unidentified.is_empty() => round,
            chosen => chosen,
        };
        if chosen.is_some() || !self.unidentified.is_empty() {
            self.steps = self.steps.wrapping_add(1);
        }
        if let Some((caller_key, key)) = chosen {
            if key == caller_key.authentication_key() {
                return self.start_authentication(caller_key, now).unwrap_or(Step::Idle);
            }
            return self.start_review(caller_key, key).map_or(Step::Idle, Step::Review);
        }
        if let Some(caller_key) = self.unidentified.pop_first()
            && let Some(grants) = self.callers.get(&caller_key)
        {
            return Step::Identify(caller_key, grants.caller.clone());
        }
        let next_due = self.urgent.iter().chain([&self.round]).filter_map(FairQueue::next_due).min();
        next_due.map_or(Step::Idle, Step::Wait)
    }

    /// Queues a caller's authentication in the round. Returns false if it is queued already, for no later time.
    pub(super) fn schedule_authentication(&mut self, caller_key: CallerKey, at: Instant) -> bool {
        let Some(grants) = self.callers.get_mut(&caller_key) else { return false };
        if grants.authentication_due.is_some_and(|due| due <= at) {
            return false;
        }
        if let Some(later) = grants.authentication_due.replace(at) {
            self.round.remove(caller_key, later, caller_key.authentication_key());
        }
        self.round.insert(caller_key, at, caller_key.authentication_key());
        true
    }

    fn start_authentication(&mut self, caller_key: CallerKey, now: Instant) -> Option<Step> {
        self.queues().for_each(|queue| queue.mark_served(caller_key));
        let grants = self.callers.get_mut(&caller_key)?;
        self.round.remove(caller_key, grants.authentication_due.take()?, caller_key.authentication_key());
        grants.attempted_at = Some(now);
        Some(Step::Authenticate(caller_key, grants.caller.clone()))
    }

    fn start_review(&mut self, caller_key: CallerKey, key: DecisionKey) -> Option<DueReview> {
        self.queues().for_each(|queue| queue.mark_served(caller_key));
        self.unschedule(key);
        let shared = self.reviews.get_mut(&key)?;
        shared.due = Due::InFlight(match shared.due {
            Due::Urgent(_, attempt) => Some(attempt + 1),
            Due::Round(_) | Due::InFlight(_) | Due::Local => None,
        });
        let grants = self.callers.get(&caller_key)?;
        let caller = grants.caller.clone();
        let review = caller.review_of(shared.attributes.get());
        let needs_identity = grants.identity.is_none();
        Some(DueReview { key, caller_key, caller, review, needs_identity })
    }

    /// Schedules the next review after one that did not revoke the grant.
    pub(super) fn schedule(&mut self, key: DecisionKey, round: Instant, now: Instant) {
        self.unschedule(key);
        let Some(shared) = self.reviews.get_mut(&key) else { return };
        let urgent = match shared.due {
            Due::InFlight(Some(attempt)) => URGENT_DELAYS.get(attempt).map(|delay| (now + *delay, attempt)),
            Due::Urgent(at, attempt) => Some((at, attempt)),
            Due::InFlight(None) | Due::Round(_) | Due::Local => None,
        };
        shared.due = urgent.map_or(Due::Round(round), |(at, attempt)| Due::Urgent(at, attempt));
        self.queue(key);
    }

    /// Schedules the review that shows whether a denial lasts: soon after the first one, and again at `settled_at`.
    pub(super) fn schedule_after_denial(
        &mut self,
        key: DecisionKey,
        is_first: bool,
        settled_at: Instant,
        now: Instant,
    ) {
        self.unschedule(key);
        let Some(shared) = self.reviews.get_mut(&key) else { return };
        let at = if is_first { now + URGENT_DELAYS[1] } else { settled_at };
        // After an allow, the last urgent review still follows, since another instance may lag.
        shared.due = Due::Urgent(at, URGENT_DELAYS.len() - 2);
        self.queue(key);
    }

    /// Inserts a review into the queue for its schedule.
    pub(super) fn queue(&mut self, key: DecisionKey) {
        let Some(SharedReview { caller_key, due, .. }) = self.reviews.get(&key) else { return };
        let is_identified = self.callers.get(caller_key).is_some_and(|grants| grants.identity.is_some());
        match *due {
            Due::Round(at) => self.round.insert(*caller_key, at, key),
            Due::Urgent(at, _) => self.urgent[usize::from(!is_identified)].insert(*caller_key, at, key),
            Due::InFlight(_) | Due::Local => {}
        }
    }

    pub(super) fn unschedule(&mut self, key: DecisionKey) {
        let Some(SharedReview { caller_key, due, .. }) = self.reviews.get(&key) else { return };
        match *due {
            Due::Round(at) => self.round.remove(*caller_key, at, key),
            // Check both queues, since the caller may have been identified meanwhile.
            Due::Urgent(at, _) => {
                for urgent in &mut self.urgent {
                    urgent.remove(*caller_key, at, key);
                }
            }
            Due::InFlight(_) | Due::Local => {}
        }
    }

    /// The number of urgent reviews.
    pub(super) fn urgent(&self) -> usize {
        self.urgent.iter().map(FairQueue::len).sum()
    }

    fn queues(&mut self) -> impl Iterator<Item = &mut FairQueue> {
        self.urgent.iter_mut().chain([&mut self.round])
    }

    pub(super) fn prioritize(&mut self, change: &RbacChange, now: Instant) -> usize {
        self.changed_at = Some(now);
        // Local grants have been evaluated again since the change.
        let is_in_scope = |key: &DecisionKey| {
            self.reviews.get(key).is_some_and(|shared| {
                !matches!(shared.due, Due::Local) && change.covers(shared.attributes.namespace())
            })
        };
        let mut keys = Vec::new();
        for grants in self.callers.values() {
            if grants.identity.as_ref().is_none_or(|identity| change.affects(identity)) {
                keys.extend(grants.keys.iter().copied().filter(is_in_scope));
            }
        }
        for key in &keys {
            self.unschedule(*key);
            let Some(shared) = self.reviews.get_mut(key) else { continue };
            shared.is_affected_by_change = true;
            // A review in flight may have been decided before the change.
            shared.due = match shared.due {
                Due::InFlight(_) => Due::InFlight(Some(0)),
                Due::Round(_) | Due::Urgent(..) | Due::Local => Due::Urgent(now, 0),
            };
            self.queue(*key);
        }
        keys.len()
    }

    /// Revokes all of a caller's grants. Returns the number of watches ended.
    pub(super) fn remove_caller(&mut self, caller_key: CallerKey) -> usize {
        let keys = self.callers.get(&caller_key).map_or_default(|grants| grants.keys.clone());
        let ended = keys.into_iter().filter_map(|key| self.remove(key));
        ended.map(|shared| shared.watches.len()).sum()
    }

    pub(super) fn remove(&mut self, key: DecisionKey) -> Option<SharedReview> {
        self.unschedule(key);
        let shared = self.reviews.remove(&key)?;
        self.watches -= shared.watches.len();
        if let Some(grants) = self.callers.get_mut(&shared.caller_key) {
            grants.keys.remove(&key);
            if grants.keys.is_empty() {
                if let Some(at) = grants.authentication_due {
                    self.round.remove(shared.caller_key, at, shared.caller_key.authentication_key());
                }
                self.callers.remove(&shared.caller_key);
                self.unidentified.remove(&shared.caller_key);
            }
        }
        Some(shared)
    }
}
