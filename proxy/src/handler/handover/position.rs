//! Follows an upstream watch's events, to know the revision from which the watch can resume.

use bytes::{Bytes, BytesMut};
use serde::Deserialize;
use weir_core::ResourceVersion;
use weir_core::mirror::Format;
use weir_core::object::watch_frame::WatchFrame;
use weir_core::object::watch_line::{WatchKind, WatchLine};
use weir_core::options::WatchIntent;
use weir_core::protobuf::{Fields, Value};

/// The most bytes of an incomplete event that are held back. A longer event is sent in pieces as it arrives, since
/// thousands of watches may be receiving it. Its revision is then unknown, and the next event or bookmark gives one.
const MAX_HELD_BYTES: usize = 64 << 10;

/// The protobuf field numbers of an object's `metadata`, and of `resourceVersion` in it.
const METADATA: u32 = 1;
const RESOURCE_VERSION: u32 = 6;

/// The client's position in a watch.
pub(super) struct Position {
    pub(super) format: Format,
    hides_bookmarks: bool,
    phase: Phase,
    /// The start of an event. It is held back, so that the watch can move at any time.
    incomplete: BytesMut,
    /// The rest of an event that is being sent in pieces.
    rest: Option<Rest>,
}

#[derive(Clone, Copy)]
enum Phase {
    /// Initial events, which are not in the order of their revisions.
    Initial { has_end_bookmark: bool },
    /// Changes, with the revision of the last event if it had one.
    Changes(Option<ResourceVersion>),
}

#[derive(Clone, Copy)]
enum Rest {
    Line,
    Bytes(usize),
}

#[derive(Deserialize)]
struct JsonObject {
    metadata: JsonMetadata,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct JsonMetadata {
    resource_version: String,
}

impl Position {
    pub(super) fn new(format: Format, intent: WatchIntent, hides_bookmarks: bool) -> Self {
        let phase = match intent {
            WatchIntent::State { has_end_bookmark, .. } => Phase::Initial { has_end_bookmark },
            WatchIntent::Changes { .. } => Phase::Changes(None),
            WatchIntent::After(after) => Phase::Changes(Some(after)),
        };
        Self { format, hides_bookmarks, phase, incomplete: BytesMut::new(), rest: None }
    }

    /// The revision up to which the client has every change, and after which it has none.
    pub(super) fn revision(&self) -> Option<ResourceVersion> {
        let Phase::Changes(revision) = self.phase else { return None };
        revision.filter(|revision| !revision.is_zero())
    }

    /// Whether the client has only whole events.
    pub(super) fn is_between_events(&self) -> bool {
        self.rest.is_none()
    }

    /// Takes bytes from upstream, and returns those to send to the client.
    pub(super) fn advance(&mut self, data: &[u8]) -> Bytes {
        let (piece, data) = data.split_at(self.take_rest(data));
        let mut searched = self.incomplete.len();
        self.incomplete.extend_from_slice(data);
        let mut events = BytesMut::from(piece);
        while let Some(length) = self.first_event_length(searched) {
            searched = 0;
            let event = self.incomplete.split_to(length);
            let parsed = parse(self.format, &event);
            self.phase = self.phase_after(parsed);
            if !(self.hides_bookmarks && matches!(parsed, Some((WatchKind::Bookmark, _)))) {
                events.unsplit(event);
            }
        }
        if self.incomplete.len() > MAX_HELD_BYTES {
            self.rest = Some(match self.format {
                Format::Json => Rest::Line,
                Format::Protobuf => Rest::Bytes(
                    WatchFrame::length(&self.incomplete).unwrap_or(usize::MAX) - self.incomplete.len(),
                ),
            });
            self.phase = self.phase_after(None);
            events.unsplit(std::mem::take(&mut self.incomplete));
        }
        // The rest would otherwise keep the buffer of the largest event for as long as the watch lasts.
        if self.incomplete.len() < data.len() {
            self.incomplete = BytesMut::from(&self.incomplete[..]);
        }
        events.freeze()
    }

    /// The number of bytes at the start of `data` that belong to an event which is being sent in pieces.
    fn take_rest(&mut self, data: &[u8]) -> usize {
        let end = match &mut self.rest {
            None => Some(0),
            Some(Rest::Line) => data.iter().position(|byte| *byte == b'\n').map(|newline| newline + 1),
            Some(Rest::Bytes(rest)) if *rest <= data.len() => Some(*rest),
            Some(Rest::Bytes(rest)) => {
                *rest -= data.len();
                None
            }
        };
        self.rest.take_if(|_| end.is_some());
        end.unwrap_or(data.len())
    }

    /// `searched` bytes are known to have no newline.
    fn first_event_length(&self, searched: usize) -> Option<usize> {
        let bytes = &self.incomplete;
        match self.format {
            Format::Json => Some(searched + bytes[searched..].iter().position(|byte| *byte == b'\n')? + 1),
            Format::Protobuf => WatchFrame::length(bytes).filter(|length| *length <= bytes.len()),
        }
    }

