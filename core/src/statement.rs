//! Statements, the only form in which events travel: "these are all events for these slots in `(after, to]`".
//!
//! [`Progress::take`] alone handles duplicates, reordering, concurrent senders and stale streams. A receiver
//! that skipped it and simply advanced to `to` would silently lose the events before `after`.
//!
//! A receiver's position is the revision up to which it has every event. A receiver at position p accepts a
//! statement if `after <= p`, skips the events that it already has, and moves to `to`. Otherwise it
//! subscribes again from p. For example, a store at 100 that receives `(90, 110]` skips the events up to 100,
//! applies the later events, and moves to 110. Had the statement been for `(105, 110]`, the store could have
//! missed the events from 101 to 105.
//!
//! A statement names both ends for that reason. If a sender named only the revision that it has reached, a
//! duplicate message, a late subscription or a failover would lose or repeat events unnoticed.
//!
//! A revision has one event, or several deletions in the order of their keys: etcd expires up to 1,000 Events at
//! once. No position lies between those. So whatever cuts a sequence of events, for a message, a read or a
//! response, cuts it between two revisions, as [`whole_revisions`] does.

use crate::object::ObjectKey;
use crate::resource_version::ResourceVersion;

/// Identifies the upstream watch that a statement came from. It is a random number per connection to a
/// kube-apiserver instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SourceId(pub u64);

/// An entry of the change log.
pub trait Event {
    /// The entry's resourceVersion.
    fn rv(&self) -> ResourceVersion;

    /// The key of the object, if the entry is a deletion.
    fn deleted_key(&self) -> Option<&ObjectKey> {
        None
    }
}

/// The number of leading events that make up `count` of them and the rest of the last one's revision.
pub fn whole_revisions<'a, E: Event + 'a>(events: impl IntoIterator<Item = &'a E>, count: usize) -> usize {
    let mut last = None;
    let is_included =
        |(index, event): &(usize, &E)| last.replace(event.rv()) == Some(event.rv()) || *index < count;
    events.into_iter().enumerate().take_while(is_included).count()
}

fn is_ordered<E: Event>(earlier: &E, later: &E) -> bool {
    let keys = || earlier.deleted_key().zip(later.deleted_key());
    earlier.rv() < later.rv() || (earlier.rv() == later.rv() && keys().is_some_and(|(a, b)| a < b))
}

/// All events for a set of slots in `(after, to]`, in increasing order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Statement<E> {
    source: SourceId,
    after: ResourceVersion,
    to: ResourceVersion,
    events: Vec<E>,
}

/// An invalid statement: its interval is reversed, or its events are not in order within it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("statement ({after}, {to}] has an event at {at} out of order or out of its interval")]
pub struct MalformedStatement {
    after: ResourceVersion,
    to: ResourceVersion,
    at: ResourceVersion,
}

/// A statement starts after the receiver's position, so it was not applied. Resubscribe from `position`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the statement starts after {after}, but the receiver is at {position}")]
pub struct Gap {
    /// The receiver's position.
    pub position: ResourceVersion,
    /// The statement's exclusive start.
    pub after: ResourceVersion,
}

/// The resourceVersion up to which a receiver has all events. Only [`Progress::take`] advances it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Progress(ResourceVersion);

impl<E: Event> Statement<E> {
    /// Creates a statement, validating its interval and event order. Statements from the network go through
    /// this.
    pub fn new(
        source: SourceId,
        after: ResourceVersion,
        to: ResourceVersion,
        events: Vec<E>,
    ) -> Result<Self, MalformedStatement> {
        let mut last = None;
        for event in &events {
            let at = event.rv();
            if at <= after || at > to || last.is_some_and(|last| !is_ordered(last, event)) {
                return Err(MalformedStatement { after, to, at });
            }
            last = Some(event);
        }
        if after > to {
            return Err(MalformedStatement { after, to, at: to });
        }
        Ok(Self { source, after, to, events })
    }

