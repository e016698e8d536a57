//! Tracks which kube-apiserver release serialized the cached objects.
//!
//! Two releases can serialize a built-in object differently at the same resourceVersion, because the newer
//! one adds a default. Most kinds are unaffected, so the version alone proves nothing. Instead, weir compares
//! a digest of the whole mirror, a [`MirrorDigest`].

use std::fmt;
use std::num::NonZeroU64;

use crate::hash::{digest, fnv1a64};
use crate::object::Object;
use crate::resource_version::ResourceVersion;
use crate::slot::{Slot, SlotSet};

/// Identifies a kube-apiserver release by a hash of its version string.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Release(NonZeroU64);

/// The release that serialized a node's cached objects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ContentRelease {
    /// Not known. Assumed to be the release that serializes the next messages.
    #[default]
    Unknown,
    /// A known release.
    Release(Release),
    /// A release whose digest differed from the current one's. A relist must replace the objects.
    Others,
}

/// A digest of a mirror's objects at one resourceVersion, as one release serializes them. It has one sum per
/// slot, so that each shard can compare its own part.
#[derive(Clone, PartialEq, Eq)]
pub struct MirrorDigest {
    at: ResourceVersion,
    sums: Box<[u64; Slot::COUNT]>,
}

/// Tells a shard node which release serializes the objects that follow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReleaseAnnouncement {
    /// The release.
    pub release: Release,
    /// The new release's digest of everything sent so far. `None` if the receiver holds no objects from
    /// another release.
    pub digest: Option<MirrorDigest>,
}

impl Release {
    /// The release with this version string.
    pub fn named(version: &str) -> Self {
        Self(NonZeroU64::new(fnv1a64(version.as_bytes())).unwrap_or(NonZeroU64::MIN))
    }

    /// Wraps a number from [`Self::get`]. Returns `None` for 0.
    pub fn new(number: u64) -> Option<Self> {
        NonZeroU64::new(number).map(Self)
    }

    /// The hash of the version string.
    pub const fn get(self) -> u64 {
        self.0.get()
    }
}

impl ContentRelease {
    /// Whether both are equal or either is unknown.
    pub fn is_compatible_with(self, other: Self) -> bool {
        self == other || [self, other].contains(&Self::Unknown)
    }
}

impl MirrorDigest {
    /// The digest of an empty mirror at `at`.
    pub fn new(at: ResourceVersion) -> Self {
        Self::of_sums(at, Box::new([0; Slot::COUNT]))
    }

    /// Builds a digest from its per-slot sums.
    pub const fn of_sums(at: ResourceVersion, sums: Box<[u64; Slot::COUNT]>) -> Self {
        Self { at, sums }
    }

    /// The resourceVersion that the digest describes.
    pub const fn at(&self) -> ResourceVersion {
        self.at
    }

    /// The sum of each slot.
    pub fn sums(&self) -> &[u64; Slot::COUNT] {
        &self.sums
    }

    /// Adds an object. The result does not depend on the order of calls.
    pub fn add(&mut self, object: &Object) {
        let sum = &mut self.sums[object.slot().index()];
        *sum = sum.wrapping_add(digest(object.bytes()));
    }

    /// Whether both digests are equal in all of `slots`.
    pub fn is_same_in(&self, slots: &SlotSet, other: &Self) -> bool {
        let is_same = |slot: u8| self.sums[usize::from(slot)] == other.sums[usize::from(slot)];
        (0..=u8::MAX).all(|slot| !slots.contains(Slot::new(slot)) || is_same(slot))
    }
}

impl fmt::Debug for MirrorDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = self.sums.iter().fold(0, |all: u64, sum| all.rotate_left(1) ^ sum);
        write!(f, "MirrorDigest({all:016x} at {})", self.at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::ObjectSchema;

    fn object(name: &str, rest: &str) -> Object {
        let json = format!(
            r#"{{"metadata":{{"name":"{name}","uid":"{name}","resourceVersion":"7"}},"spec":{{{rest}}}}}"#
        );
        Object::parse(json.as_bytes(), &ObjectSchema::bare()).unwrap()
    }

    fn mirror_digest(objects: &[&Object]) -> MirrorDigest {
        let mut mirror_digest = MirrorDigest::new(ResourceVersion::new(9));
        objects.iter().for_each(|object| mirror_digest.add(object));
        mirror_digest
    }

    #[test]
    fn digest_ignores_order_and_differs_only_in_changed_slots() {
        let a = object("a", "");
        let b = object("other", "");
        let other = object("other", r#""new":true"#);
        assert_ne!(a.slot(), b.slot());
        let before = mirror_digest(&[&a, &b]);
        let after = mirror_digest(&[&a, &other]);
        assert_eq!(before, mirror_digest(&[&b, &a]));
        assert!(!before.is_same_in(&SlotSet::ALL, &after));
        for object in [&a, &b] {
            let slots = SlotSet::run(object.slot(), object.slot());
            assert_eq!(before.is_same_in(&slots, &after), object.key() == a.key());
        }
        assert!(
            !before.is_same_in(&SlotSet::ALL, &mirror_digest(&[&a])),
            "a missing object changes the digest"
        );
    }

    #[test]
    fn digest_depends_on_every_byte() {
        let bytes: Vec<u8> = (0..21).collect();
        for index in 0..bytes.len() {
            let mut other = bytes.clone();
            other[index] ^= 0x20;
            assert_ne!(digest(&bytes), digest(&other), "{index}");
        }
        assert_ne!(digest(&[0; 8]), digest(&[0; 9]));
    }

    #[test]
    fn release_is_identified_by_version_string() {
        let [older, newer] = ["v1.36.3", "v1.37.2"].map(Release::named);
        assert_ne!(older, newer);
        assert_eq!(Release::new(older.get()), Some(older));
        assert_eq!(Release::new(0), None);
    }
}
