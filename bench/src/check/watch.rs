//! Watch verification: every matching change must arrive exactly once and in revision order, across
//! reconnects.

use std::collections::BTreeMap;

use weir_core::{ObjectKey, ResourceVersion};

use super::{ExpectedState, Freshness, Violation};
use crate::collection::Scope;
use crate::decode::{DecodedItem, DecodedList, Event, EventKind};

/// Where a watch begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WatchStart {
    /// With the changes after a revision.
    After(ResourceVersion),
    /// With initial events, ended by a bookmark.
    Initial,
}

/// Verification state of one watcher.
#[derive(Clone, Debug)]
pub(crate) struct WatchCheck {
    scope: Scope,
    from: ResourceVersion,
    last: ResourceVersion,
    phase: WatchPhase,
    /// The initial state, as a list.
    initial: Option<DecodedList>,
    seen: Vec<ResourceVersion>,
}

#[derive(Clone, Debug)]
enum WatchPhase {
    /// Receiving initial events, which need not be in revision order.
    Initial(BTreeMap<ObjectKey, ResourceVersion>),
    Live,
}

impl WatchCheck {
    /// Creates the state for a new watch.
    pub(crate) fn new(scope: Scope, begin: WatchStart) -> Self {
        let (from, phase) = match begin {
            WatchStart::After(from) => (from, WatchPhase::Live),
            WatchStart::Initial => (ResourceVersion::ZERO, WatchPhase::Initial(BTreeMap::new())),
        };
        Self { scope, from, last: from, phase, initial: None, seen: Vec::new() }
    }

    /// The revision to resume from.
    pub(crate) fn last(&self) -> ResourceVersion {
        self.last
    }

    /// Whether the initial events are over.
    pub(crate) fn is_live(&self) -> bool {
        matches!(self.phase, WatchPhase::Live)
    }

    /// Records a list as the initial state. The watch continues from its revision.
    pub(crate) fn record_list(&mut self, list: DecodedList) {
        self.from = list.rv;
        self.last = list.rv;
        self.phase = WatchPhase::Live;
        self.initial = Some(list);
    }

    /// Records an event and checks its order. ERROR events are left to the caller.
    pub(crate) fn record(&mut self, event: &Event) -> Result<(), Violation> {
        let rv = event.rv;
        let last = self.last;
        match (&event.kind, &event.key) {
            (EventKind::Bookmark { ends_initial }, _) => {
                if rv < last {
                    return Err(Violation::BookmarkBackwards { rv, last });
                }
                self.last = rv;
                if *ends_initial {
                    self.end_initial(rv);
                }
                Ok(())
            }
            (EventKind::Added | EventKind::Modified | EventKind::Deleted, Some(key)) => {
                self.record_object(key, rv)
            }
            (EventKind::Error(_), _) | (_, None) => Ok(()),
        }
    }

    fn end_initial(&mut self, rv: ResourceVersion) {
        let WatchPhase::Initial(objects) = std::mem::replace(&mut self.phase, WatchPhase::Live) else {
            return;
        };
        let items = objects.into_iter().map(|(key, rv)| DecodedItem { key, rv }).collect();
        self.from = rv;
        self.initial = Some(DecodedList { rv, next: String::new(), items });
    }

    fn record_object(&mut self, key: &ObjectKey, rv: ResourceVersion) -> Result<(), Violation> {
        if let WatchPhase::Initial(objects) = &mut self.phase {
            return match objects.insert(key.clone(), rv) {
                Some(_) => Err(Violation::Repeated { key: key.clone() }),
                None => Ok(()),
            };
        }
        if rv <= self.last {
            return Err(Violation::Backwards { key: key.clone(), rv, last: self.last });
        }
        self.last = rv;
        self.seen.push(rv);
        Ok(())
    }

    /// The initial state, once it is complete.
    pub(crate) fn initial(&self) -> Option<&DecodedList> {
        self.initial.as_ref()
    }

    /// Number of changes that are kept for [`Self::finish`].
    pub(crate) fn unverified(&self) -> usize {
        self.seen.len()
    }

    /// Returns everything so far as a check of its own, and goes on from `next`.
    pub(crate) fn split_off(&mut self, next: WatchStart) -> Self {
        std::mem::replace(self, Self::new(self.scope.clone(), next))
    }

    /// Verifies the received events against all writes up to the last revision. Call it once all writes are
    /// acknowledged.
    pub(crate) fn finish(&self, expected: &ExpectedState) -> Result<(), Violation> {
        if let Some(initial) = &self.initial {
            expected.check_list(initial, &self.scope, Freshness::Any)?;
        }
        for (rv, write) in expected.writes(self.from, self.last) {
            let is_expected = write.is_in(&self.scope);
            let was_seen = self.seen.binary_search(&rv).is_ok();
            if is_expected && !was_seen {
                return Err(Violation::Gap { from: self.from, to: self.last, key: write.key.clone(), rv });
            }
            if !is_expected && was_seen {
                return Err(Violation::OutOfScope { key: write.key.clone() });
            }
        }
        Ok(())
    }
}
