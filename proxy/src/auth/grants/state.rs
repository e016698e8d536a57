//! Active watch grants and their reauthorization deadlines. The caller supplies time and locking.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::queue::Queue;
use super::{Asking, Named, Step};
use crate::auth::caller::Caller;
use crate::auth::decisions::{CallerKey, DecisionKey};
use crate::auth::identity::Identity;

/// The delays before each urgent review after an RBAC change. It is repeated because each apiserver's
/// authorizer may see the change slightly later than weir.
const AGAIN: [Duration; 3] = [Duration::ZERO, Duration::from_millis(500), Duration::from_secs(3)];
/// One request in this many is reserved for the periodic round.
const TURNS: u32 = 4;

/// The grants and their schedule.
#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) asked: HashMap<DecisionKey, Asked>,
    pub(super) callers: HashMap<CallerKey, Known>,
    /// Callers whose identity has not been requested yet.
    pub(super) nameless: BTreeSet<CallerKey>,
    round: Queue,
    /// The urgent queues: first for identified callers, then for unidentified ones.
    urgent: [Queue; 2],
    /// The time of the last RBAC change.
    pub(super) changed: Option<Instant>,
    turn: u32,
    pub(super) next: u64,
    pub(super) streams: usize,
}

/// A review and the watches that share it. About 300 bytes, plus 300 for the request body.
#[derive(Debug)]
pub(super) struct Asked {
    pub(super) key: CallerKey,
    pub(super) review: Bytes,
    pub(super) namespace: Box<str>,
    /// When upstream last allowed it.
    pub(super) answered: Instant,
    pub(super) due: Due,
    /// An RBAC change may have revoked it, and upstream has not allowed it since the change settled.
    pub(super) is_named_by_change: bool,
    /// One sender per watch. Dropping it revokes the grant.
    pub(super) streams: HashMap<u64, oneshot::Sender<()>>,
}

/// The schedule of a review.
#[derive(Clone, Copy, Debug)]
pub(super) enum Due {
    /// Due in the periodic round.
    Round(Instant),
    /// Due ahead of the round, with its index in `AGAIN`.
    Urgent(Instant, usize),
    /// In flight, with the index of the next urgent review if an RBAC change affects it.
    Asking(Option<usize>),
}

/// A caller with grants. About 200 bytes plus its credential.
#[derive(Debug)]
pub(super) struct Known {
    pub(super) caller: Caller,
    pub(super) identity: Option<Arc<Identity>>,
    pub(super) questions: HashSet<DecisionKey>,
}

// === impl Due ===

impl Due {
    /// Whether another re-check ahead of the round follows the one in flight.
    pub(super) fn has_urgent_repeat(self) -> bool {
        match self {
            Self::Asking(Some(times)) => times < AGAIN.len(),
            Self::Urgent(..) => true,
            Self::Asking(None) | Self::Round(_) => false,
        }
    }
}

// === impl State ===

impl State {
    pub(super) fn step(&mut self, now: Instant) -> Step {
        let [named, unnamed] = &mut self.urgent;
        let (urgent, round) = (named.first(now).or_else(|| unnamed.first(now)), self.round.first(now));
        let is_rounds = self.turn % TURNS == TURNS - 1;
        let first = if is_rounds { round.or(urgent) } else { urgent };
        let chosen = match first {
            None if self.nameless.is_empty() => round,
            chosen => chosen,
        };
        if chosen.is_some() || !self.nameless.is_empty() {
            self.turn = self.turn.wrapping_add(1);
        }
        if let Some((key, question)) = chosen {
            return self.give_out(key, question).map_or(Step::Idle, Step::Ask);
        }
        if let Some(key) = self.nameless.pop_first()
            && let Some(known) = self.callers.get(&key)
        {
            return Step::Name(key, known.caller.clone());
        }
        let next = self.urgent.iter().chain([&self.round]).filter_map(Queue::next_due).min();
        next.map_or(Step::Idle, Step::Wait)
    }

