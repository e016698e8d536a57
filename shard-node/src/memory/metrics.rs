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
    pub(super) ceiling: Gauge,
    pub(super) shortages: Counter,
    pub(super) responses: Counter,
    pub(super) windows: Counter,
    pub(super) idle_mirrors: Counter,
    pub(super) young_windows: Counter,
    pub(super) reloaded: Counter,
    pub(super) abandoned: Counter,
    pub(super) lists: Counter,
    pub(super) watches: Counter,
}

impl MemoryMetrics {
    /// Registers the metrics.
    pub fn register(&self, registry: &mut Registry) {
        registry.register("memory_limit_bytes", "Memory limit for mirrors, in bytes", self.limit.clone());
        let help = "Bytes that count against the memory limit";
        registry.register("memory_accounted_bytes", help, self.accounted.clone());
        let help = "Ceiling for the heap and the sockets of the whole process, in bytes";
        registry.register("memory_ceiling_bytes", help, self.ceiling.clone());
        let help = "Checks that found the process above its ceiling, so that stalled responses were aborted";
        registry.register("memory_ceiling_exceeded", help, self.shortages.clone());
        for (name, event, counter) in [
            ("memory_answers_dropped", "shared gzip segments were dropped", &self.responses),
            ("memory_windows_cut", "windows were trimmed", &self.windows),
            ("memory_mirrors_ended", "unused mirrors were stopped", &self.idle_mirrors),
            ("memory_young_windows_cut", "windows were trimmed below 75 s", &self.young_windows),
            (
                "memory_mirrors_reloaded",
                "mirrors were emptied to make room for their new list",
                &self.reloaded,
            ),
            ("memory_mirrors_abandoned", "mirrors were abandoned", &self.abandoned),
        ] {
            registry.register(name, format!("Times that {event} at the memory limit"), counter.clone());
        }
        let help = "Times that the memory limit began to keep new lists from mirrors";
        registry.register("memory_lists_refused", help, self.lists.clone());
        let help = "Times that the memory limit began to reject new watches";
        registry.register("memory_watches_refused", help, self.watches.clone());
    }

    /// How often mirrors were abandoned at the memory limit.
    pub fn abandonments(&self) -> u64 {
        self.abandoned.get()
    }

    pub(super) fn record_reclaim(&self, step: ReclaimStep) {
        let counter = match step {
            // Only a backfill makes this noticeable, and the feed counts those.
            ReclaimStep::ReadStatements | ReclaimStep::OverdueStatements => return,
            ReclaimStep::CachedResponses => &self.responses,
            ReclaimStep::Windows => &self.windows,
            ReclaimStep::IdleMirrors => &self.idle_mirrors,
            ReclaimStep::YoungWindows => &self.young_windows,
            ReclaimStep::RelistingMirrors => &self.reloaded,
            ReclaimStep::EventMirrors | ReclaimStep::LoadingMirrors | ReclaimStep::LoadedMirrors => {
                &self.abandoned
            }
        };
        counter.inc();
    }

    pub(super) fn rejections(&self, class: RequestClass) -> &Counter {
        match class {
            RequestClass::Lists => &self.lists,
            RequestClass::Watches => &self.watches,
        }
    }
}
