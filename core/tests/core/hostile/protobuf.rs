//! Fuzz check for protobuf from upstream: objects, lists and watch events.

use std::sync::LazyLock;

use weir_core::mirror::{BookmarkTemplate, Format, Representation};
use weir_core::object::list_reader::{ListEnvelope, ListReader};
use weir_core::object::watch_frame::WatchFrame;
use weir_core::object::{Object, ObjectSchema};
use weir_core::selector::FieldTable;
use weir_core::{GroupVersionResource, ResourceVersion};

static PODS: LazyLock<ObjectSchema> = LazyLock::new(|| {
    let pods = FieldTable::of(&GroupVersionResource::new("", "v1", "pods"), None);
    ObjectSchema::of(pods, Representation::PROTOBUF).expect("pods have protobuf")
});

/// Parses `input` as an object, a bookmark, a watch event and a list.
pub(crate) fn check(input: &[u8]) {
    object(input);
    let _ = BookmarkTemplate::of_end_bookmark(input, Format::Protobuf);
    if let Ok(frame) = WatchFrame::parse(input) {
        object(frame.object_of(input));
    }
    list(input);
}

/// An accepted object must still parse after its resourceVersion is replaced.
fn object(bytes: &[u8]) {
    let Ok(object) = Object::parse(bytes, &PODS) else { return };
    for version in [7, u64::MAX].map(ResourceVersion::new) {
        let written = object.with_rv(version);
        let reparsed = Object::parse(written.bytes(), &PODS).expect("the rewritten object parses");
        assert_eq!((reparsed.rv(), reparsed.key(), reparsed.uid()), (version, object.key(), object.uid()));
    }
}

/// A list must parse the same however it is chunked.
fn list(body: &[u8]) {
    let whole = read(body, body.len().max(1));
    for size in [1, 7] {
        assert_eq!(read(body, size), whole, "chunks of {size} bytes");
    }
}

fn read(body: &[u8], size: usize) -> Option<(Vec<Vec<u8>>, ListEnvelope)> {
    let mut reader = ListReader::new(Format::Protobuf);
    let mut items = Vec::new();
    for chunk in body.chunks(size) {
        reader.push(chunk);
        while let Some(item) = reader.next_item().ok()? {
            items.push(item.to_vec());
        }
    }
    Some((items, reader.finish().ok()?))
}
