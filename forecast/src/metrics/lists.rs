//! Divides the lists of one resource into those that a mirror surely serves, and the uncertain rest.
//!
//! A mirror serves a list that needs no proof, and a large one. It serves a small consistent list only to a fleet.
//! Metrics show neither clients nor the size of each list, but only sums. So as many objects as the sums allow are
//! taken to be in small consistent lists.

use weir_reads::rules::{MAX_DIRECT_OBJECTS, REPEATED_LISTS};

use super::counts::Counter;
use super::interval::Interval;
use super::weights::ApiserverWeights;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Lists {
    pub(super) requests: f64,
    pub(super) objects: f64,
}

impl Lists {
    pub(super) fn time(self, weights: &ApiserverWeights) -> f64 {
        self.requests * weights.list + self.objects * weights.listed_object
    }
}

pub(super) struct DividedLists {
    pub(super) served: Lists,
    /// The served lists that need a proof.
    pub(super) proofs: f64,
    pub(super) uncertain: Lists,
}

impl DividedLists {
    pub(super) fn new(resource: &str, interval: &Interval) -> Self {
        let count = |counter| interval.counts.get(resource, counter);
        let requests = count(Counter::Lists);
        let objects = count(Counter::ListedFromCache).max(count(Counter::ListedFromStorage));
        if requests < REPEATED_LISTS.count as f64 {
            return Self { served: Lists::default(), proofs: 0.0, uncertain: Lists { requests, objects } };
        }
        let from_cache = count(Counter::CacheLists).max(count(Counter::StorageListsFromCache));
        let without_proof = match interval.counts_consistent_lists {
            true => (from_cache - count(Counter::ConsistentLists)).clamp(0.0, requests),
            false => 0.0,
        };
        let consistent = requests - without_proof;
        // The number of objects is up to a minute old.
        let largest = interval.open.get(resource, Counter::Objects).max(objects / requests);
        let largest_small = largest.min(MAX_DIRECT_OBJECTS as f64);
        // The objects that fit into no other list must be in large consistent lists.
        let excess = objects - without_proof * largest - consistent * largest_small;
        let large = (excess / (largest - largest_small).max(1.0)).clamp(0.0, consistent);
        let small = consistent - large;
        let uncertain = Lists { requests: small, objects: objects.min(small * largest_small) };
        let served = Lists { requests: requests - small, objects: objects - uncertain.objects };
        Self { served, proofs: large, uncertain }
    }
}