    /// A statement that there were no events in `(after, to]`.
    pub fn nothing(source: SourceId, after: ResourceVersion, to: ResourceVersion) -> Self {
        Self { source, after, to: to.max(after), events: Vec::new() }
    }

    /// The upstream watch that the statement came from.
    pub fn source(&self) -> SourceId {
        self.source
    }

    /// The exclusive start.
    pub fn after(&self) -> ResourceVersion {
        self.after
    }

    /// The inclusive end.
    pub fn to(&self) -> ResourceVersion {
        self.to
    }

    /// The events, in increasing order.
    pub fn events(&self) -> &[E] {
        &self.events
    }

    /// Maps and filters the events, keeping the interval. Use it to drop events outside a receiver's slots.
    pub fn filter_map<F: Event>(&self, map: impl FnMut(&E) -> Option<F>) -> Statement<F> {
        Statement {
            source: self.source,
            after: self.after,
            to: self.to,
            events: self.events.iter().filter_map(map).collect(),
        }
    }
}

impl Progress {
    /// A receiver that has everything up to `at`, from a list or from a copy of a replica.
    pub fn starting_at(at: ResourceVersion) -> Self {
        Self(at)
    }

    /// The current position.
    pub fn position(self) -> ResourceVersion {
        self.0
    }

    /// Applies a statement: returns its events after the current position and advances to at least `to`.
    /// Returns [`Gap`] and changes nothing if the statement starts after the position.
    pub fn take<E: Event>(
        &mut self,
        statement: Statement<E>,
    ) -> Result<impl Iterator<Item = E> + use<E>, Gap> {
        let position = self.0;
        if statement.after > position {
            return Err(Gap { position, after: statement.after });
        }
        self.0 = position.max(statement.to);
        Ok(statement.events.into_iter().skip_while(move |event| event.rv() <= position))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    impl Event for u64 {
        fn rv(&self) -> ResourceVersion {
            ResourceVersion::new(*self)
        }
    }

    fn rv(n: u64) -> ResourceVersion {
        ResourceVersion::new(n)
    }

    /// The correct statement about `log` for `(after, to]`.
    fn statement_of(log: &[u64], source: u64, after: u64, to: u64) -> Statement<u64> {
        let events = log.iter().copied().filter(|e| after < *e && *e <= to).collect();
        Statement::new(SourceId(source), rv(after), rv(to), events).unwrap()
    }

    proptest! {
        /// Correct statements yield a prefix of the log, in any order and from any number of sources.
        #[test]
        fn any_interleaving_yields_a_prefix_of_the_log(
            log in proptest::collection::btree_set(1u64..60, 0..30),
            start in 0u64..10,
            intervals in proptest::collection::vec((0u64..4, 0u64..60, 0u64..20), 0..60),
        ) {
            let log: Vec<u64> = log.into_iter().collect();
            let mut progress = Progress::starting_at(rv(start));
            let mut received = Vec::new();
            for (source, after, length) in intervals {
                let before = progress;
                match progress.take(statement_of(&log, source, after, after + length)) {
                    Ok(events) => received.extend(events),
                    Err(_) => prop_assert_eq!(before, progress),
                }
                prop_assert!(progress >= before);
            }
            let reached = progress.position().get();
            let expected: Vec<u64> = log.into_iter().filter(|e| start < *e && *e <= reached).collect();
            prop_assert_eq!(received, expected);
        }
    }

    #[test]
    fn f1_statement_after_a_gap_is_rejected() {
        let mut shard = Progress::starting_at(rv(0));
        assert!(
            shard.take(statement_of(&[1, 2], 1, 1, 2)).is_err(),
            "(1, 2] leaves a gap for a receiver at 0"
        );
        assert_eq!(shard.position(), rv(0));
    }

    #[test]
    fn malformed_statements_are_rejected() {
        for (after, to, events) in
            [(0, 5, vec![3, 3]), (0, 5, vec![4, 3]), (3, 5, vec![3]), (0, 5, vec![6]), (5, 4, vec![])]
        {
            assert!(Statement::new(SourceId(0), rv(after), rv(to), events).is_err());
        }
    }
}
