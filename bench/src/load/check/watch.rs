//! A watch sends every change of what was asked for once, in the order of revisions, across all the streams that a client
//! makes of it.

use std::collections::BTreeMap;

use weir_core::{ObjectKey, ResourceVersion};

use super::{Freshness, Truth, Wrong};
use crate::load::collection::Scope;
use crate::load::reading::{Event, EventKind, ItemRead, ListRead};

/// Where a watch begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchBegin {
    /// With the changes after a revision.
    After(ResourceVersion),
    /// With the collection, and a bookmark at its end.
    Initial,
}

/// What one watcher has received so far.
#[derive(Clone, Debug)]
pub struct WatchCheck {
    scope: Scope,
    from: ResourceVersion,
    last: ResourceVersion,
    stage: Stage,
    /// The initial events, as the list that they stand for.
    initial: Option<ListRead>,
    seen: Vec<ResourceVersion>,
}

#[derive(Clone, Debug)]
enum Stage {
    /// The collection is being sent, in any order of revisions.
    Initial(BTreeMap<ObjectKey, ResourceVersion>),
    Live,
}

// === impl WatchCheck ===

impl WatchCheck {
    /// Nothing received yet.
    pub fn new(scope: Scope, begin: WatchBegin) -> Self {
        let (from, stage) = match begin {
            WatchBegin::After(from) => (from, Stage::Live),
            WatchBegin::Initial => (ResourceVersion::ZERO, Stage::Initial(BTreeMap::new())),
        };
        Self { scope, from, last: from, stage, initial: None, seen: Vec::new() }
    }

    /// Where the watch goes on after its stream has ended.
    pub fn last(&self) -> ResourceVersion {
        self.last
    }

    /// Whether the initial events are over.
    pub fn is_live(&self) -> bool {
        matches!(self.stage, Stage::Live)
    }

    /// What was asked for.
    pub fn scope(&self) -> &Scope {
        &self.scope
    }

    /// The stream broke off: initial events are sent again from the first.
    pub fn begin_again(&mut self) {
        if let Stage::Initial(objects) = &mut self.stage {
            objects.clear();
        }
    }

    /// Takes a list in place of initial events: the watch goes on from its revision.
    pub fn take_list(&mut self, list: ListRead) {
        (self.from, self.last, self.stage) = (list.rv, list.rv, Stage::Live);
        self.initial = Some(list);
    }

    /// Takes an event. Errors of the stream are for the caller to judge.
    pub fn take(&mut self, event: &Event) -> Result<(), Wrong> {
        let (rv, last) = (event.rv, self.last);
        match (&event.kind, &event.key) {
            (EventKind::Bookmark { ends_initial }, _) => {
                if rv < last {
                    return Err(Wrong::BookmarkBackwards { rv, last });
                }
                self.last = rv;
                if *ends_initial {
                    self.end_initial(rv);
                }
                Ok(())
            }
            (EventKind::Added | EventKind::Modified | EventKind::Deleted, Some(key)) => self.object(key, rv),
            (EventKind::Error(_), _) | (_, None) => Ok(()),
        }
    }

    fn end_initial(&mut self, rv: ResourceVersion) {
        let Stage::Initial(objects) = std::mem::replace(&mut self.stage, Stage::Live) else { return };
        let items = objects.into_iter().map(|(key, rv)| ItemRead { key, rv }).collect();
        (self.from, self.initial) = (rv, Some(ListRead { rv, next: String::new(), items }));
    }

    fn object(&mut self, key: &ObjectKey, rv: ResourceVersion) -> Result<(), Wrong> {
        if let Stage::Initial(objects) = &mut self.stage {
            return match objects.insert(key.clone(), rv) {
                Some(_) => Err(Wrong::Repeated { key: key.clone() }),
                None => Ok(()),
            };
        }
        if rv <= self.last {
            return Err(Wrong::Backwards { key: key.clone(), rv, last: self.last });
        }
        self.last = rv;
        self.seen.push(rv);
        Ok(())
    }

    /// Judges what was received against everything that was written up to there, once all writes are known.
    pub fn finish(&self, truth: &Truth) -> Result<(), Wrong> {
        if let Some(initial) = &self.initial {
            truth.check_list(initial, &self.scope, Freshness::Any)?;
        }
        for (rv, write) in truth.writes(self.from, self.last) {
            let (is_wanted, was_seen) = (write.is_in(&self.scope), self.seen.binary_search(&rv).is_ok());
            if is_wanted && !was_seen {
                return Err(Wrong::Gap { from: self.from, to: self.last, key: write.key.clone(), rv });
            }
            if !is_wanted && was_seen {
                return Err(Wrong::OutOfScope { key: write.key.clone() });
            }
        }
        Ok(())
    }
}
