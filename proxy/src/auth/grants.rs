//! Watch grants: the access review behind each open watch, its caller, and when to repeat it. The caller
//! supplies the time, and [`recheck`](super::recheck) sends the reviews.
//!
//! Watches with the same caller and attributes share one review per round. Reviews affected by an RBAC change
//! go first, then identity lookups for new callers, so that changes can be matched to them. Every fourth
//! request is reserved for the periodic round. Within each queue, callers are served round-robin.

mod named;
mod queue;
mod state;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use self::state::{Asked, Due, Known, State};
use super::caller::Caller;
use super::decisions::{CallerKey, DecisionKey, ReviewOutcome};
use super::identity::Identity;
pub(super) use named::{Named, Subject};

/// The time for upstream's authorizer to see an RBAC change. Earlier decisions may be outdated.
const SETTLED: Duration = Duration::from_secs(3);

/// The timing of reauthorization.
#[derive(Clone, Copy, Debug)]
pub struct RecheckLimits {
    /// The minimum interval between periodic reviews of a grant.
    pub soonest: Duration,
    /// How long a watch continues while its reviews fail.
    pub unanswered: Duration,
}

/// All watch grants.
#[derive(Debug)]
pub(super) struct Standings {
    state: Mutex<State>,
    /// Notified when a review becomes due earlier than scheduled.
    sooner: Notify,
    limits: RecheckLimits,
}

/// An access review to repeat.
#[derive(Debug)]
pub(super) struct Asking {
    pub(super) question: DecisionKey,
    pub(super) key: CallerKey,
    pub(super) caller: Caller,
    /// The review's request body.
    pub(super) review: Bytes,
    /// Whether the caller's identity is still unknown.
    pub(super) is_nameless: bool,
}

/// The next action for the reauthorization task.
#[derive(Debug)]
pub(super) enum Step {
    /// Send this review. It is not handed out again until its result is reported.
    Ask(Asking),
    /// Look up this caller's identity.
    Name(CallerKey, Caller),
    /// Nothing is due until this time.
    Wait(Instant),
    /// Nothing is scheduled.
    Idle,
}

/// The numbers of watches, distinct reviews and callers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) streams: usize,
    pub(super) questions: usize,
    pub(super) callers: usize,
    /// Reviews that an RBAC change has made urgent.
    pub(super) urgent: usize,
}

/// The reason why grants were revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Lost {
    /// Upstream denied access.
    Denied,
    /// Reviews failed for too long.
    Unanswered,
}

/// The grant of one watch. Signals revocation, and is unregistered on drop.
#[derive(Debug)]
pub struct WatchGrant {
    standings: Arc<Standings>,
    question: DecisionKey,
    number: u64,
    lost: oneshot::Receiver<()>,
    is_lost: bool,
}

// === impl RecheckLimits ===

impl Default for RecheckLimits {
    fn default() -> Self {
        Self { soonest: Duration::from_secs(5), unanswered: Duration::from_secs(3_600) }
    }
}

// === impl Standings ===

impl Standings {
    /// Creates an empty set.
    pub(super) fn new(limits: RecheckLimits) -> Self {
        Self { state: Mutex::default(), sooner: Notify::new(), limits }
    }

    /// Registers a grant for a review that upstream allowed at `answered`.
    pub(super) fn add(
        self: &Arc<Self>,
        (question, answered): (DecisionKey, Instant),
        (key, caller): (CallerKey, &Caller),
        (review, namespace): (impl FnOnce() -> Bytes, &str),
    ) -> WatchGrant {
        let (sender, lost) = oneshot::channel();
        let mut state = self.state.lock();
        let number = state.next;
        state.next += 1;
        state.streams += 1;
        if let Some(asked) = state.asked.get_mut(&question) {
            asked.streams.insert(number, sender);
            asked.answered = asked.answered.max(answered);
        } else {
            let due = answered + self.limits.soonest;
            let streams = HashMap::from([(number, sender)]);
            let (review, namespace) = (review(), namespace.into());
            // The allow may predate an RBAC change that has already been processed.
            let due = match state.changed {
                Some(changed) if answered < changed + SETTLED => Due::Urgent(answered, 0),
                _ => Due::Round(due),
            };
            let is_named_by_change = due.has_urgent_repeat();
            let asked = Asked { key, review, namespace, answered, due, is_named_by_change, streams };
            state.asked.insert(question, asked);
            state.queue(question);
            let State { callers, nameless, .. } = &mut *state;
            let first = || {
                nameless.insert(key);
                Known { caller: caller.kept(), identity: None, questions: HashSet::new() }
            };
            callers.entry(key).or_insert_with(first).questions.insert(question);
            drop(state);
            self.sooner.notify_one();
        }
        WatchGrant { standings: self.clone(), question, number, lost, is_lost: false }
    }

    /// Whether the caller has a grant.
    pub(super) fn has(&self, caller: CallerKey) -> bool {
        self.state.lock().callers.contains_key(&caller)
    }

