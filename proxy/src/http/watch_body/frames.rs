//! The bytes around the objects of a watch: a line in JSON, a length and a message in protobuf.

use bytes::Bytes;
use weir_core::message::{EventKind, InterestEvent};
use weir_core::mirror::{BookmarkTemplate, Format, JsonLayout, MirrorSpec};
use weir_core::protobuf::{Message, UNKNOWN_TAIL, push_open, varint_len};
use weir_core::{Object, ResourceVersion, Status};

use crate::http::body::Segments;
use crate::http::headed::Headed;

/// The longest head of an event beside its envelope: a length, the longest kind, and four heads of fields.
const EVENT_HEAD: usize = 4 + 8 + 4 * 6;

/// The fixed bytes around the objects of one mirror.
#[derive(Clone, Debug)]
pub struct Frames(Layout);

#[derive(Clone, Debug)]
enum Layout {
    Json {
        /// Kind and version, where objects are kept without them.
        type_meta: Bytes,
        /// How many bytes of an object that replaces.
        skip: usize,
    },
    Protobuf {
        /// The envelope of an object up to its message.
        envelope: Vec<u8>,
    },
}

// === impl Frames ===

impl Frames {
    /// The frames of a mirror.
    pub fn new(spec: &MirrorSpec) -> Self {
        Self(match spec.id.encoding.format {
            Format::Json => Layout::json(spec),
            Format::Protobuf => {
                let type_meta = Message::type_meta(&spec.api_version(), &spec.kind);
                Layout::Protobuf { envelope: Message::typed_envelope(&type_meta).into_bytes() }
            }
        })
    }

    /// Changes.
    pub(super) fn events(&self, events: &[InterestEvent]) -> Segments {
        let mut piece = Segments::default();
        self.push(events.iter().map(|event| (event.kind, &*event.object)), &mut piece);
        piece
    }

    /// Events.
    pub(super) fn push<'a>(
        &self,
        events: impl ExactSizeIterator<Item = (EventKind, &'a Object)>,
        to: &mut Segments,
    ) {
        match &self.0 {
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
                let mut frames = Headed::with_capacity(events.len(), envelope.len() + EVENT_HEAD);
                for (kind, object) in events {
                    let kind = match kind {
                        EventKind::Added => "ADDED",
                        EventKind::Modified => "MODIFIED",
                        EventKind::Deleted => "DELETED",
                    };
                    push_head(frames.head(), (kind, envelope), object.bytes().len());
                    frames.part(object.bytes().clone());
                }
                frames.push(UNKNOWN_TAIL, to);
            }
        }
    }

    /// An ordinary bookmark.
    pub(super) fn bookmark(&self, template: &BookmarkTemplate, at: ResourceVersion) -> Segments {
        self.of_bookmark(template.plain(at))
    }

    /// The bookmark that ends the initial events.
    pub(super) fn end_bookmark(&self, template: &BookmarkTemplate, at: ResourceVersion) -> Segments {
        self.of_bookmark(template.end(at))
    }

    fn of_bookmark(&self, object: Vec<u8>) -> Segments {
        let mut segments = Segments::default();
        match &self.0 {
            Layout::Json { .. } => {
                segments.push(Bytes::from_static(br#"{"type":"BOOKMARK","object":"#));
                segments.push(object.into());
                segments.push(Bytes::from_static(b"}\n"));
            }
            Layout::Protobuf { envelope } => {
                let mut frame = Headed::with_capacity(1, envelope.len() + EVENT_HEAD);
                push_head(frame.head(), ("BOOKMARK", envelope), object.len());
                frame.part(object.into());
                frame.push(UNKNOWN_TAIL, &mut segments);
            }
        }
        segments
    }

    /// The event that ends a watch with this.
    pub(super) fn error(&self, status: &Status) -> Bytes {
        match &self.0 {
            Layout::Json { .. } => status.to_watch_line().into(),
            Layout::Protobuf { .. } => status.to_watch_frame().into(),
        }
    }
}

// === impl Layout ===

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

/// What stands before an object of so many bytes: the length of all, and a `WatchEvent` up to the object's message in its
/// envelope, which begins with the same bytes for all objects.
fn push_head(head: &mut Vec<u8>, (kind, envelope): (&str, &[u8]), object: usize) {
    let raw = envelope.len() + field_bytes(object) + UNKNOWN_TAIL.len();
    let event = field_bytes(kind.len()) + field_bytes(field_bytes(raw));
    // An object is far below 4 GiB: spans in it have 32 bits.
    let length = u32::try_from(event).unwrap_or(u32::MAX);
    head.extend_from_slice(&length.to_be_bytes());
    push_open(head, 1, kind.len());
    head.extend_from_slice(kind.as_bytes());
    push_open(head, 2, field_bytes(raw));
    push_open(head, 1, raw);
    head.extend_from_slice(envelope);
    push_open(head, 2, object);
}

/// What a field below 16 takes whose value has so many bytes.
fn field_bytes(length: usize) -> usize {
    1 + varint_len(length as u64) + length
}

#[cfg(test)]
mod tests {
    use bytes::Buf;
    use weir_core::GroupVersionResource;
    use weir_core::mirror::{JsonForm, MirrorEncoding};
    use weir_core::object::ObjectSchema;
    use weir_core::object::watch_frame::WatchFrame;

    use super::*;

    fn frames() -> Frames {
        let id = GroupVersionResource::new("", "v1", "configmaps").mirrored_as(MirrorEncoding::PROTOBUF);
        let schema = ObjectSchema::bare().into();
        Frames::new(&MirrorSpec {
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

    /// The bytes of kube-apiserver.
    #[test]
    fn a_bookmark_in_protobuf_is_upstreams() {
        let object = b"\x0a\x15\x0a\0\x12\0\x1a\0\"\0*\0\x32\x0512345\x38\0\x42\0";
        let expected = b"\0\0\0\x40\x0a\x08BOOKMARK\x12\x34\x0a\x32k8s\0\x0a\x0f\x0a\x02v1\x12\x09ConfigMap\
            \x12\x17\x0a\x15\x0a\0\x12\0\x1a\0\"\0*\0\x32\x0512345\x38\0\x42\0\x1a\0\"\0";
        assert_eq!(bytes(frames().of_bookmark(object.to_vec())), &expected[..]);
    }

    #[test]
    fn frames_of_all_sizes_are_read_again() {
        for size in [1, 100, 127, 128, 16_000, 17_000, 3 << 20] {
            let metadata = Message::default().text(1, "a").text(5, "u").text(6, "7");
            let object = Message::default().nested(1, &metadata).text(2, &"x".repeat(size)).into_bytes();
            let object = Object::parse(&object, &ObjectSchema::bare()).unwrap();
            let mut segments = Segments::default();
            let kinds = [EventKind::Added, EventKind::Modified, EventKind::Deleted];
            frames().push(kinds.into_iter().map(|kind| (kind, &object)), &mut segments);
            let mut rest = &bytes(segments)[..];
            for kind in ["ADDED", "MODIFIED", "DELETED"] {
                let (frame, behind) = rest.split_at(WatchFrame::length(rest).unwrap());
                let read = WatchFrame::parse(frame).unwrap();
                assert_eq!(
                    (read.kind.as_str(), read.object_of(frame)),
                    (kind, &object.bytes()[..]),
                    "{size}"
                );
                rest = behind;
            }
            assert!(rest.is_empty());
        }
    }
}
