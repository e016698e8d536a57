//! Watch verification: every matching change must arrive exactly once and in revision order, across
//! reconnects.

use std::collections::BTreeMap;

use weir_core::{ObjectKey, ResourceVersion};

use super::{Freshness, Truth, Wrong};
use crate::load::collection::Scope;
use crate::load::decode::{Event, EventKind, ItemRead, ListRead};

/// Where a watch begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchBegin {
    /// With the changes after a revision.
    After(ResourceVersion),
    /// With initial events, ended by a bookmark.
    Initial,
}

/// Verification state of one watcher.
#[derive(Clone, Debug)]
pub struct WatchCheck {
    scope: Scope,
    from: ResourceVersion,
    last: ResourceVersion,
    stage: Stage,
    /// The initial state, as a list.
    initial: Option<ListRead>,
    seen: Vec<ResourceVersion>,
}

#[derive(Clone, Debug)]
enum Stage {
    /// Receiving initial events, which need not be in revision order.
    Initial(BTreeMap<ObjectKey, ResourceVersion>),
    Live,
}

// === impl WatchCheck ===

impl WatchCheck {
    /// Creates the state for a new watch.
    pub fn new(scope: Scope, begin: WatchBegin) -> Self {
        let (from, stage) = match begin {
            WatchBegin::After(from) => (from, Stage::Live),
            WatchBegin::Initial => (ResourceVersion::ZERO, Stage::Initial(BTreeMap::new())),
        };
        Self { scope, from, last: from, stage, initial: None, seen: Vec::new() }
    }

    /// The revision to resume from.
    pub fn last(&self) -> ResourceVersion {
        self.last
    }

    /// Whether the initial events are over.
    pub fn is_live(&self) -> bool {
        matches!(self.stage, Stage::Live)
    }

    /// The watch's scope.
    pub fn scope(&self) -> &Scope {
        &self.scope
    }

    /// Discards incomplete initial events after the stream broke; the server will resend them.
    pub fn begin_again(&mut self) {
        if let Stage::Initial(objects) = &mut self.stage {
            objects.clear();
        }
    }

    /// Records a list as the initial state. The watch continues from its revision.
    pub fn take_list(&mut self, list: ListRead) {
        (self.from, self.last, self.stage) = (list.rv, list.rv, Stage::Live);
        self.initial = Some(list);
    }

    /// Records an event and checks its order. ERROR events are left to the caller.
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

    /// Verifies the received events against all writes up to the last revision. Call it once all writes are
    /// acknowledged.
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
