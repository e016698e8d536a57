//! Decodes newline-delimited JSON watch events. Watchers of the same objects receive the same bytes, so
//! recent lines are cached and compared instead of parsed again. Every watcher's bytes are still checked in
//! full.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::Deserialize;
use weir_core::{ObjectKey, ResourceVersion};

use super::{DecodeError, Status, revision};
use crate::collection::{DUE_ANNOTATION, NUMBER_ANNOTATION};

/// The fields of a watch event that are verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Event {
    /// The event type.
    pub(crate) kind: EventKind,
    /// The object's key; `None` for bookmarks and errors.
    pub(crate) key: Option<ObjectKey>,
    /// The revision.
    pub(crate) rv: ResourceVersion,
    /// Scheduled time of the write in nanoseconds since 1970, if the generator made it.
    pub(crate) due_nanos: Option<u64>,
    /// The number of that write.
    pub(crate) number: Option<u64>,
}

/// The type of a watch event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum EventKind {
    /// ADDED.
    Added,
    /// MODIFIED.
    Modified,
    /// DELETED.
    Deleted,
    /// BOOKMARK.
    Bookmark {
        /// Whether it ends the initial events.
        ends_initial: bool,
    },
    /// ERROR, with its message.
    Error(String),
}

/// Cache of recently parsed lines. It can be small because only a few writes are being delivered at a time.
#[derive(Debug, Default)]
pub(crate) struct EventCache(Mutex<CacheState>);

#[derive(Debug, Default)]
struct CacheState {
    lines: VecDeque<(Bytes, Arc<Event>)>,
    /// The revision that the event of each write was first seen at.
    writes: HashMap<(u64, u64), ResourceVersion>,
}

#[derive(Deserialize)]
struct RawEvent<'a> {
    #[serde(rename = "type")]
    kind: String,
    #[serde(borrow)]
    object: &'a serde_json::value::RawValue,
}

#[derive(Deserialize)]
struct RawObject {
    metadata: RawMetadata<'static>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct RawMetadata<'a> {
    pub(super) name: Cow<'a, str>,
    pub(super) namespace: Cow<'a, str>,
    pub(super) resource_version: Cow<'a, str>,
    pub(super) annotations: BTreeMap<Cow<'a, str>, Cow<'a, str>>,
}

/// One message of a watch.
pub(crate) enum Frame {
    Event(Event),
    Error(Status),
}

/// Size of the cache: 64 events of 7 KB are half a megabyte.
const MAX_CACHED_LINES: usize = 64;

const INITIAL_EVENTS_END: &str = "k8s.io/initial-events-end";

impl Event {
    /// Decodes one line.
    pub(crate) fn parse(line: &[u8]) -> Result<Self, DecodeError> {
        Ok(match Frame::from_json(line)? {
            Frame::Event(event) => event,
            Frame::Error(status) => {
                let kind = EventKind::Error(status.message);
                Self { kind, key: None, rv: ResourceVersion::ZERO, due_nanos: None, number: None }
            }
        })
    }
}

impl Frame {
    pub(crate) fn from_json(line: &[u8]) -> Result<Self, DecodeError> {
        let RawEvent { kind, object } = serde_json::from_slice(line)?;
        if kind == "ERROR" {
            return Ok(Self::Error(Status::parse(object.get().as_bytes())));
        }
        let RawObject { metadata } = serde_json::from_str(object.get())?;
        metadata.into_event(&kind).map(Self::Event)
    }
}

impl RawMetadata<'_> {
    pub(super) fn into_event(self, kind: &str) -> Result<Event, DecodeError> {
        let kind = match kind {
            "ADDED" => EventKind::Added,
            "MODIFIED" => EventKind::Modified,
            "DELETED" => EventKind::Deleted,
            "BOOKMARK" => {
                let ends_initial = self.annotations.contains_key(INITIAL_EVENTS_END);
                EventKind::Bookmark { ends_initial }
            }
            _ => return Err(DecodeError::EventType(kind.to_owned())),
        };
        let is_bookmark = matches!(kind, EventKind::Bookmark { .. });
        let key = (!is_bookmark).then(|| ObjectKey::new(&self.namespace, &self.name));
        let annotated = |name: &str| self.annotations.get(name).and_then(|number| number.parse().ok());
        let due_nanos = annotated(DUE_ANNOTATION);
        let number = annotated(NUMBER_ANNOTATION);
        Ok(Event { kind, key, rv: revision(&self.resource_version)?, due_nanos, number })
    }
}

impl EventCache {
    /// Decodes a line, using the cache. If another client changed the object after a write, that event still
    /// carries the write's annotations, so its scheduled time is cleared.
    pub(crate) fn read(&self, line: &Bytes) -> Result<Arc<Event>, DecodeError> {
        if let Some((_, event)) = self.0.lock().lines.iter().find(|(cached, _)| cached == line) {
            return Ok(event.clone());
        }
        let event = self.attribute(Event::parse(line)?);
        let mut state = self.0.lock();
        state.lines.truncate(MAX_CACHED_LINES - 1);
        // Copy the line, because a slice would keep its whole buffer alive.
        state.lines.push_front((Bytes::copy_from_slice(line), event.clone()));
        Ok(event)
    }

    /// Clears the scheduled time of an event that only inherited it.
    pub(crate) fn attribute(&self, mut event: Event) -> Arc<Event> {
        if let (Some(due), Some(number)) = (event.due_nanos, event.number)
            && *self.0.lock().writes.entry((due, number)).or_insert(event.rv) != event.rv
        {
            event.due_nanos = None;
        }
        Arc::new(event)
    }
}
