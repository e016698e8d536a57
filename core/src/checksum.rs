//! A checksum over the keys, uids and resourceVersions of a set of objects, by which a shard is compared with
//! a metadata-only list. Shard nodes exchange it, so the function must stay the same across releases.

use crate::hash::fnv1a64;
use crate::object::ObjectKey;
use crate::resource_version::ResourceVersion;

/// The wrapping sum of one hash per object: independent of order, and additive over disjoint sets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checksum(u64);

impl Checksum {
    /// The checksum with this value.
    pub const fn new(value: u64) -> Self {
        Self(value)
    }

    /// Its value.
    pub const fn get(self) -> u64 {
        self.0
    }

    /// Adds one object.
    pub fn insert(&mut self, key: &ObjectKey, uid: &str, rv: ResourceVersion) {
        let parts = [fnv1a64(key.as_str().as_bytes()), fnv1a64(uid.as_bytes()), rv.get()];
        let hash = parts.into_iter().fold(0, |hash, part| mix(hash ^ part));
        self.0 = self.0.wrapping_add(hash);
    }
}

impl std::iter::Sum for Checksum {
    fn sum<I: Iterator<Item = Self>>(checksums: I) -> Self {
        Self(checksums.fold(0, |sum, checksum| sum.wrapping_add(checksum.0)))
    }
}

/// The finalizer of SplitMix64. Without it, differences of two objects could cancel in the sum.
fn mix(value: u64) -> u64 {
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checksum(objects: &[(&str, &str, u64)]) -> Checksum {
        let mut checksum = Checksum::default();
        for (name, uid, rv) in objects {
            checksum.insert(&ObjectKey::new("n", name), uid, ResourceVersion::new(*rv));
        }
        checksum
    }

    #[test]
    fn order_and_partitioning_do_not_matter() {
        let objects = [("a", "1", 5), ("b", "2", 6)];
        assert_eq!(checksum(&objects), checksum(&[objects[1], objects[0]]));
        assert_eq!(checksum(&objects), objects.chunks(1).map(checksum).sum::<Checksum>());
    }

    #[test]
    fn every_key_uid_and_revision_counts() {
        let first = ("a", "1", 5);
        let expected = checksum(&[first, ("b", "2", 6)]);
        for other in [
            &[first][..],
            &[first, ("c", "2", 6)],
            &[first, ("b", "3", 6)],
            &[first, ("b", "2", 7)],
            &[("a", "1", 6), ("b", "2", 5)],
            &[("a", "2", 5), ("b", "1", 6)],
        ] {
            assert_ne!(checksum(other), expected, "{other:?}");
        }
    }
}
