//! Reads and parses a watch response. It reads only on demand, so a test that stops polling acts as a stalled
//! client.

use bytes::{Bytes, BytesMut};
use http::HeaderMap;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde::Deserialize;
use serde_json::value::RawValue;
use weir_core::ResourceVersion;
use weir_core::message::EventKind;
use weir_tests::checker::{Item, ObservedEvent};

use crate::client::{StreamingResponse, TIMEOUT, header, is_mirror_header};
use crate::network::timeout;
use crate::oracle;

/// An open watch.
pub(crate) struct WatchStream {
    path: String,
    pub(crate) headers: HeaderMap,
    body: Incoming,
    unread: BytesMut,
}

/// An event on a watch, or its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// An ADDED, MODIFIED or DELETED event.
    Change(ObservedEvent),
    /// A BOOKMARK event.
    Bookmark { at: ResourceVersion, is_initial_events_end: bool },
    /// An ERROR event with the code and reason of its Status.
    Error { code: u16, reason: String },
    /// The stream ended cleanly.
    End,
    /// The stream was aborted.
    Break,
}

#[derive(Deserialize)]
struct Line<'a> {
    #[serde(rename = "type")]
    kind: &'a str,
    #[serde(borrow)]
    object: &'a RawValue,
}

#[derive(Deserialize)]
struct Bookmark {
    metadata: BookmarkMeta,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct BookmarkMeta {
    resource_version: String,
    #[serde(default)]
    annotations: std::collections::BTreeMap<String, String>,
}

#[derive(Deserialize)]
struct ErrorStatus {
    code: u16,
    reason: String,
}

impl WatchStream {
    pub(crate) fn new(path: &str, response: StreamingResponse) -> Self {
        Self {
            path: path.to_owned(),
            headers: response.headers,
            body: response.body,
            unread: BytesMut::new(),
        }
    }

    /// The `weir-answered-by` header.
    pub(crate) fn answered_by(&self) -> &str {
        header(&self.headers, "weir-answered-by")
    }

    /// Whether a mirror serves the watch.
    pub(crate) fn is_mirrored(&self) -> bool {
        is_mirror_header(self.answered_by())
    }

    /// Asserts that a mirror serves the watch.
    #[track_caller]
    pub(crate) fn assert_mirrored(self) -> Self {
        assert!(self.is_mirrored(), "{} by {}", self.path, self.answered_by());
        self
    }

    /// The next line including its newline, or how the stream ended.
    pub(crate) async fn line(&mut self) -> Result<Bytes, Event> {
        let line = timeout(TIMEOUT, self.line_without_timeout()).await;
        line.unwrap_or_else(|_| panic!("timed out reading {}", self.path))
    }

    /// The next event.
    pub(crate) async fn next(&mut self) -> Event {
        match self.line().await {
            Ok(line) => Event::parse(&line),
            Err(end) => end,
        }
    }

    /// The next event, without a timeout. Cancel safe.
    pub(crate) async fn next_without_timeout(&mut self) -> Event {
        match self.line_without_timeout().await {
            Ok(line) => Event::parse(&line),
            Err(end) => end,
        }
    }

    /// The next event, which must be a change.
    pub(crate) async fn change(&mut self) -> ObservedEvent {
        match self.next().await {
            Event::Change(seen) => seen,
            other => panic!("{}: {other:?} in place of an event", self.path),
        }
    }

    /// All remaining events, followed by how the stream ended.
    pub(crate) async fn read_to_end(mut self) -> Vec<Event> {
        let mut events = Vec::new();
        loop {
            let event = self.next().await;
            let is_end = matches!(event, Event::End | Event::Break);
            events.push(event);
            if is_end {
                return events;
            }
        }
    }

    /// The raw lines up to and including the initial-events-end bookmark.
    pub(crate) async fn initial_lines(&mut self) -> Vec<Bytes> {
        let mut lines = Vec::new();
        loop {
            let line = self.line().await.unwrap_or_else(|end| panic!("{}: {end:?}", self.path));
            lines.push(line.clone());
            if matches!(Event::parse(&line), Event::Bookmark { is_initial_events_end: true, .. }) {
                return lines;
            }
        }
    }

    /// Like [`Self::line`], without a timeout. Cancel safe.
    pub(crate) async fn line_without_timeout(&mut self) -> Result<Bytes, Event> {
        let mut searched = 0;
        loop {
            if let Some(end) = self.unread[searched..].iter().position(|byte| *byte == b'\n') {
                return Ok(self.unread.split_to(searched + end + 1).freeze());
            }
            searched = self.unread.len();
            match self.body.frame().await {
                Some(Ok(frame)) => self.unread.extend_from_slice(&frame.into_data().unwrap_or_default()),
                Some(Err(_)) => return Err(Event::Break),
                None if self.unread.is_empty() => return Err(Event::End),
                None => panic!("{} ended within a line: {:?}", self.path, self.unread),
            }
        }
    }
}

impl Event {
    /// Parses one line.
    pub(crate) fn parse(line: &[u8]) -> Self {
        let text = || String::from_utf8_lossy(line).into_owned();
        let parsed: Line<'_> =
            serde_json::from_slice(line).unwrap_or_else(|error| panic!("{error}: {}", text()));
        let object = parsed.object.get();
        let change = |kind| Self::Change(ObservedEvent { kind, version: oracle::version_of(object) });
        match parsed.kind {
            "ADDED" => change(EventKind::Added),
            "MODIFIED" => change(EventKind::Modified),
            "DELETED" => change(EventKind::Deleted),
            "BOOKMARK" => {
                let Bookmark { metadata } = serde_json::from_str(object).unwrap();
                let is_initial_events_end =
                    metadata.annotations.get("k8s.io/initial-events-end").is_some_and(|v| v == "true");
                Self::Bookmark { at: metadata.resource_version.parse().unwrap(), is_initial_events_end }
            }
            "ERROR" => {
                let ErrorStatus { code, reason } = serde_json::from_str(object).unwrap();
                Self::Error { code, reason }
            }
            other => panic!("an event of type {other:?}: {}", text()),
        }
    }

    /// Converts a change or bookmark for the checker.
    pub(crate) fn item(&self) -> Option<Item> {
        match self {
            Self::Change(seen) => Some(Item::Event(seen.clone())),
            Self::Bookmark { at, .. } => Some(Item::Bookmark(*at)),
            Self::Error { .. } | Self::End | Self::Break => None,
        }
    }

    /// Whether this is a 410 error.
    pub(crate) fn is_expired(&self) -> bool {
        matches!(self, Self::Error { code: 410, .. })
    }
}
