//! Protobuf envelopes for lists and objects.

use std::sync::Arc;

use bytes::Bytes;
use weir_core::Object;
use weir_core::mirror::{MirrorFacts, MirrorSpec};
use weir_core::protobuf::{Message, UNKNOWN_TAIL, push_open};

use super::{Envelope, ListMeta};
use crate::response::body::Segments;
use crate::response::prefixed::PrefixedBatch;

/// Field numbers common to all list types.
const METADATA: u32 = 1;
const ITEMS: u32 = 2;
/// The maximum item header size: a tag and the length of an object below 4 GiB.
const MAX_ITEM_HEADER: usize = 6;

/// Builds a list's envelope. It declares the total length, so `items` must be the items' size in bytes.
pub(super) fn envelope(
    spec: &MirrorSpec,
    facts: &MirrorFacts,
    meta: &ListMeta,
    items: Option<u64>,
) -> Envelope {
    let bytes = items.unwrap_or_default();
    let metadata = Message::default().nested(METADATA, &metadata(meta)).into_bytes();
    let type_meta = Message::type_meta(&spec.api_version(), &facts.list_kind);
    let length = metadata.len() + usize::try_from(bytes).unwrap_or(usize::MAX);
    let mut head = Message::envelope(&type_meta, length);
    head.extend_from_slice(&metadata);
    Envelope { head: head.into(), tail: Bytes::from_static(UNKNOWN_TAIL), declared_bytes: Some(bytes) }
}

pub(super) fn object(spec: &MirrorSpec, object: &Object) -> Segments {
    let type_meta = Message::type_meta(&spec.api_version(), &spec.kind);
    let mut segments = Segments::from(Bytes::from(Message::envelope(&type_meta, object.bytes().len())));
    segments.push(object.bytes().clone());
    segments.push(Bytes::from_static(UNKNOWN_TAIL));
    segments
}

pub(super) fn push_items(objects: &[Arc<Object>], chunk: &mut Segments) {
    let mut items = PrefixedBatch::with_capacity(objects.len(), MAX_ITEM_HEADER);
    for object in objects {
        push_open(items.header(), ITEMS, object.bytes().len());
        items.part(object.bytes().clone());
    }
    items.push(b"", chunk);
}

/// Encodes `ListMeta`, including the empty fields that upstream always writes.
fn metadata(meta: &ListMeta) -> Message {
    let ListMeta { at, continue_token, remaining, shard } = meta;
    let message = Message::default().text(1, "").text(2, &at.to_string()).text(3, continue_token);
    let message = remaining.iter().fold(message, |message, count| message.number(4, *count as u64));
    shard.iter().fold(message, |message, selector| message.nested(5, &Message::default().text(1, selector)))
}
