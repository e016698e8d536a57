//! Reads a watch and turns its events into statements. Events that arrive together form one statement, so a
//! burst costs one step in every later stage.

pub(super) mod decode;
mod expiry;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use http_body_util::BodyExt;
use tokio::time::Instant;
use weir_core::message::{Change, ChangeKind};
use weir_core::mirror::{BookmarkTemplate, MirrorSpec};
use weir_core::object::ObjectError;
use weir_core::object::watch_frame::WatchFrameError;
use weir_core::object::watch_line::{WatchKind, WatchLineError};
use weir_core::statement::{Event, MalformedStatement, SourceId, Statement};
use weir_core::{Object, RequestTarget, ResourceVersion, Status, UNUSED_NAME, table};
use weir_proto::limits::MAX_OBJECT_BYTES;
use weir_upstream::{Connection, ObjectCounter, Purpose, WatchBody};

use self::decode::{EventBuffer, UnreadableEvent};
use self::expiry::Expiry;
use super::request::{self, RequestError};
use super::ring::statement_of;

/// The largest accepted event: the largest object plus its envelope.
const MAX_EVENT_BYTES: usize = MAX_OBJECT_BYTES + (64 << 10);

/// The reason why a watch failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WatchError {
    /// The request failed.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// Reading the body failed.
    #[error("cannot read the watch")]
    Body(#[source] hyper::Error),
    /// A JSON line is not a watch event.
    #[error("invalid JSON watch event")]
    Line(#[from] WatchLineError),
    /// A protobuf frame is not a watch event.
    #[error("invalid protobuf watch event")]
    Frame(#[from] WatchFrameError),
    /// An event whose object is too large to be mirrored.
    #[error("an object is larger than {MAX_OBJECT_BYTES} bytes")]
    LongEvent,
    /// An object cannot be parsed. It is never skipped.
    #[error("cannot parse the object of a watch event")]
    Object(#[from] ObjectError),
    /// The events' revisions do not increase.
    #[error("events out of order")]
    Order(#[from] MalformedStatement),
    /// An ERROR event.
    #[error("upstream ended the watch: {code} {message}")]
    Ended {
        /// The `code` of the Status.
        code: u16,
        /// The `message` of the Status.
        message: String,
        /// The requested delay before a retry.
        retry_after: Duration,
    },
    /// Upstream has failed every freshness probe, or every get of the resource's definition, for a while.
    #[error("upstream keeps failing the requests that confirm the watch")]
    Failing,
    /// An ERROR event without a Status, a bookmark without a revision, or a row that cannot be kept exact.
    #[error("cannot decode an ERROR event, a bookmark or a row")]
    Unreadable(#[source] UnreadableEvent),
}

/// An open watch.
#[derive(Debug)]
pub(crate) struct FeedWatch {
    body: WatchBody,
    spec: Arc<MirrorSpec>,
    source: SourceId,
    position: ResourceVersion,
    /// An end before this time is not that of the watch's timeout.
    pub(super) regular_end: Instant,
    buffer: EventBuffer,
    counter: Arc<ObjectCounter>,
    /// Only for Events. Any other kind has one event in a revision.
    expiry: Option<Expiry>,
}

impl FeedWatch {
    /// Opens a watch after `after` that upstream ends after `timeout_seconds`.
    pub(crate) async fn open(
        connection: &Arc<Connection>,
        spec: &Arc<MirrorSpec>,
        after: ResourceVersion,
        timeout_seconds: u32,
    ) -> Result<Self, WatchError> {
        let path = table::with_row_options(spec, watch_target(spec, None))
            .with_param("resourceVersion", after)
            .with_param("timeoutSeconds", timeout_seconds)
            .to_string();
        // Upstream's clock may be a little faster.
        let regular_end = Instant::now() + Duration::from_secs(timeout_seconds.saturating_sub(1).into());
        let response = request::get_for(Purpose::Watch, connection, &path, &spec.id.accept_watch()).await?;
        // Not the id of an HTTP/1.1 socket: a proof has to recognize the events of its own catch-up watch.
        let source = connection.id();
        let deletions_share_revision = spec.id.resource.kind_facts().deletions_share_revision;
        Ok(Self {
            body: WatchBody::new(response.into_body(), Duration::from_secs(timeout_seconds.into())),
            spec: spec.clone(),
            source,
            position: after,
            regular_end,
            buffer: EventBuffer::new(spec.id.representation.format()),
            counter: connection.object_counter(spec.id.group_resource()),
            expiry: deletions_share_revision.then(|| Expiry::new(connection.clone(), spec.clone())),
        })
    }

    /// Prepares a long watch for a compaction; see [`Expiry::count_at_start`].
    pub(super) fn with_first_count(mut self) -> Self {
        if let Some(expiry) = &mut self.expiry {
            expiry.count_at_start(self.position);
        }
        self
    }

    /// Makes this the watch of another connection, since its own takes no more requests.
    pub(super) fn move_requests_to(&mut self, connection: &Arc<Connection>) {
        self.source = connection.id();
        if let Some(expiry) = &mut self.expiry {
            expiry.move_to(connection.clone());
        }
    }

    /// Records that a read waits for this revision.
    pub(super) fn on_awaited(&mut self, revision: ResourceVersion) {
        if let Some(expiry) = &mut self.expiry {
            expiry.on_awaited(revision);
        }
    }

    /// The revision up to which the statements have been returned.
    pub(super) fn position(&self) -> ResourceVersion {
        self.position
    }

    /// Resolves when the watch ends or fails. The events stay for [`Self::next`]. Cancel safe.
    pub(super) async fn buffer_to_end(&mut self) {
        while let Ok(Some(data)) = self.body.next().await {
            self.buffer.push(&data);
        }
    }

    /// The next statement; `None` at the end of the watch. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Statement<Change>>, WatchError> {
        loop {
            if let Some(statement) = self.take_events()? {
                return Ok(Some(statement));
            }
            if self.buffer.len() > MAX_EVENT_BYTES {
                return Err(WatchError::LongEvent);
            }
            tokio::select! {
                biased;
                data = self.body.next() => match data.map_err(WatchError::Body)? {
                    Some(data) => self.buffer.push(&data),
                    None => return Ok(None),
                },
                Some(deletions) = OptionFuture::from(self.expiry.as_mut().map(Expiry::completed)) => {
                    return self.advance(deletions?, None).map(Some);
                }
            }
        }
    }

    /// Whether events have arrived that wait for the rest of their revision.
    pub(super) fn has_open_revision(&self) -> bool {
        self.expiry.as_ref().and_then(Expiry::revision).is_some()
    }

    /// Whether the watch has ended only because upstream has not ended it at its timeout.
    pub(super) fn is_overdue(&self) -> bool {
        self.body.is_overdue()
    }

    /// Combines all buffered complete events into one statement.
    fn take_events(&mut self) -> Result<Option<Statement<Change>>, WatchError> {
        let Some(events) = self.buffer.take() else { return Ok(None) };
        let mut changes = Vec::new();
        let mut bookmark = None;
        let mut added = 0;
        for event in events.iter() {
            let (kind, object) = event?;
            added += usize::from(kind == WatchKind::Added);
            let change = match kind {
                WatchKind::Added | WatchKind::Modified => self.change(object, ChangeKind::Put)?,
                WatchKind::Deleted => self.change(object, ChangeKind::Delete)?,
                WatchKind::Bookmark => {
                    bookmark = bookmark.max(Some(events.bookmark_revision(object)?));
                    continue;
                }
                WatchKind::Error => return Err(events.status_error(object)),
            };
            // The whole statement would hide an event that comes after a later bookmark, or a second one of a revision.
            let passed = bookmark.max(changes.last().filter(|_| self.expiry.is_none()).map(Event::rv));
            if let Some(passed) = passed.filter(|passed| change.rv <= *passed) {
                statement_of(self.source, passed, vec![change.clone()], None)?;
            }
            changes.push(change);
        }
        self.counter.add_watched(changes.len());
        if let Some(expiry) = &mut self.expiry {
            changes = expiry.push(changes, added);
            // A revision travels in one message between processes.
            if expiry.bytes() > MAX_OBJECT_BYTES {
                return Err(WatchError::LongEvent);
            }
            bookmark = expiry.revision().map(|open| open.previous().max(self.position)).or(bookmark);
        }
        self.advance(changes, bookmark).map(Some)
    }

    fn advance(
        &mut self,
        changes: Vec<Change>,
        bookmark: Option<ResourceVersion>,
    ) -> Result<Statement<Change>, WatchError> {
        let statement = statement_of(self.source, self.position, changes, bookmark)?;
        self.position = statement.to();
        Ok(statement)
    }

    fn change(&self, object: &[u8], kind: ChangeKind) -> Result<Change, WatchError> {
        if object.len() > MAX_OBJECT_BYTES {
            return Err(WatchError::LongEvent);
        }
        let stored =
            table::stored_event(&self.spec, object).map_err(|error| WatchError::Unreadable(error.into()))?;
        let object = Object::parse(&stored, &self.spec.schema)?;
        Ok(Change { rv: object.rv(), kind, object: Arc::new(object) })
    }
}

impl WatchError {
    /// Whether an event can be neither kept nor skipped. A new watch would repeat it, so only a list gets
    /// past it.
    pub(crate) fn requires_relist(&self) -> bool {
        matches!(
            self,
            Self::Line(WatchLineError::UnknownType)
                | Self::Frame(WatchFrameError::UnknownType)
                | Self::LongEvent
                | Self::Object(_)
        )
    }

    /// Whether every watch from the same position may fail like this one, as opposed to an overload or a broken connection.
    pub(super) fn may_be_permanent(&self) -> bool {
        match self {
            Self::Ended { code, .. } => *code == 500,
            Self::Request(error) => error.code() == Some(500),
            Self::Line(_) | Self::Frame(_) | Self::Unreadable(_) => !self.requires_relist(),
            Self::Body(_) | Self::LongEvent | Self::Object(_) | Self::Order(_) | Self::Failing => false,
        }
    }

    /// The delay that upstream requested before a retry.
    pub(crate) fn retry_after(&self) -> Duration {
        match self {
            Self::Ended { retry_after, .. } => *retry_after,
            Self::Request(error) => error.retry_after(),
            _ => Duration::ZERO,
        }
    }

    /// Whether upstream no longer has the events after the requested revision (410).
    pub(crate) fn is_expired(&self) -> bool {
        match self {
            Self::Ended { code, .. } => *code == 410,
            Self::Request(error) => error.code() == Some(410),
            _ => false,
        }
    }

    /// Whether the 410 comes from etcd, which shows that the kind has no watch cache.
    pub(super) fn is_from_etcd(&self) -> bool {
        matches!(self, Self::Ended { code: 410, message, .. } if *message == Status::watch_compacted().message)
    }

    /// The oldest revision from which upstream still serves a watch, if its 410 names one, as in
    /// `too old resource version: 17771 (19151)`.
    pub(super) fn oldest_revision(&self) -> Option<ResourceVersion> {
        let Self::Ended { code: 410, message, .. } = self else { return None };
        let (_, oldest) = message.strip_prefix("too old resource version: ")?.split_once(" (")?;
        oldest.strip_suffix(')')?.parse().ok()
    }
}

/// A watch with bookmarks.
fn watch_target(spec: &MirrorSpec, namespace: Option<&str>) -> RequestTarget {
    RequestTarget::collection(&spec.id.resource, namespace)
        .with_param("watch", true)
        .with_param("allowWatchBookmarks", true)
}

/// Fetches the bookmark that ends the initial events, using a watch that matches no object. `None` if
/// upstream does not send one.
pub(crate) async fn end_bookmark(
    connection: &Connection,
    spec: &MirrorSpec,
) -> Result<Option<BookmarkTemplate>, RequestError> {
    let object = end_bookmark_object(connection, spec).await?;
    Ok(object.and_then(|object| BookmarkTemplate::of_end_bookmark(&object, spec.id.representation.format())))
}

/// Like [`end_bookmark`], but returns the bookmark's object as upstream sent it.
pub(super) async fn end_bookmark_object(
    connection: &Connection,
    spec: &MirrorSpec,
) -> Result<Option<Vec<u8>>, RequestError> {
    // Without a watch cache, a name alone would make upstream read the objects of all namespaces.
    let path = watch_target(spec, spec.is_namespaced.then_some(UNUSED_NAME))
        .with_param("sendInitialEvents", true)
        .with_param("resourceVersionMatch", "NotOlderThan")
        .with_name_selector(UNUSED_NAME)
        .with_param("timeoutSeconds", 3)
        .to_string();
    let mut body = match request::get_as(connection, &path, &spec.id.accept_watch()).await {
        Ok(response) => response.into_body(),
        Err(error) if error.code().is_some() => return Ok(None),
        Err(error) => return Err(error),
    };
    let mut buffer = EventBuffer::new(spec.id.representation.format());
    while let Some(Ok(frame)) = body.frame().await {
        buffer.push(&frame.into_data().unwrap_or_default());
        let Some(events) = buffer.take() else { continue };
        let first = events.iter().next().and_then(Result::ok);
        let bookmark = first.filter(|(kind, _)| *kind == WatchKind::Bookmark);
        return Ok(bookmark.map(|(_, object)| object.to_vec()));
    }
    Ok(None)
}
