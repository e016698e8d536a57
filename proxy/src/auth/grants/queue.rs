//! A fair queue of reviews by due time. Callers are served round-robin, and each caller's reviews oldest
//! first. Ordering by age alone would let a caller with many reviews starve the others.

use std::collections::{BTreeSet, HashMap};

use tokio::time::Instant;

use crate::auth::decisions::{CallerKey, DecisionKey};

/// The scheduled reviews, each at most once.
#[derive(Debug, Default)]
pub(super) struct Queue {
    lines: HashMap<CallerKey, Line>,
    /// Callers with nothing due yet, by their next due time.
    waiting: BTreeSet<(Instant, CallerKey)>,
    /// Callers with a review due: least recently served first, then longest waiting.
    ready: BTreeSet<(u64, Instant, CallerKey)>,
    turns: u64,
    questions: usize,
}

/// One caller's reviews.
#[derive(Debug)]
struct Line {
    due: BTreeSet<(Instant, DecisionKey)>,
    /// The sequence number of the caller's last turn. A new caller starts at the current one.
    turn: u64,
    place: Place,
}

/// The set that a caller is in, with the time in its key there.
#[derive(Clone, Copy, Debug)]
enum Place {
    Waiting(Instant),
    Ready(Instant),
}

// === impl Queue ===

impl Queue {
    /// Schedules a review.
    pub(super) fn insert(&mut self, key: CallerKey, (at, question): (Instant, DecisionKey)) {
        let mut line = self.lift(key).unwrap_or_else(|| Line {
            due: BTreeSet::new(),
            turn: self.turns,
            place: Place::Waiting(at),
        });
        self.questions += usize::from(line.due.insert((at, question)));
        self.put(key, line);
    }

    /// Removes a review, if it is scheduled.
    pub(super) fn remove(&mut self, key: CallerKey, (at, question): (Instant, DecisionKey)) {
        let Some(mut line) = self.lift(key) else { return };
        self.questions -= usize::from(line.due.remove(&(at, question)));
        self.put(key, line);
    }

    /// The next review that is due at `now`.
    pub(super) fn first(&mut self, now: Instant) -> Option<(CallerKey, DecisionKey)> {
        while let Some(&(at, key)) = self.waiting.first()
            && at <= now
        {
            self.place(key, Place::Ready(at));
        }
        while let Some(&(_, _, key)) = self.ready.first() {
            let (at, question) = self.lines.get(&key)?.due.first().copied()?;
            if at <= now {
                return Some((key, question));
            }
            self.place(key, Place::Waiting(at));
        }
        None
    }

    /// Records that a caller was served, which moves it to the back.
    pub(super) fn took_turn(&mut self, key: CallerKey) {
        let Some(mut line) = self.lift(key) else { return };
        self.turns += 1;
        line.turn = self.turns;
        if let Some(&(at, _)) = line.due.first() {
            line.place = Place::Waiting(at);
        }
        self.put(key, line);
    }

    /// The earliest due time of the callers that are not ready.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.waiting.first().map(|(at, _)| *at)
    }

    /// The number of scheduled reviews.
    pub(super) fn len(&self) -> usize {
        self.questions
    }

    fn place(&mut self, key: CallerKey, place: Place) {
        if let Some(line) = self.lift(key) {
            self.put(key, Line { place, ..line });
        }
    }

    /// Removes a caller and returns its reviews.
    fn lift(&mut self, key: CallerKey) -> Option<Line> {
        let line = self.lines.remove(&key)?;
        match line.place {
            Place::Waiting(at) => self.waiting.remove(&(at, key)),
            Place::Ready(at) => self.ready.remove(&(line.turn, at, key)),
        };
        Some(line)
    }

    /// Inserts a caller, unless it has no reviews.
    fn put(&mut self, key: CallerKey, mut line: Line) {
        let Some(&(first, _)) = line.due.first() else { return };
        match &mut line.place {
            Place::Waiting(at) => {
                *at = first;
                self.waiting.insert((first, key));
            }
            Place::Ready(at) => {
                self.ready.insert((line.turn, *at, key));
            }
        }
        self.lines.insert(key, line);
    }
}
