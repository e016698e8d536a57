//! Metrics of the shard service. Heartbeats are counted separately from flushes: an idle session sends four a
//! second, which would hide the real flush rate.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// Metrics of the shard service. Clones share the same values.
#[derive(Clone, Debug, Default)]
pub struct ShardServiceMetrics {
    /// Open sessions.
    pub(crate) sessions: Gauge,
    /// Flushes sent, excluding heartbeats.
    pub(crate) flushes: Counter,
    /// Bytes of flushes and heartbeats.
    pub(crate) flush_bytes: Counter,
    /// Heartbeats sent, which are empty flushes.
    pub(crate) heartbeats: Counter,
    /// Snapshot requests.
    pub(crate) lists: Counter,
    /// Log requests.
    pub(crate) logs: Counter,
}

impl ShardServiceMetrics {
    /// Registers the metrics. Counters are exposed with the suffix `_total`.
    pub fn register(&self, registry: &mut Registry) {
        let Self { sessions, flushes, flush_bytes, heartbeats, lists, logs } = self;
        registry.register("node_sessions", "Open sessions from proxies", sessions.clone());
        for (name, help, counter) in [
            ("node_flushes", "Flushes sent to proxies, excluding heartbeats", flushes),
            ("node_flush_bytes", "Bytes of flushes and heartbeats", flush_bytes),
            ("node_heartbeats", "Heartbeats sent on idle sessions", heartbeats),
            ("node_lists", "Snapshot requests from peers", lists),
            ("node_logs", "Log requests from peers", logs),
        ] {
            registry.register(name, help, counter.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_metric_is_exported() {
        let metrics = ShardServiceMetrics::default();
        let mut registry = Registry::default();
        metrics.register(&mut registry);
        metrics.sessions.inc();
        metrics.flush_bytes.inc_by(1_234);
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        for line in [
            "node_sessions 1",
            "node_flushes_total 0",
            "node_flush_bytes_total 1234",
            "node_heartbeats_total 0",
            "node_lists_total 0",
            "node_logs_total 0",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is not in {text}");
        }
    }
}
