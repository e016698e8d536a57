//! An element of a snapshot: an object, or the entry of one that has not been fetched.

use std::sync::Arc;

use weir_core::message::ShardReadError;
use weir_core::protobuf::varint_len;
use weir_core::{Fingerprint, Object, ObjectEntry, ObjectKey};

#[derive(Debug)]
pub(crate) enum Item {
    Object(Arc<Object>),
    Entry(Box<ObjectEntry>),
}

/// Whether a snapshot asks remote nodes for entries. They pay if the response is made of cached segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transfer {
    Objects,
    Entries,
}

impl Item {
    pub(crate) fn is_entry(&self) -> bool {
        matches!(self, Self::Entry(_))
    }

    /// Drops the object's bytes, which have to be fetched again.
    pub(crate) fn into_entry(self) -> Self {
        Self::Entry(Box::new(ObjectEntry { key: self.key().clone(), fingerprint: self.fingerprint() }))
    }

    pub(crate) fn key(&self) -> &ObjectKey {
        match self {
            Self::Object(object) => object.key(),
            Self::Entry(entry) => &entry.key,
        }
    }

    /// The object's size in bytes.
    pub(crate) fn length(&self) -> usize {
        match self {
            Self::Object(object) => object.bytes().len(),
            Self::Entry(entry) => entry.fingerprint.length,
        }
    }

    /// Its size in a protobuf list: tag, length and content.
    pub(crate) fn list_bytes(&self) -> u64 {
        let length = self.length() as u64;
        1 + varint_len(length) as u64 + length
    }

    pub(crate) fn uid_hash(&self) -> u64 {
        match self {
            Self::Object(object) => object.uid_hash(),
            Self::Entry(entry) => entry.fingerprint.uid_hash,
        }
    }

    pub(crate) fn fingerprint(&self) -> Fingerprint {
        match self {
            Self::Object(object) => Fingerprint::of(object),
            Self::Entry(entry) => entry.fingerprint,
        }
    }
}

pub(crate) fn items_of(objects: Vec<Arc<Object>>) -> Vec<Item> {
    objects.into_iter().map(Item::Object).collect()
}

/// Fails if an entry is left, so that no list is silently short.
pub(crate) fn objects_of(items: Vec<Item>) -> Result<Vec<Arc<Object>>, ShardReadError> {
    let object = |item| match item {
        Item::Object(object) => Ok(object),
        Item::Entry(_) => Err(ShardReadError::Empty),
    };
    items.into_iter().map(object).collect()
}
