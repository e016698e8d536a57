//! Checks that a watch is ordered, complete and free of duplicates, and that its events and bookmarks are
//! correct.

use std::collections::{BTreeSet, VecDeque};

use weir_core::ResourceVersion;

use super::{CheckError, History, ObservedEvent, Selection, describe};

/// A watch as one client observed it, across all its reconnects.
#[derive(Clone, Debug, Default)]
pub struct Watch {
    /// The revision after which the watch started.
    pub after: ResourceVersion,
    /// The events and bookmarks in the order received.
    pub items: Vec<Item>,
    /// The revision up to which the client must have received every event.
    pub complete_to: ResourceVersion,
}

/// An event or bookmark on a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// An event.
    Event(ObservedEvent),
    /// A bookmark.
    Bookmark(ResourceVersion),
}

/// The state of checking one watch.
struct WatchChecker<'a> {
    history: &'a History,
    selection: Selection<'a>,
    after: ResourceVersion,
    position: ResourceVersion,
    received: BTreeSet<ResourceVersion>,
    later: BTreeSet<ResourceVersion>,
    /// The events at `position` that are still to come.
    rest_of_revision: VecDeque<ObservedEvent>,
}

/// Checks a watch against the history.
pub fn check_watch(history: &History, selection: Selection<'_>, watch: &Watch) -> Result<(), CheckError> {
    if watch.after < history.start() {
        return Err(CheckError::BeyondHistory(watch.after));
    }
    let later = watch.items.iter().filter_map(|item| match item {
        Item::Event(seen) => Some(seen.version.rv),
        Item::Bookmark(_) => None,
    });
    let mut checker = WatchChecker {
        history,
        selection,
        after: watch.after,
        position: watch.after,
        received: BTreeSet::new(),
        later: later.collect(),
        rest_of_revision: VecDeque::new(),
    };
    for (index, item) in watch.items.iter().enumerate() {
        match item {
            Item::Event(seen) => checker.event(seen)?,
            Item::Bookmark(promised) => checker.bookmark(*promised)?,
        }
        if let Some(missing) = checker.rest_of_revision.front().map(|expected| expected.version.rv)
            && !matches!(watch.items.get(index + 1), Some(Item::Event(next)) if next.version.rv == missing)
        {
            return Err(CheckError::Incomplete(missing));
        }
    }
    match checker.next_missing(watch.complete_to) {
        Some(missing) => Err(CheckError::Silent { missing, to: watch.complete_to }),
        None => Ok(()),
    }
}

impl Watch {
    /// An empty record of a watch that starts after `after`.
    pub fn starting_at(after: ResourceVersion) -> Self {
        Self { after, items: Vec::new(), complete_to: ResourceVersion::ZERO }
    }

    /// The revision from which the client would resume.
    pub fn position(&self) -> ResourceVersion {
        self.items.last().map_or(self.after, |item| match item {
            Item::Event(seen) => seen.version.rv,
            Item::Bookmark(at) => *at,
        })
    }
}

impl WatchChecker<'_> {
    fn event(&mut self, seen: &ObservedEvent) -> Result<(), CheckError> {
        let rv = seen.version.rv;
        if let Some(expected) = self.rest_of_revision.pop_front() {
            return seen.compare(&expected);
        }
        if self.received.contains(&rv) {
            return Err(CheckError::Repeated(rv));
        }
        if rv <= self.after {
            return Err(CheckError::Stale { rv, after: self.after });
        }
        if rv <= self.position {
            return Err(CheckError::OutOfOrder { late: rv, behind: self.position });
        }
        let mut expected = self.history.events(self.selection, self.position, rv);
        match expected.next() {
            None => return Err(CheckError::Invented(rv)),
            Some(first) if first.version.rv < rv => {
                let missing = first.version.rv;
                let is_late = self.later.contains(&missing);
                return Err(match is_late {
                    true => CheckError::OutOfOrder { late: missing, behind: rv },
                    false => CheckError::Dropped { missing, next: rv },
                });
            }
            Some(first) => seen.compare(&first)?,
        }
        self.rest_of_revision = expected.collect();
        self.received.insert(rv);
        self.position = rv;
        Ok(())
    }

    fn bookmark(&mut self, promised: ResourceVersion) -> Result<(), CheckError> {
        if promised < self.position {
            return Err(CheckError::BookmarkBehind { promised, position: self.position });
        }
        if let Some(missing) = self.next_missing(promised) {
            return Err(CheckError::Promised { promised, missing });
        }
        self.position = promised;
        Ok(())
    }

    fn next_missing(&self, to: ResourceVersion) -> Option<ResourceVersion> {
        self.history.events(self.selection, self.position, to).next().map(|seen| seen.version.rv)
    }
}

impl ObservedEvent {
    fn compare(&self, expected: &Self) -> Result<(), CheckError> {
        if self == expected {
            return Ok(());
        }
        Err(CheckError::Differs { rv: self.version.rv, saw: self.describe(), expected: expected.describe() })
    }

    fn describe(&self) -> String {
        format!("{:?} {}", self.kind, describe(&self.version))
    }
}
