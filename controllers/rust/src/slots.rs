//! Slots: the hash of a uid, and sets of slots with their two text forms.

use std::fmt;
use std::hash::Hasher;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

pub(crate) const SLOT_COUNT: usize = 256;

/// Returns the slot of a uid: the top byte of its 64-bit FNV-1a hash.
///
/// ```
/// assert_eq!(weir_sharding::slot_of("a"), 0xaf);
/// ```
pub fn slot_of(uid: &str) -> u8 {
    slot_of_hash(hash_of(uid))
}

pub(crate) fn hash_of(uid: &str) -> u64 {
    let mut hasher = fnv::FnvHasher::default();
    hasher.write(uid.as_bytes());
    hasher.finish()
}

pub(crate) fn slot_of_hash(hash: u64) -> u8 {
    hash.to_be_bytes()[0]
}

/// A set of slots. The Lease has it as text, for example `128-200,255`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Slots([u64; 4]);

impl Slots {
    pub(crate) const ALL: Self = Self([u64::MAX; 4]);

    pub(crate) fn has(self, slot: u8) -> bool {
        self.0[usize::from(slot / 64)] & (1 << (slot % 64)) != 0
    }

    pub(crate) fn len(self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    pub(crate) fn is_empty(self) -> bool {
        self == Self::default()
    }

    pub(crate) fn with(mut self, slot: u8) -> Self {
        self.0[usize::from(slot / 64)] |= 1 << (slot % 64);
        self
    }

    pub(crate) fn union(self, other: Self) -> Self {
        Self(std::array::from_fn(|i| self.0[i] | other.0[i]))
    }

    pub(crate) fn minus(self, other: Self) -> Self {
        Self(std::array::from_fn(|i| self.0[i] & !other.0[i]))
    }

    pub(crate) fn intersect(self, other: Self) -> Self {
        self.minus(self.minus(other))
    }

    /// The slots in ascending order.
    pub(crate) fn iter(self) -> impl Iterator<Item = u8> {
        (0..=u8::MAX).filter(move |&slot| self.has(slot))
    }

    pub(crate) fn lowest(self, count: usize) -> Self {
        self.iter().take(count).collect()
    }

    fn runs(self) -> Vec<RangeInclusive<u8>> {
        let mut runs: Vec<RangeInclusive<u8>> = Vec::new();
        for slot in self.iter() {
            match runs.last_mut() {
                Some(run) if *run.end() + 1 == slot => *run = *run.start()..=slot,
                _ => runs.push(slot..=slot),
            }
        }
        runs
    }

    /// A `shardSelector` with one term for each run of adjacent slots.
    pub(crate) fn selector(self, field: &str) -> String {
        let terms = self.runs().into_iter().map(|run| {
            let start = u128::from(*run.start()) << 56;
            let end = (u128::from(*run.end()) + 1) << 56;
            format!("shardRange({field}, '0x{start:016x}', '0x{end:016x}')")
        });
        terms.collect::<Vec<_>>().join(" || ")
    }
}

impl FromIterator<u8> for Slots {
    fn from_iter<I: IntoIterator<Item = u8>>(slots: I) -> Self {
        slots.into_iter().fold(Self::default(), Self::with)
    }
}

impl fmt::Display for Slots {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, run) in self.runs().iter().enumerate() {
            write!(f, "{}{}", if index == 0 { "" } else { "," }, run.start())?;
            if run.start() != run.end() {
                write!(f, "-{}", run.end())?;
            }
        }
        Ok(())
    }
}

impl From<Slots> for String {
    fn from(slots: Slots) -> Self {
        slots.to_string()
    }
}

impl TryFrom<String> for Slots {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        let number = |digits: &str| digits.parse::<u8>().ok().filter(|_| !digits.starts_with('+'));
        text.split(',').try_fold(Self::default(), |slots, part| {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            match (number(first), number(last)) {
                (Some(first), Some(last)) if first <= last => Ok(slots.union((first..=last).collect())),
                _ => Err(format!("{part:?} is not a slot from 0 to 255 or a range of slots")),
            }
        })
    }
}
