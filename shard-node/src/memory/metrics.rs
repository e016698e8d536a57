//! Metrics of the memory limiter.

use prometheus_client::metrics::{counter::Counter, gauge::Gauge};
use prometheus_client::registry::Registry;
use weir_daemon::memory_pressure::RequestClass;

use super::ReclaimStep;

/// The limit, the accounted bytes, and how often each step was taken. Clones share the same values.
#[derive(Clone, Debug, Default)]
pub struct MemoryMetrics {
    pub(super) limit: Gauge,
    pub(super) accounted: Gauge,
    pub(super) responses: Counter,
    pub(super) windows: Counter,
    pub(super) idle_mirrors: Counter,
    pub(super) young_windows: Counter,
    pub(super) abandoned: Counter,
    pub(super) lists: Counter,
    pub(super) watches: Counter,
}

// === impl MemoryMetrics ===

impl MemoryMetrics {
    /// Registers the metrics.
    pub fn register(&self, registry: &mut Registry) {
        let Self {
            limit,
            accounted,
            responses,
            windows,
            idle_mirrors,
            young_windows,
            abandoned,
            lists,
            watches,
        } = self;
        registry.register("memory_limit_bytes", "Memory limit for mirrors, in bytes", limit.clone());
        let help = "Bytes that count against the memory limit";
        registry.register("memory_accounted_bytes", help, accounted.clone());
        let mut add = |name: &str, help: &str, counter: &Counter| {
            registry.register(name, help, counter.clone());
        };
        let help = "Times that shared gzip lists were dropped at the memory limit";
        add("memory_answers_dropped", help, responses);
        add("memory_windows_cut", "Times that windows were trimmed at the memory limit", windows);
        add(
            "memory_mirrors_ended",
            "Times that unused mirrors were stopped at the memory limit",
            idle_mirrors,
        );
        let help = "Times that windows were trimmed below 75 s at the memory limit";
        add("memory_young_windows_cut", help, young_windows);
        add("memory_mirrors_abandoned", "Times that mirrors were abandoned at the memory limit", abandoned);
        add("memory_lists_refused", "Times that the memory limit began to reject new lists", lists);
        add("memory_watches_refused", "Times that the memory limit began to reject new watches", watches);
    }

    pub(super) fn reclaims(&self, step: ReclaimStep) -> &Counter {
        match step {
            ReclaimStep::CachedResponses => &self.responses,
            ReclaimStep::Windows => &self.windows,
            ReclaimStep::IdleMirrors => &self.idle_mirrors,
            ReclaimStep::YoungWindows => &self.young_windows,
            ReclaimStep::LoadingMirrors | ReclaimStep::LoadedMirrors => &self.abandoned,
        }
    }

    pub(super) fn rejections(&self, class: RequestClass) -> &Counter {
        match class {
            RequestClass::Lists => &self.lists,
            RequestClass::Watches => &self.watches,
        }
    }
}