    fn give_out(&mut self, key: CallerKey, question: DecisionKey) -> Option<Asking> {
        self.queues().for_each(|queue| queue.took_turn(key));
        self.unschedule(question);
        let asked = self.asked.get_mut(&question)?;
        asked.due = Due::Asking(match asked.due {
            Due::Urgent(_, times) => Some(times + 1),
            Due::Round(_) | Due::Asking(_) => None,
        });
        let review = asked.review.clone();
        let known = self.callers.get(&key)?;
        let (caller, is_nameless) = (known.caller.clone(), known.identity.is_none());
        Some(Asking { question, key, caller, review, is_nameless })
    }

    /// Schedules the next review after one that did not revoke the grant.
    pub(super) fn schedule(&mut self, question: DecisionKey, round: Instant, now: Instant) {
        self.unschedule(question);
        let Some(asked) = self.asked.get_mut(&question) else { return };
        let times = match asked.due {
            Due::Asking(Some(times)) => AGAIN.get(times).map(|wait| (now + *wait, times)),
            Due::Urgent(at, times) => Some((at, times)),
            Due::Asking(None) | Due::Round(_) => None,
        };
        asked.due = times.map_or(Due::Round(round), |(at, times)| Due::Urgent(at, times));
        self.queue(question);
    }

    /// Inserts a review into the queue for its schedule.
    pub(super) fn queue(&mut self, question: DecisionKey) {
        let Some(Asked { key, due, .. }) = self.asked.get(&question) else { return };
        let is_named = self.callers.get(key).is_some_and(|known| known.identity.is_some());
        match *due {
            Due::Round(at) => self.round.insert(*key, (at, question)),
            Due::Urgent(at, _) => self.urgent[usize::from(!is_named)].insert(*key, (at, question)),
            Due::Asking(_) => {}
        }
    }

    fn unschedule(&mut self, question: DecisionKey) {
        let Some(Asked { key, due, .. }) = self.asked.get(&question) else { return };
        match *due {
            Due::Round(at) => self.round.remove(*key, (at, question)),
            // Check both queues, since the caller may have been identified meanwhile.
            Due::Urgent(at, _) => {
                for urgent in &mut self.urgent {
                    urgent.remove(*key, (at, question));
                }
            }
            Due::Asking(_) => {}
        }
    }

    /// The number of urgent reviews.
    pub(super) fn urgent(&self) -> usize {
        self.urgent.iter().map(Queue::len).sum()
    }

    fn queues(&mut self) -> impl Iterator<Item = &mut Queue> {
        self.urgent.iter_mut().chain([&mut self.round])
    }

    pub(super) fn hurry(&mut self, named: &Named, now: Instant) -> usize {
        self.changed = Some(now);
        let is_in = |question: &DecisionKey| {
            self.asked.get(question).is_some_and(|asked| named.reaches(&asked.namespace))
        };
        let mut questions = Vec::new();
        for known in self.callers.values() {
            if known.identity.as_ref().is_none_or(|identity| named.names(identity)) {
                questions.extend(known.questions.iter().copied().filter(is_in));
            }
        }
        for question in &questions {
            self.unschedule(*question);
            let Some(asked) = self.asked.get_mut(question) else { continue };
            asked.is_named_by_change = true;
            // A review in flight may have been decided before the change.
            asked.due = match asked.due {
                Due::Asking(_) => Due::Asking(Some(0)),
                Due::Round(_) | Due::Urgent(..) => Due::Urgent(now, 0),
            };
            self.queue(*question);
        }
        questions.len()
    }

    /// Revokes all of a caller's grants. Returns the number of watches ended.
    pub(super) fn forget(&mut self, key: CallerKey) -> usize {
        let questions = self.callers.get(&key).map(|known| known.questions.clone()).unwrap_or_default();
        let ended = questions.into_iter().filter_map(|question| self.remove(question));
        ended.map(|asked| asked.streams.len()).sum()
    }

    pub(super) fn remove(&mut self, question: DecisionKey) -> Option<Asked> {
        self.unschedule(question);
        let asked = self.asked.remove(&question)?;
        self.streams -= asked.streams.len();
        if let Some(known) = self.callers.get_mut(&asked.key) {
            known.questions.remove(&question);
            if known.questions.is_empty() {
                self.callers.remove(&asked.key);
                self.nameless.remove(&asked.key);
            }
        }
        Some(asked)
    }
}
