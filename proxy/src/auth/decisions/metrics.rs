//! Counts authorization decisions by their source.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

/// The values of the label `how`, in the order of [`DecisionSource`].
const LABELS: [&str; 7] = ["asked", "remembered", "shared", "grace", "unreachable", "undecided", "crowded"];

/// The source of a request's decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::auth) enum DecisionSource {
    /// A new access review.
    Reviewed,
    /// The cache.
    Cached,
    /// A concurrent request's review.
    Shared,
    /// An expired decision, used because upstream is unreachable.
    Grace,
    /// None: upstream is unreachable and nothing usable is cached.
    Unreachable,
    /// None: the review was inconclusive.
    Undecided,
    /// None: the review limiter timed out.
    QueueTimeout,
}

/// Decision counters. Clones share the values.
#[derive(Clone, Debug)]
pub(crate) struct DecisionMetrics {
    family: Family<[(&'static str, &'static str); 1], Counter>,
    /// The family's counters, indexed by [`DecisionSource`] to avoid a lookup per request.
    counters: [Counter; 7],
}

impl DecisionMetrics {
    /// Registers the metrics.
    pub(in crate::auth) fn register(&self, registry: &mut Registry) {
        registry.register(
            "decisions",
            "Authorization decisions by source; grace, unreachable and undecided are counted in addition to asked or shared",
            self.family.clone(),
        );
    }

    pub(in crate::auth) fn count(&self, source: DecisionSource) {
        self.counters[source as usize].inc();
    }

    #[cfg(test)]
    pub(in crate::auth) fn get(&self, source: DecisionSource) -> u64 {
        self.counters[source as usize].get()
    }
}

impl Default for DecisionMetrics {
    fn default() -> Self {
        let family = Family::<[(&'static str, &'static str); 1], Counter>::default();
        let counters = LABELS.map(|label| family.get_or_create(&[("how", label)]).clone());
        Self { family, counters }
    }
}
