//! Encodes a `ListResponse` with a `SnapshotChunk` around the stored objects. The bytes equal those of prost,
//! which would copy the objects.

use bytes::Bytes;
use weir_core::Object;
use weir_core::message::SnapshotChunk;
use weir_core::protobuf::{push_open, push_varint, varint_len};

use crate::buf_list::BufList;
use crate::framing::push_prefix;

/// Field numbers of `ListResponse`, `SnapshotChunk` and `Object`. Each tag takes one byte.
const CHUNK: u32 = 1;
const OBJECTS: u32 = 1;
const NEXT: u32 = 2;
const END: u32 = 3;
const KEY: u32 = 1;
const RV_TAG: u8 = 2 << 3;
const CONTENT: u32 = 3;

/// Smaller objects are copied: h2 writes 16 ranges at a time, and each write ends a TLS record.
const MIN_SHARED_BYTES: usize = 1 << 10;

/// Encodes the message with its gRPC prefix.
pub(super) fn encode(chunk: &SnapshotChunk) -> BufList {
    let (rest_field, rest) = chunk.next.as_ref().map_or((END, ""), |key| (NEXT, key.as_str()));
    let objects_bytes: usize = chunk.objects.iter().map(|object| field_len(object_len(object))).sum();
    let chunk_bytes = objects_bytes + field_len(rest.len());

    // All bytes but the shared objects, and the offset at which each of those belongs.
    let mut own = Vec::new();
    let mut shared = Vec::with_capacity(chunk.objects.len());
    push_prefix(&mut own, field_len(chunk_bytes));
    push_open(&mut own, CHUNK, chunk_bytes);
    for object in &chunk.objects {
        push_object_head(&mut own, object);
        if object.bytes().len() < MIN_SHARED_BYTES {
            own.extend_from_slice(object.bytes());
        } else {
            shared.push((own.len(), object.bytes().clone()));
        }
    }
    push_open(&mut own, rest_field, rest.len());
    own.extend_from_slice(rest.as_bytes());

    let own = Bytes::from(own);
    let mut message = BufList::default();
    let mut start = 0;
    for (end, content) in shared {
        message.push(own.slice(start..end));
        message.push(content);
        start = end;
    }
    message.push(own.slice(start..));
    message
}

/// Appends an element of `objects`, up to its content.
fn push_object_head(to: &mut Vec<u8>, object: &Object) {
    let key = object.key().as_str();
    push_open(to, OBJECTS, object_len(object));
    push_open(to, KEY, key.len());
    to.extend_from_slice(key.as_bytes());
    if !object.rv().is_zero() {
        to.push(RV_TAG);
        push_varint(to, object.rv().get());
    }
    push_open(to, CONTENT, object.bytes().len());
}

fn object_len(object: &Object) -> usize {
    let rv = if object.rv().is_zero() { 0 } else { 1 + varint_len(object.rv().get()) };
    field_len(object.key().as_str().len()) + rv + field_len(object.bytes().len())
}

/// The encoded size of a field with a value of `length` bytes.
fn field_len(length: usize) -> usize {
    1 + varint_len(length as u64) + length
}