    fn phase_after(&self, event: Option<(WatchKind, &[u8])>) -> Phase {
        match (self.phase, event) {
            (Phase::Changes(_), None | Some((WatchKind::Error, _))) => Phase::Changes(None),
            (Phase::Changes(_), Some((_, object)))
            | (Phase::Initial { .. }, Some((WatchKind::Bookmark, object)))
            | (
                Phase::Initial { has_end_bookmark: false },
                Some((WatchKind::Modified | WatchKind::Deleted, object)),
            ) => Phase::Changes(revision_of(self.format, object)),
            (Phase::Initial { .. }, _) => self.phase,
        }
    }
}

/// An event's type and object.
fn parse(format: Format, event: &[u8]) -> Option<(WatchKind, &[u8])> {
    match format {
        Format::Json => WatchLine::parse(event).ok().map(|line| (line.kind, line.object_of(event))),
        Format::Protobuf => WatchFrame::parse(event).ok().map(|frame| (frame.kind, frame.object_of(event))),
    }
}

/// The resourceVersion of an object, or of a Table with one row.
fn revision_of(format: Format, object: &[u8]) -> Option<ResourceVersion> {
    match format {
        Format::Json => {
            serde_json::from_slice::<JsonObject>(object).ok()?.metadata.resource_version.parse().ok()
        }
        Format::Protobuf => {
            std::str::from_utf8(field(field(object, METADATA)?, RESOURCE_VERSION)?).ok()?.parse().ok()
        }
    }
}

fn field(message: &[u8], number: u32) -> Option<&[u8]> {
    let field = Fields::new(message).ok()?.map_while(Result::ok).find(|field| field.number == number)?;
    let Value::Bytes(span) = field.value else { return None };
    Some(span.of(message))
}

#[cfg(test)]
mod tests {
    use weir_core::options::Freshness;

    use super::*;

    /// A ConfigMap bookmark at revision 12345, as kube-apiserver sends it.
    const BOOKMARK: &[u8] =
        b"\0\0\0\x40\x0a\x08BOOKMARK\x12\x34\x0a\x32k8s\0\x0a\x0f\x0a\x02v1\x12\x09ConfigMap\
        \x12\x17\x0a\x15\x0a\0\x12\0\x1a\0\"\0*\0\x32\x0512345\x38\0\x42\0\x1a\0\"\0";

    fn line(kind: &str, revision: u64) -> String {
        format!(r#"{{"type":"{kind}","object":{{"metadata":{{"resourceVersion":"{revision}"}}}}}}"#) + "\n"
    }

    #[test]
    fn only_a_change_or_a_bookmark_gives_a_position() {
        let events =
            [("ADDED", 5), ("MODIFIED", 6), ("BOOKMARK", 7), ("SYNCED", 8), ("ADDED", 9), ("ERROR", 9)];
        let state = |has_end_bookmark| WatchIntent::State { freshness: Freshness::Any, has_end_bookmark };
        for (intent, expected) in [
            (WatchIntent::Changes { freshness: Freshness::Any }, [5, 6, 7, 0, 9, 0]),
            (state(false), [0, 6, 7, 0, 9, 0]),
            (state(true), [0, 0, 7, 0, 9, 0]),
        ] {
            let mut position = Position::new(Format::Json, intent, false);
            assert_eq!(position.revision(), None);
            let positions = events.map(|(kind, revision)| {
                assert_eq!(position.advance(line(kind, revision).as_bytes()), line(kind, revision));
                position.revision().unwrap_or_default().get()
            });
            assert_eq!(positions, expected, "{intent:?}");
        }
    }

    #[test]
    fn a_watch_keeps_no_buffer_of_an_event_that_it_has_sent() {
        for rest in ["", "{"] {
            let mut position =
                Position::new(Format::Json, WatchIntent::After(ResourceVersion::new(1)), false);
            assert!(position.advance((line("ADDED", 2) + rest).as_bytes()).is_unique());
        }
    }

    #[test]
    fn neither_half_an_event_nor_a_hidden_bookmark_is_sent() {
        let lines = line("ADDED", 2) + &line("BOOKMARK", 3) + &line("DELETED", 12_345) + "{";
        let changes = line("ADDED", 2) + &line("DELETED", 12_345);
        let frames = [BOOKMARK, &BOOKMARK[..9]].concat();
        for (format, hides_bookmarks, stream, expected) in [
            (Format::Json, true, lines.as_bytes(), changes.as_bytes()),
            (Format::Protobuf, false, &frames[..], BOOKMARK),
            (Format::Protobuf, true, &frames[..], &[][..]),
        ] {
            for size in 1..=stream.len() {
                let mut position =
                    Position::new(format, WatchIntent::After(ResourceVersion::new(1)), hides_bookmarks);
                let sent: Vec<u8> = stream.chunks(size).flat_map(|data| position.advance(data)).collect();
                assert_eq!(sent, expected, "chunks of {size}");
                assert_eq!(position.revision(), Some(ResourceVersion::new(12_345)));
            }
        }
    }

    #[test]
    fn a_long_event_is_sent_in_pieces_and_the_watch_cannot_move_until_the_next() {
        let text = vec![b' '; 200_000];
        let json = [&text[..], b"\n"].concat();
        let protobuf = [&200_000_u32.to_be_bytes()[..], &text].concat();
        let bookmark = line("BOOKMARK", 12_345);
        for (format, event, bookmark) in
            [(Format::Json, json, bookmark.as_bytes()), (Format::Protobuf, protobuf, BOOKMARK)]
        {
            for size in [1_000, 16_384, 50_001] {
                let mut position = Position::new(format, WatchIntent::After(ResourceVersion::new(1)), true);
                let mut sent = Vec::new();
                for data in [&event, bookmark].concat().chunks(size) {
                    assert_eq!(position.revision().is_some(), sent.is_empty());
                    sent.extend(position.advance(data));
                    assert!(position.incomplete.len() <= MAX_HELD_BYTES);
                }
                assert!(sent == event, "{format:?} in chunks of {size}");
                assert_eq!(position.revision(), Some(ResourceVersion::new(12_345)));
            }
        }
    }
}
