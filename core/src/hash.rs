//! FNV-1a hashes of UIDs and namespaces, and the half-open hash ranges of a `shardSelector`.
//!
//! A range is a client's filter and may have any bounds. weir partitions its own data by [`SlotSet`] instead.
//!
//! [`SlotSet`]: crate::slot::SlotSet

pub(crate) mod finalizer;

use std::fmt;
use std::hash::Hasher;

/// The 64-bit FNV-1a hash of `bytes`, without case folding or a terminator.
pub fn fnv1a64(bytes: &[u8]) -> u64 {
    let mut hasher = fnv::FnvHasher::default();
    hasher.write(bytes);
    hasher.finish()
}

/// Hashes eight bytes per step, which is faster than FNV-1a on a whole mirror. Each step is invertible, so
/// inputs that differ in a single word never collide.
pub(crate) fn digest(bytes: &[u8]) -> u64 {
    const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;
    let mix = |digest: u64, word: u64| {
        let mixed = (digest ^ word).wrapping_mul(FACTOR);
        mixed ^ (mixed >> 32)
    };
    let (words, rest) = bytes.as_chunks::<8>();
    let digest = words.iter().fold(bytes.len() as u64, |digest, word| mix(digest, u64::from_le_bytes(*word)));
    rest.iter().fold(digest, |digest, byte| mix(digest, u64::from(*byte)))
}

/// A half-open range of hashes. The end may be 2^64, so that the range can include `u64::MAX`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct HashRange {
    first: u64,
    last: u64,
}

/// A range's start is not less than its end, or its end exceeds 2^64.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the start of a hash range must be less than its end")]
pub struct EmptyRange;

impl HashRange {
    /// The whole hash space.
    pub const ALL: Self = Self { first: 0, last: u64::MAX };
    /// 2^64, the exclusive end of the hash space.
    pub const END: u128 = 1 << 64;

    /// The range `[start, end)`. Fails if it is empty or `end` exceeds 2^64.
    pub fn new(start: u128, end: u128) -> Result<Self, EmptyRange> {
        if start >= end || end > Self::END {
            return Err(EmptyRange);
        }
        let first = u64::try_from(start).map_err(|_| EmptyRange)?;
        let last = u64::try_from(end - 1).map_err(|_| EmptyRange)?;
        Ok(Self { first, last })
    }

    /// The inclusive start.
    pub const fn start(self) -> u64 {
        self.first
    }

    /// The exclusive end, up to 2^64.
    pub const fn end(self) -> u128 {
        self.last as u128 + 1
    }

    /// Whether `hash` lies in the range.
    pub const fn contains(self, hash: u64) -> bool {
        self.first <= hash && hash <= self.last
    }
}

impl fmt::Display for HashRange {
    /// Formats as `[0x…, 0x…)`, with the hex notation of `shardSelector`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{:#018x}, {:#018x})", self.first, self.end())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_hashes() {
        for (text, hash) in [
            ("", 0xcbf2_9ce4_8422_2325),
            ("a", 0xaf63_dc4c_8601_ec8c),
            ("foobar", 0x8594_4171_f739_67e8),
            ("default", 0xebad_a516_8620_c5fe),
            ("00000000-0000-0000-0000-000000000000", 0x7c38_4c62_18f2_99f1),
            ("ünïcödé", 0x4529_e64c_29e5_69d2),
        ] {
            assert_eq!(fnv1a64(text.as_bytes()), hash, "{text}");
        }
    }

    #[test]
    fn bounds_are_half_open_up_to_two_to_the_64() {
        let upper = HashRange::new(1 << 63, HashRange::END).unwrap();
        assert!(upper.contains(u64::MAX) && upper.contains(1 << 63) && !upper.contains((1 << 63) - 1));

        assert_eq!(HashRange::new(5, 5), Err(EmptyRange));
        assert_eq!(HashRange::new(HashRange::END, HashRange::END + 1), Err(EmptyRange));
    }
}
