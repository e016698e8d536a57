//! Watch semantics: start position, events and termination.
//!
//! A watch is a position in the log, not a queue; each poll reads on from there. As in kube-apiserver, a
//! timeout, a restart or falling out of the history ends it silently. Only an invalid start produces an ERROR
//! event.

use std::collections::VecDeque;
use std::sync::Arc;

use weir_core::{ResourceVersion, Status};

use crate::catalog::ResourceId;
use crate::errors::{self, ExpiredRequest};
use crate::instance::StreamEnd;
use crate::log::{EventType, LogEvent};
use crate::object::Object;
use crate::read::{InstanceReader, ListVersion, Step, WaitState};
use crate::selection::Selection;

/// Where a watch starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WatchFrom {
    /// With the events after a revision.
    After(ResourceVersion),
    /// With the current state as ADDED events, then later changes.
    Initial(ListVersion),
    /// With changes after the current state, without initial events.
    Now(ListVersion),
}

/// Which bookmarks a watch carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bookmarks {
    /// None.
    None,
    /// Periodic bookmarks.
    Plain,
    /// Periodic bookmarks and the initial-events-end bookmark.
    WithEndMark,
}

/// One watch request.
#[derive(Debug, Clone)]
pub struct WatchQuery {
    /// The resource.
    pub resource: ResourceId,
    /// One namespace of it, or all.
    pub namespace: Option<String>,
    /// Label and field selectors.
    pub selection: Selection,
    /// Where it starts.
    pub from: WatchFrom,
    /// Which bookmarks it carries.
    pub bookmarks: Bookmarks,
}

/// A watch event.
#[derive(Debug, Clone)]
pub enum WatchItem {
    /// A change to an object, as seen through the watch's selectors.
    Change {
        /// ADDED, MODIFIED or DELETED.
        event: EventType,
        /// The object to send.
        object: Arc<Object>,
    },
    /// A bookmark: all events up to a revision have been sent.
    Bookmark {
        /// That revision.
        rv: ResourceVersion,
        /// Whether it marks the end of the initial state.
        marks_end: EndMark,
    },
}

/// Whether a bookmark has the `k8s.io/initial-events-end` annotation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndMark {
    /// It does.
    Initial,
    /// It does not.
    No,
}

/// State of a watch after a batch of events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WatchState {
    /// More events are ready.
    More,
    /// No events until the instance advances.
    Idle,
    /// The watch ended cleanly.
    Ended,
    /// The watch was aborted.
    Broken,
}

/// A running watch on one instance.
#[derive(Debug, Clone)]
pub struct Watch {
    query: WatchQuery,
    epoch: u64,
    position: ResourceVersion,
    /// The events that it has read of the revision after `position`.
    read_of_next: usize,
    baseline: ResourceVersion,
    initial: VecDeque<Arc<Object>>,
    end_mark: Option<ResourceVersion>,
}

impl Watch {
    /// The watch request.
    pub(crate) fn query(&self) -> &WatchQuery {
        &self.query
    }

    /// Whether the client allows bookmarks.
    pub(crate) fn has_bookmarks(&self) -> bool {
        self.query.bookmarks != Bookmarks::None
    }

    fn matches(&self, object: &Object) -> bool {
        let in_namespace = self.query.namespace.as_deref().is_none_or(|own| own == object.key().namespace());
        in_namespace && self.query.selection.matches(object)
    }
}

