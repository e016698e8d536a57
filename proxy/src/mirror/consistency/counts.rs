//! Consistency check metrics.

use prometheus_client::metrics::{counter::Counter, family::Family};
use prometheus_client::registry::Registry;
use weir_core::GroupResource;

/// The `resource` label, with at most one value per mirror.
type Label = [(&'static str, String); 1];

/// Consistency check metrics by resource. Clones share the values.
#[derive(Clone, Debug, Default)]
pub(crate) struct CheckMetrics {
    checks: Family<Label, Counter>,
    failures: Family<Label, Counter>,
}

/// The counters of one resource.
#[derive(Clone, Debug, Default)]
pub(crate) struct CheckCounts {
    /// Conclusive checks.
    pub(crate) checks: Counter,
    /// Checks that found a difference from upstream.
    pub(crate) failures: Counter,
}

impl CheckMetrics {
    /// Registers the metrics.
    pub(crate) fn register(&self, registry: &mut Registry) {
        let Self { checks, failures } = self;
        registry.register(
            "self_checks",
            "Completed consistency checks of a mirror against the apiserver",
            checks.clone(),
        );
        registry.register(
            "self_check_failures",
            "Consistency checks that found a difference from the apiserver",
            failures.clone(),
        );
    }

    /// The counters for `resource`.
    pub(crate) fn of(&self, resource: &GroupResource) -> CheckCounts {
        let label = [("resource", resource.to_string())];
        let of = |family: &Family<Label, Counter>| family.get_or_create(&label).clone();
        CheckCounts { checks: of(&self.checks), failures: of(&self.failures) }
    }
}
