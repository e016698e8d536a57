//! Chunks of a snapshot that have entries in place of objects.

use weir_core::message::SnapshotChunk;
use weir_core::{Fingerprint, Object, ObjectEntry, ObjectKey, ResourceVersion};

use crate::error::ProtocolError;
use crate::parts::{convert_all, key};
use crate::wire;

/// A chunk of a snapshot, without the objects' bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryChunk {
    /// In key order.
    pub entries: Vec<ObjectEntry>,
    /// The key after which the next chunk starts, or `None` if this is the last chunk.
    pub next: Option<ObjectKey>,
}

impl EntryChunk {
    /// The entries of a chunk's objects.
    pub fn of(chunk: &SnapshotChunk) -> Self {
        let entry =
            |object: &Object| ObjectEntry { key: object.key().clone(), fingerprint: Fingerprint::of(object) };
        Self { entries: chunk.objects.iter().map(|object| entry(object)).collect(), next: chunk.next.clone() }
    }
}

impl From<&EntryChunk> for wire::EntryChunk {
    fn from(EntryChunk { entries, next }: &EntryChunk) -> Self {
        let entry = |entry: &ObjectEntry| {
            let Fingerprint { uid_hash, rv, length, digest } = entry.fingerprint;
            // An object is below 4 GiB.
            let length = length as u32;
            wire::ObjectEntry { key: entry.key.as_str().into(), rv: rv.get(), uid_hash, length, digest }
        };
        Self {
            entries: entries.iter().map(entry).collect(),
            next: next.as_ref().map_or_default(ObjectKey::to_string),
            is_last: next.is_none(),
        }
    }
}

impl TryFrom<wire::EntryChunk> for EntryChunk {
    type Error = ProtocolError;

    fn try_from(chunk: wire::EntryChunk) -> Result<Self, ProtocolError> {
        let entry = |wire::ObjectEntry { key: text, rv, uid_hash, length, digest }| {
            let fingerprint =
                Fingerprint { uid_hash, rv: ResourceVersion::new(rv), length: length as usize, digest };
            Ok(ObjectEntry { key: key(&text, "entry.key")?, fingerprint })
        };
        let next = (!chunk.is_last).then(|| key(&chunk.next, "entries.next")).transpose()?;
        Ok(Self { entries: convert_all(chunk.entries, entry)?, next })
    }
}