impl InstanceReader<'_> {
    /// Opens a watch. `capacity` bounds the instance's history, in events.
    ///
    /// # Errors
    ///
    /// The status to send as the stream's only ERROR event.
    pub(crate) fn open_watch(
        &mut self,
        query: &WatchQuery,
        capacity: usize,
        wait: WaitState,
    ) -> Result<Step<Watch>, Status> {
        match query.from {
            WatchFrom::After(from) => self.resume(query, from, capacity).map(Step::Ready),
            WatchFrom::Initial(version) | WatchFrom::Now(version) => self.begin(query, version, wait),
        }
    }

    /// Returns up to `max` further items, and the watch's state after them.
    pub(crate) fn poll_watch(
        &self,
        watch: &mut Watch,
        max: usize,
        capacity: usize,
    ) -> (Vec<WatchItem>, WatchState) {
        let resource = watch.query.resource;
        if watch.epoch != self.instance.epoch_of(resource) {
            let state = match self.instance.last_end() {
                StreamEnd::Clean => WatchState::Ended,
                StreamEnd::Broken => WatchState::Broken,
            };
            return (Vec::new(), state);
        }
        if watch.position < self.floor(resource, capacity) {
            return (Vec::new(), WatchState::Ended);
        }
        let mut items = self.initial_items(watch, max);
        let to = self.visible_head();
        let mut events = self.log.events(resource, watch.position, to).skip(watch.read_of_next).peekable();
        while let Some(event) = events.next() {
            if items.len() >= max {
                return (items, WatchState::More);
            }
            if events.peek().is_some_and(|next| next.rv == event.rv) {
                watch.read_of_next += 1;
            } else {
                (watch.position, watch.read_of_next) = (event.rv, 0);
            }
            if !self.instance.has_lost(event.rv) {
                items.extend(self.filter_event(watch, event));
            }
        }
        if items.len() >= max && !watch.initial.is_empty() {
            return (items, WatchState::More);
        }
        watch.position = watch.position.max(to);
        (items, WatchState::Idle)
    }

    /// The bookmark that is due now, if its revision is past where the watch began.
    pub(crate) fn bookmark(&self, watch: &Watch) -> Option<WatchItem> {
        let resource = watch.query.resource;
        let rv = self.instance.cache_revision(self.log, resource);
        let is_complete = self.log.newest(resource, watch.position, rv).is_none();
        let is_due = self.info.is_cached() && is_complete && watch.initial.is_empty() && rv > watch.baseline;
        is_due.then_some(WatchItem::Bookmark { rv, marks_end: EndMark::No })
    }

    fn resume(&self, query: &WatchQuery, from: ResourceVersion, capacity: usize) -> Result<Watch, Status> {
        let lowest = self.floor(query.resource, capacity);
        if from < lowest {
            let is_cached = self.info.is_cached();
            let too_old = if is_cached {
                ExpiredRequest::Watch { from, lowest }
            } else {
                ExpiredRequest::UncachedWatch
            };
            return Err(errors::expired(too_old));
        }
        let replayed = self.log.newest(query.resource, from, self.visible_head());
        Ok(self.watch(query, from, replayed.unwrap_or(from)))
    }

    fn begin(
        &mut self,
        query: &WatchQuery,
        version: ListVersion,
        wait: WaitState,
    ) -> Result<Step<Watch>, Status> {
        let min_revision = match version {
            ListVersion::NotOlderThan(rv) | ListVersion::Consistent(rv) => rv,
            ListVersion::Any | ListVersion::Exact(_) | ListVersion::Token { .. } | ListVersion::Direct => {
                ResourceVersion::ZERO
            }
        };
        if self.info.is_cached() {
            self.catch_up(query.resource, version);
        }
        let at = if self.info.is_cached() {
            self.instance.cache_revision(self.log, query.resource)
        } else {
            self.log.head()
        };
        if at < min_revision {
            return match wait {
                WaitState::Waits if self.info.is_cached() => Ok(Step::Wait(min_revision)),
                WaitState::Waits | WaitState::Exhausted => Err(errors::too_new(min_revision, at, 1)),
            };
        }
        let mut watch = self.watch(query, at, at);
        if matches!(query.from, WatchFrom::Initial(_)) {
            let prefix = query.namespace.as_ref().map_or_else(String::new, |own| format!("{own}/"));
            let state = self.log.objects_at(query.resource, &prefix, &prefix, at);
            let state = state.inspect(|object| self.count_scan(&query.selection, object));
            watch.initial = state.filter(|object| query.selection.matches(object)).map(Arc::clone).collect();
            watch.end_mark = (query.bookmarks == Bookmarks::WithEndMark).then_some(at);
        }
        Ok(Step::Ready(watch))
    }

    fn watch(&self, query: &WatchQuery, position: ResourceVersion, baseline: ResourceVersion) -> Watch {
        Watch {
            query: query.clone(),
            epoch: self.instance.epoch_of(query.resource),
            position,
            read_of_next: 0,
            baseline,
            initial: VecDeque::new(),
            end_mark: None,
        }
    }

    fn initial_items(&self, watch: &mut Watch, max: usize) -> Vec<WatchItem> {
        let count = watch.initial.len().min(max);
        let added = |object| WatchItem::Change { event: EventType::Added, object: self.as_served(&object) };
        let mut items: Vec<_> = watch.initial.drain(..count).map(added).collect();
        if watch.initial.is_empty()
            && let Some(rv) = watch.end_mark.take()
        {
            items.push(WatchItem::Bookmark { rv, marks_end: EndMark::Initial });
        }
        items
    }

    /// Filters an event for a watch. An object that starts to match is ADDED; one that stops matching is
    /// DELETED.
    fn filter_event(&self, watch: &Watch, event: &LogEvent) -> Option<WatchItem> {
        let matched = event.previous.as_ref().filter(|previous| watch.matches(previous));
        let matches = event.event != EventType::Deleted && watch.matches(&event.object);
        let (event, object) = match (matched, matches) {
            (None, false) => return None,
            (None, true) => (EventType::Added, Arc::clone(&event.object)),
            (Some(_), true) => (EventType::Modified, Arc::clone(&event.object)),
            (Some(_), false) if event.event == EventType::Deleted => {
                (EventType::Deleted, Arc::clone(&event.object))
            }
            (Some(previous), false) => (EventType::Deleted, Arc::new(previous.at(self.info, event.rv))),
        };
        Some(WatchItem::Change { event, object: self.as_served(&object) })
    }

    fn visible_head(&self) -> ResourceVersion {
        if self.info.is_cached() { self.instance.applied() } else { self.log.head() }
    }

    fn floor(&self, resource: ResourceId, capacity: usize) -> ResourceVersion {
        if self.info.is_cached() {
            self.instance.floor(self.log, resource, capacity)
        } else {
            self.log.compacted().max(self.log.first_kept())
        }
    }
}
