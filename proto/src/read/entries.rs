//! Snapshot reads that return entries in place of objects.

use bytes::Bytes;
use prost::Message as _;
use weir_core::message::SnapshotChunk;
use weir_core::object::ObjectSchema;
use weir_core::{Fingerprint, Object, ObjectEntry, ObjectKey, ResourceVersion};

use self::package::generated;
use self::package::generated::list_response::Message;
use super::list::{List, ListResponse};
use crate::error::ProtocolError;
use crate::framing::{self, MessageBuffer};
use crate::parts::{convert_all, key, required};
// The generated code looks for the package `weir.v1` here.
use crate::wire as v1;

mod package {
    #[expect(unreachable_pub, reason = "generated")]
    pub(super) mod generated {
        include!("../../generated/entries.rs");
    }
}

/// A chunk of a snapshot, without the objects' bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryChunk {
    /// In key order.
    pub entries: Vec<ObjectEntry>,
    /// The key after which the next chunk starts, or `None` if this is the last chunk.
    pub next: Option<ObjectKey>,
}

/// A message in the response to a request for entries.
#[derive(Debug)]
pub enum EntriesResponse {
    /// The whole response.
    Entries(EntryChunk),
    /// The result is small or an error, or the node is of an earlier release.
    List(ListResponse),
}

impl List {
    /// Encodes the request with its gRPC prefix. With `max_entries` of 0 it is a plain `List`.
    pub fn encode_with_max_entries(&self, max_entries: usize) -> Bytes {
        let list = v1::List::from(self);
        let options = generated::ListOptions { max_entries: max_entries as u64 };
        let length = list.encoded_len() + options.encoded_len();
        let mut framed = Vec::with_capacity(framing::PREFIX_BYTES + length);
        framing::push_prefix(&mut framed, length);
        list.encode(&mut framed).and_then(|()| options.encode(&mut framed)).expect("a vector grows");
        framed.into()
    }

    /// Removes the next request from `buffer`. Returns it with its `max_entries`.
    pub fn pop_with_max_entries(buffer: &mut MessageBuffer) -> Result<Option<(Self, usize)>, ProtocolError> {
        let Some(message) = buffer.pop_bytes()? else { return Ok(None) };
        let max_entries = generated::ListOptions::decode(&*message)?.max_entries;
        Ok(Some((v1::List::decode(message)?.try_into()?, usize::try_from(max_entries).unwrap_or(usize::MAX))))
    }
}

/// Encodes the entries of a chunk, with the gRPC prefix.
pub fn encode_entries(chunk: &SnapshotChunk) -> Bytes {
    let entry = |object: &Object| {
        let Fingerprint { uid_hash, rv, length, digest } = Fingerprint::of(object);
        // An object is below 4 GiB.
        generated::Entry {
            key: object.key().as_str().into(),
            rv: rv.get(),
            uid_hash,
            length: length as u32,
            digest,
        }
    };
    let entries = generated::EntryChunk {
        entries: chunk.objects.iter().map(|object| entry(object)).collect(),
        next: chunk.next.as_ref().map(ObjectKey::to_string).unwrap_or_default(),
        is_last: chunk.next.is_none(),
    };
    framing::encode(&generated::ListResponse { message: Some(Message::Entries(entries)) })
}

impl EntriesResponse {
    /// Removes the next message from `buffer`. Its objects share that buffer.
    pub fn pop(buffer: &mut MessageBuffer, schema: &ObjectSchema) -> Result<Option<Self>, ProtocolError> {
        let Some(generated::ListResponse { message }) = buffer.pop()? else { return Ok(None) };
        let message = match required(message, "list_response.message")? {
            Message::Entries(chunk) => return Ok(Some(Self::Entries(entry_chunk(chunk)?))),
            Message::Chunk(chunk) => v1::list_response::Message::Chunk(chunk),
            Message::Error(error) => v1::list_response::Message::Error(error),
        };
        Ok(Some(Self::List(ListResponse::read_shared(v1::ListResponse { message: Some(message) }, schema)?)))
    }
}

fn entry_chunk(chunk: generated::EntryChunk) -> Result<EntryChunk, ProtocolError> {
    let entry = |generated::Entry { key: text, rv, uid_hash, length, digest }| {
        let fingerprint =
            Fingerprint { uid_hash, rv: ResourceVersion::new(rv), length: length as usize, digest };
        Ok(ObjectEntry { key: key(&text, "entry.key")?, fingerprint })
    };
    let next = (!chunk.is_last).then(|| key(&chunk.next, "entries.next")).transpose()?;
    Ok(EntryChunk { entries: convert_all(chunk.entries, entry)?, next })
}
