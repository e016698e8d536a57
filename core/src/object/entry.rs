//! Stands in for an object whose bytes are on another node.

use super::{Object, ObjectKey};
use crate::hash::digest;
use crate::resource_version::ResourceVersion;

/// Identifies the bytes of one version of one object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint {
    /// The hash of the UID.
    pub uid_hash: u64,
    /// The resourceVersion.
    pub rv: ResourceVersion,
    /// The number of bytes.
    pub length: usize,
    /// A restore, another release or another definition can change the bytes of one resourceVersion.
    pub digest: u64,
}

/// An object without its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectEntry {
    /// Its key.
    pub key: ObjectKey,
    /// Its fingerprint.
    pub fingerprint: Fingerprint,
}

impl Fingerprint {
    /// Reads all of an object's bytes the first time.
    #[inline]
    pub fn of(object: &Object) -> Self {
        let digest = *object.digest.get_or_init(|| digest(&object.bytes));
        Self { uid_hash: object.uid_hash, rv: object.rv, length: object.bytes.len(), digest }
    }
}
