//! Partitions the hash space into 256 equal slots. A shard is a set of slots. Slots are never split or
//! merged, so changing the number of shards only reassigns them.

use std::fmt;

use crate::hash::{HashRange, fnv1a64};

/// One 256th of the hash space, identified by the top eight bits of a hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slot(u8);

/// A set of slots, stored as a bitmap.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct SlotSet([u64; 4]);

impl Slot {
    /// The number of slots.
    pub const COUNT: usize = 256;

    /// The slot with this number.
    pub const fn new(number: u8) -> Self {
        Self(number)
    }

    /// The slot that contains `hash`.
    pub const fn of(hash: u64) -> Self {
        Self((hash >> 56) as u8)
    }

    /// The slot's number, for use as an index.
    pub const fn index(self) -> usize {
        self.0 as usize
    }

    /// The slot of the object with this UID.
    pub fn of_uid(uid: &str) -> Self {
        Self::of(fnv1a64(uid.as_bytes()))
    }
}

impl SlotSet {
    /// The empty set.
    pub const EMPTY: Self = Self([0; 4]);
    /// The set of all slots.
    pub const ALL: Self = Self([u64::MAX; 4]);
    /// The size of the bitmap in bytes.
    pub const BYTES: usize = Slot::COUNT / 8;

    /// The slots `first..=last`. Empty if `last` is less than `first`.
    pub fn run(first: Slot, last: Slot) -> Self {
        let mut set = Self::EMPTY;
        for number in first.0..=last.0 {
            set.insert(Slot(number));
        }
        set
    }

    /// The contiguous slots of shard `index` out of `count` near-equal shards. `count` must be from 1 to 256.
    pub fn of_shard(index: usize, count: usize) -> Self {
        let bound = |i: usize| i * Slot::COUNT / count;
        let first = bound(index);
        let end = bound(index + 1);
        match (u8::try_from(first), u8::try_from(end.saturating_sub(1))) {
            (Ok(first), Ok(last)) if end > usize::from(first) => Self::run(Slot(first), Slot(last)),
            _ => Self::EMPTY,
        }
    }

    /// Encodes the set as a bitmap: slot `n` is bit `n % 8` of byte `n / 8`, least significant bit first.
    pub fn to_bits(&self) -> [u8; Self::BYTES] {
        let mut bits = [0; Self::BYTES];
        for (bytes, word) in bits.as_chunks_mut().0.iter_mut().zip(self.0) {
            *bytes = word.to_le_bytes();
        }
        bits
    }

    /// Decodes the output of [`Self::to_bits`].
    pub fn from_bits(bits: &[u8; Self::BYTES]) -> Self {
        let words = bits.as_chunks().0;
        Self(std::array::from_fn(|i| u64::from_le_bytes(words[i])))
    }

    /// Adds a slot.
    pub fn insert(&mut self, slot: Slot) {
        self.0[usize::from(slot.0 >> 6)] |= 1 << (slot.0 & 63);
    }

    /// Whether the slot is in the set.
    pub const fn contains(&self, slot: Slot) -> bool {
        self.0[(slot.0 >> 6) as usize] & (1 << (slot.0 & 63)) != 0
    }

    /// Whether this set is a superset of `other`.
    pub fn covers(&self, other: &Self) -> bool {
        self.0.iter().zip(other.0).all(|(ours, theirs)| theirs & !ours == 0)
    }

    /// The slots in both sets.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        Self(std::array::from_fn(|i| self.0[i] & other.0[i]))
    }

    /// The slots in either set.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        Self(std::array::from_fn(|i| self.0[i] | other.0[i]))
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.0 == [0; 4]
    }

    /// The number of slots in the set.
    pub fn len(&self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }
}

impl fmt::Debug for SlotSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d] = self.0;
        write!(f, "SlotSet({d:016x}{c:016x}{b:016x}{a:016x})")
    }
}

impl HashRange {
    /// The slots that overlap the range.
    pub(crate) fn slots(self) -> SlotSet {
        SlotSet::run(Slot::of(self.start()), Slot::of((self.end() - 1) as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_partition_the_slots_for_every_count() {
        for count in 1..=Slot::COUNT {
            let mut seen = SlotSet::EMPTY;
            for index in 0..count {
                let shard = SlotSet::of_shard(index, count);
                assert!(!shard.is_empty(), "{index} of {count}");
                assert!(seen.intersection(&shard).is_empty(), "{index} of {count}");
                seen = seen.union(&shard);
            }
            assert_eq!(seen, SlotSet::ALL, "{count}");
        }
    }

    #[test]
    fn bitmap_is_in_slot_order() {
        let mut set = SlotSet::EMPTY;
        for (slot, byte, bit) in [(0, 0, 1), (9, 1, 2), (70, 8, 64), (255, 31, 128)] {
            set.insert(Slot::new(slot));
            assert_eq!(set.to_bits()[byte], bit, "{slot}");
        }
        assert_eq!(SlotSet::from_bits(&set.to_bits()), set);
    }

    #[test]
    fn hash_range_maps_to_overlapping_slots() {
        let upper = HashRange::new(1 << 63, HashRange::END).unwrap();
        assert_eq!(upper.slots(), SlotSet::run(Slot::new(128), Slot::new(255)));
    }

    #[test]
    fn covers_means_superset() {
        let half = SlotSet::of_shard(0, 2);
        assert!(SlotSet::ALL.covers(&half) && !half.covers(&SlotSet::ALL) && half.covers(&SlotSet::EMPTY));
        assert_eq!(half.len(), 128);
    }
}
