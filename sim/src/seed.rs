//! The only source of randomness. UIDs, name suffixes, churn and fault plans derive from a seed, so a run is
//! reproducible as long as calls happen in the same order.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// A deterministic random number generator.
#[derive(Debug)]
pub struct Seed(StdRng);

impl Seed {
    /// Creates a generator from a seed value.
    pub fn new(number: u64) -> Self {
        Self(StdRng::seed_from_u64(number))
    }

    /// A number in `0..bound`; 0 for an empty range.
    pub fn below(&mut self, bound: usize) -> usize {
        if bound == 0 { 0 } else { self.0.random_range(0..bound) }
    }

    /// Returns true with a probability of `percent` %.
    pub fn percent(&mut self, percent: u32) -> bool {
        self.0.random_range(0..100) < percent
    }

    /// A random element; `None` for an empty slice.
    pub fn pick<'a, T>(&mut self, from: &'a [T]) -> Option<&'a T> {
        from.get(self.below(from.len()))
    }

    /// A uid in the form of a random (version 4) UUID.
    pub(crate) fn uid(&mut self) -> String {
        let bits: u128 = self.0.random();
        uuid::Builder::from_random_bytes(bits.to_be_bytes()).into_uuid().to_string()
    }

    /// Five characters, as the server appends to generateName.
    pub(crate) fn suffix(&mut self) -> String {
        self.text(5)
    }

    /// A random string from the alphabet that kube-apiserver uses for generated names.
    pub(crate) fn text(&mut self, length: usize) -> String {
        const ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
        (0..length).map(|_| char::from(ALPHABET[self.below(ALPHABET.len())])).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uids_are_version_4_and_deterministic() {
        let mut first = Seed::new(7);
        let mut second = Seed::new(7);
        for _ in 0..100 {
            let uid = first.uid();
            assert_eq!(uid, second.uid());
            assert_eq!((uid.len(), &uid[14..15]), (36, "4"), "{uid}");
            assert!("89ab".contains(&uid[19..20]), "{uid}");
        }
    }
}
