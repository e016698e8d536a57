//! Watch event framing: one line in JSON, a length-prefixed message in protobuf.

use bytes::Bytes;
use weir_core::message::{EventKind, InterestEvent};
use weir_core::mirror::{Format, JsonLayout, MirrorFacts, MirrorSpec};
use weir_core::object::watch_line::WatchKind;
use weir_core::protobuf::{Message, UNKNOWN_TAIL, push_open, varint_len};
use weir_core::{Object, ResourceVersion, Status};
use weir_upstream::ServerClock;

use crate::response::body::Segments;
use crate::response::prefixed::PrefixedBatch;
use crate::response::table::TableEvents;

/// The maximum event header size without the envelope: the length, the longest event type and four field
/// headers.
const MAX_EVENT_HEADER: usize = 4 + 8 + 4 * 6;

/// The watch event encoder for one mirror.
#[derive(Clone, Debug)]
pub(crate) struct EventEncoder(Layout);

#[derive(Clone, Debug)]
enum Layout {
    Json {
        /// `kind` and `apiVersion`, if objects are stored without them.
        type_meta: Bytes,
        /// The number of leading object bytes that `type_meta` replaces.
        skip: usize,
    },
    Protobuf {
        /// The `runtime.Unknown` envelope, up to the object's message.
        envelope: Vec<u8>,
    },
    Table(TableEvents),
}

impl EventEncoder {
    /// Creates the encoder for a mirror of objects.
    pub(crate) fn new(spec: &MirrorSpec) -> Self {
        Self(match spec.id.representation.format() {
            Format::Json => Layout::json(spec),
            Format::Protobuf => {
                let type_meta = Message::type_meta(&spec.api_version(), &spec.kind);
                Layout::Protobuf { envelope: Message::typed_envelope(&type_meta).into_bytes() }
            }
        })
    }

    /// Creates the encoder for one watch of a Table mirror.
    pub(crate) fn for_table(facts: &MirrorFacts) -> Self {
        Self(Layout::Table(TableEvents::new(facts)))
    }

    /// Leaves out a Table's column definitions, for a client that has them already.
    pub(crate) fn omit_columns(&mut self) {
        if let Layout::Table(table) = &mut self.0 {
            table.columns = None;
        }
    }

    /// Sets the clock of a Table's ages, in place of the local one.
    pub(crate) fn set_clock(&mut self, clock: &ServerClock) {
        if let Layout::Table(table) = &mut self.0 {
            table.clock = clock.clone();
        }
    }

    /// Whether watches can share encoded events. A Table depends on the time, and on whether it comes first.
    pub(super) fn is_shareable(&self) -> bool {
        !matches!(self.0, Layout::Table(_))
    }

    /// Encodes a batch of events.
    pub(super) fn events(&mut self, events: &[InterestEvent]) -> Segments {
        let mut chunk = Segments::default();
        self.push(events.iter().map(|event| (event.kind, &*event.object)), &mut chunk);
        chunk
    }

    /// Appends encoded events to `to`.
    pub(super) fn push<'a>(
        &mut self,
        events: impl ExactSizeIterator<Item = (EventKind, &'a Object)>,
        to: &mut Segments,
    ) {
        match &mut self.0 {
            Layout::Json { type_meta, skip } => {
                for (kind, object) in events {
                    to.push(Bytes::from_static(match kind {
                        EventKind::Added => br#"{"type":"ADDED","object":"#,
                        EventKind::Modified => br#"{"type":"MODIFIED","object":"#,
                        EventKind::Deleted => br#"{"type":"DELETED","object":"#,
                    }));
                    to.push(type_meta.clone());
                    to.push(object.bytes().slice(*skip..));
                    to.push(Bytes::from_static(b"}\n"));
                }
            }
            Layout::Protobuf { envelope } => {
                let mut frames =
                    PrefixedBatch::with_capacity(events.len(), envelope.len() + MAX_EVENT_HEADER);
                for (kind, object) in events {
                    push_header(frames.header(), watch_kind(kind).as_str(), envelope, object.bytes().len());
                    frames.part(object.bytes().clone());
                }
                frames.push(UNKNOWN_TAIL, to);
            }
            Layout::Table(table) => table.push(events.map(|(kind, row)| (watch_kind(kind), row)), to),
        }
    }