    /// Whether an RBAC change may have revoked this access, and upstream has not confirmed it since.
    pub(super) fn is_named_by_change(&self, question: DecisionKey) -> bool {
        self.state.lock().asked.get(&question).is_some_and(|asked| asked.is_named_by_change)
    }

    /// Waits until a review may be due earlier than the last step reported.
    pub(super) async fn sooner(&self) {
        self.sooner.notified().await;
    }

    /// The next action at `now`.
    pub(super) fn step(&self, now: Instant) -> Step {
        self.state.lock().step(now)
    }

    /// Applies a review's outcome. Returns the number of watches ended, and the reason.
    pub(super) fn answered(
        &self,
        question: DecisionKey,
        reviewed: ReviewOutcome,
        now: Instant,
    ) -> (usize, Lost) {
        let mut state = self.state.lock();
        let Some(asked) = state.asked.get_mut(&question) else { return (0, Lost::Denied) };
        let lost = match reviewed {
            ReviewOutcome::Allowed => {
                asked.answered = now;
                asked.is_named_by_change &= asked.due.has_urgent_repeat();
                None
            }
            ReviewOutcome::Denied | ReviewOutcome::DeniedNow => Some(Lost::Denied),
            ReviewOutcome::Undecided | ReviewOutcome::Unreachable => {
                (now.duration_since(asked.answered) >= self.limits.unanswered).then_some(Lost::Unanswered)
            }
        };
        let Some(lost) = lost else {
            state.schedule(question, now + self.limits.soonest, now);
            return (0, Lost::Denied);
        };
        let ended = state.remove(question);
        drop(state);
        (ended.map_or(0, |ended| ended.streams.len()), lost)
    }

    /// Revokes all grants of a caller that got a 401. Returns the number of watches ended.
    pub(super) fn unknown(&self, key: CallerKey) -> usize {
        self.state.lock().forget(key)
    }

    /// Records a caller's identity.
    pub(super) fn identified(&self, key: CallerKey, identity: Arc<Identity>) {
        if let Some(known) = self.state.lock().callers.get_mut(&key) {
            known.identity = Some(identity);
        }
    }

    /// Marks as urgent the reviews of callers that an RBAC change affects, or whose identity is unknown.
    /// Returns their number.
    pub(super) fn changed(&self, named: &Named, now: Instant) -> usize {
        let count = self.state.lock().hurry(named, now);
        self.sooner.notify_one();
        count
    }

    /// Revokes grants that have gone unconfirmed for too long, even if no review was attempted. Returns the
    /// number of watches ended.
    pub(super) fn expire(&self, now: Instant) -> usize {
        let mut state = self.state.lock();
        let is_over = |asked: &Asked| now.saturating_duration_since(asked.answered) >= self.limits.unanswered;
        let over = state.asked.iter().filter(|(_, asked)| is_over(asked)).map(|(question, _)| *question);
        let over: Vec<_> = over.collect();
        let ended: Vec<_> = over.into_iter().filter_map(|question| state.remove(question)).collect();
        drop(state);
        ended.iter().map(|asked| asked.streams.len()).sum()
    }

    /// The current counts.
    pub(super) fn counts(&self) -> Counts {
        let state = self.state.lock();
        Counts {
            streams: state.streams,
            questions: state.asked.len(),
            callers: state.callers.len(),
            urgent: state.urgent(),
        }
    }

    /// The age of the least recently confirmed grant.
    pub(super) fn oldest(&self, now: Instant) -> Duration {
        let state = self.state.lock();
        let ages = state.asked.values().map(|asked| now.saturating_duration_since(asked.answered));
        ages.max().unwrap_or_default()
    }

    /// The limits.
    pub(super) fn limits(&self) -> RecheckLimits {
        self.limits
    }

    /// Returns whether the grant was still registered.
    fn leave(&self, question: DecisionKey, number: u64) -> bool {
        let mut state = self.state.lock();
        let Some(asked) = state.asked.get_mut(&question) else { return false };
        if asked.streams.remove(&number).is_none() {
            return false;
        }
        let is_last = asked.streams.is_empty();
        state.streams -= 1;
        if is_last {
            state.remove(question);
        }
        true
    }
}

// === impl WatchGrant ===

impl WatchGrant {
    /// Ends this grant alone. Returns false if it had ended already.
    pub(super) fn revoke(&mut self) -> bool {
        self.standings.leave(self.question, self.number)
    }

    /// Ready once the grant has been revoked, and from then on.
    pub fn poll_revoked(&mut self, context: &mut Context<'_>) -> Poll<()> {
        // Revocation drops the sender; nothing is ever sent.
        if !self.is_lost {
            let _ = ready!(Pin::new(&mut self.lost).poll(context));
            self.is_lost = true;
        }
        Poll::Ready(())
    }
}

impl Drop for WatchGrant {
    fn drop(&mut self) {
        self.standings.leave(self.question, self.number);
    }
}