    /// Encodes a BOOKMARK event, given the object that the bookmark template makes for `at`.
    pub(super) fn bookmark_event(&mut self, at: ResourceVersion, object: &[u8]) -> Segments {
        Segments::from(match &mut self.0 {
            Layout::Json { .. } => [br#"{"type":"BOOKMARK","object":"#, object, b"}\n"].concat().into(),
            Layout::Protobuf { envelope } => {
                let mut frame =
                    Vec::with_capacity(MAX_EVENT_HEADER + envelope.len() + object.len() + UNKNOWN_TAIL.len());
                push_header(&mut frame, "BOOKMARK", envelope, object.len());
                frame.extend_from_slice(object);
                frame.extend_from_slice(UNKNOWN_TAIL);
                frame.into()
            }
            Layout::Table(table) => table.bookmark(at, object),
        })
    }

    /// Encodes the ERROR event that ends a watch.
    pub(super) fn error(&self, status: &Status) -> Bytes {
        match &self.0 {
            Layout::Json { .. } | Layout::Table(_) => status.to_watch_line().into(),
            Layout::Protobuf { .. } => status.to_watch_frame().into(),
        }
    }
}

impl Layout {
    fn json(spec: &MirrorSpec) -> Self {
        match spec.layout() {
            JsonLayout::Struct | JsonLayout::Metadata => {
                let type_meta = format!(r#"{{"kind":"{}","apiVersion":"{}","#, spec.kind, spec.api_version());
                Self::Json { type_meta: type_meta.into(), skip: 1 }
            }
            JsonLayout::Alphabetical => Self::Json { type_meta: Bytes::new(), skip: 0 },
        }
    }
}

fn watch_kind(kind: EventKind) -> WatchKind {
    match kind {
        EventKind::Added => WatchKind::Added,
        EventKind::Modified => WatchKind::Modified,
        EventKind::Deleted => WatchKind::Deleted,
    }
}

/// Writes the bytes before an object of `object` bytes: the frame length, and the `WatchEvent` and envelope
/// up to the object's message.
fn push_header(header: &mut Vec<u8>, kind: &str, envelope: &[u8], object: usize) {
    let raw = envelope.len() + field_bytes(object) + UNKNOWN_TAIL.len();
    let event = field_bytes(kind.len()) + field_bytes(field_bytes(raw));
    // Objects are far smaller than 4 GiB: their spans use 32-bit offsets.
    let length = u32::try_from(event).unwrap_or(u32::MAX);
    header.extend_from_slice(&length.to_be_bytes());
    push_open(header, 1, kind.len());
    header.extend_from_slice(kind.as_bytes());
    push_open(header, 2, field_bytes(raw));
    push_open(header, 1, raw);
    header.extend_from_slice(envelope);
    push_open(header, 2, object);
}

/// The encoded size of a field with a number below 16 and a value of `length` bytes.
fn field_bytes(length: usize) -> usize {
    1 + varint_len(length as u64) + length
}

#[cfg(test)]
mod tests {
    use bytes::Buf;
    use weir_core::GroupVersionResource;
    use weir_core::mirror::{JsonForm, Representation};
    use weir_core::object::ObjectSchema;
    use weir_core::object::watch_frame::WatchFrame;

    use super::*;

    fn frames() -> EventEncoder {
        let id = GroupVersionResource::new("", "v1", "configmaps").mirrored_as(Representation::PROTOBUF);
        let schema = ObjectSchema::bare().into();
        EventEncoder::new(&MirrorSpec {
            id,
            kind: "ConfigMap".into(),
            is_namespaced: true,
            form: JsonForm::BuiltIn,
            schema,
        })
    }

    fn bytes(mut segments: Segments) -> Bytes {
        segments.copy_to_bytes(segments.remaining())
    }

    /// The expected bytes are kube-apiserver's.
    #[test]
    fn a_protobuf_bookmark_matches_upstream() {
        let object = b"\x0a\x15\x0a\0\x12\0\x1a\0\"\0*\0\x32\x0512345\x38\0\x42\0";
        let expected = b"\0\0\0\x40\x0a\x08BOOKMARK\x12\x34\x0a\x32k8s\0\x0a\x0f\x0a\x02v1\x12\x09ConfigMap\
            \x12\x17\x0a\x15\x0a\0\x12\0\x1a\0\"\0*\0\x32\x0512345\x38\0\x42\0\x1a\0\"\0";
        assert_eq!(bytes(frames().bookmark_event(ResourceVersion::new(12_345), object)), &expected[..]);
    }

    #[test]
    fn frames_of_all_sizes_round_trip() {
        for size in [1, 100, 127, 128, 16_000, 17_000, 3 << 20] {
            let metadata = Message::default().text(1, "a").text(5, "u").text(6, "7");
            let object = Message::default().nested(1, &metadata).text(2, &"x".repeat(size)).into_bytes();
            let object = Object::parse(&object, &ObjectSchema::bare()).unwrap();
            let mut segments = Segments::default();
            let kinds = [EventKind::Added, EventKind::Modified, EventKind::Deleted];
            frames().push(kinds.into_iter().map(|kind| (kind, &object)), &mut segments);
            let mut rest = &bytes(segments)[..];
            for kind in ["ADDED", "MODIFIED", "DELETED"] {
                let (frame, remainder) = rest.split_at(WatchFrame::length(rest).unwrap());
                let read = WatchFrame::parse(frame).unwrap();
                assert_eq!(
                    (read.kind.as_str(), read.object_of(frame)),
                    (kind, &object.bytes()[..]),
                    "{size}"
                );
                rest = remainder;
            }
            assert!(rest.is_empty());
        }
    }
}
