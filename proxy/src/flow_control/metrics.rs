//! Flow-control metrics. Clients are labelled by the first word of their User-Agent, which is untrusted, so
//! label length and cardinality are bounded.

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;

use http::header::USER_AGENT;
use http::request::Parts;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::{
    counter::Counter,
    family::Family,
    gauge::{ConstGauge, Gauge},
};
use prometheus_client::registry::Registry;
use tracing::warn;

use super::Clients;
use super::rate::Limit;

/// The maximum number and length of client labels: 6 limits × 100 series.
const MAX_NAMES: usize = 100;
const MAX_NAME_BYTES: usize = 64;
/// The label for all further clients.
const OTHER: &str = "other";

/// The `client` and `limit` labels.
type Label = [(&'static str, String); 2];

/// Counts rejections by per-client and global limits, and heavy connections.
#[derive(Debug, Default)]
pub(super) struct ClientMetrics {
    limited: Family<Label, Counter>,
    full: Family<[(&'static str, &'static str); 1], Counter>,
    heavy: Gauge,
    names: Mutex<HashSet<Arc<str>>>,
}

/// Counts a connection as heavy until dropped.
pub(super) struct HeavyConnection(Gauge);

// === impl ClientMetrics ===

impl ClientMetrics {
    /// Registers the metrics.
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register(
            "client_limited",
            "Requests refused for what their client had cost before or has open, by the first word of its User-Agent",
            self.limited.clone(),
        );
        registry.register(
            "clients_full",
            "Requests refused for what all clients together have open",
            self.full.clone(),
        );
        registry.register(
            "client_connections_heavy",
            "Connections moved to background threads for their client's CPU use",
            self.heavy.clone(),
        );
    }

    pub(super) fn heavy_connection(&self) -> HeavyConnection {
        self.heavy.inc();
        HeavyConnection(self.heavy.clone())
    }

    /// Counts a rejection by a global limit. Logs when the count reaches a power of two.
    pub(super) fn full(&self, limit: Limit) {
        let before = self.full.get_or_create(&[("limit", limit.word())]).inc();
        if (before + 1).is_power_of_two() {
            warn!(limit = limit.word(), refused = before + 1, "clients have too much open, refusing more");
        }
    }

    /// Counts a rejection by a per-client limit. Logs when the label's count reaches a power of two.
    pub(super) fn limited(&self, parts: &Parts, limit: Limit) {
        let client = self.name(parts);
        let label = [("client", client.to_string()), ("limit", limit.word().to_owned())];
        let before = self.limited.get_or_create(&label).inc();
        if (before + 1).is_power_of_two() {
            warn!(%client, limit = limit.word(), refused = before + 1, "client costs too much, refusing it");
        }
    }

    fn name(&self, parts: &Parts) -> Arc<str> {
        let agent = parts.headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok()).unwrap_or_default();
        let first = agent.split_ascii_whitespace().next().unwrap_or(OTHER);
        // The value is ASCII, so any index is a character boundary.
        let name = &first[..first.len().min(MAX_NAME_BYTES)];
        let mut names = self.names.lock();
        if let Some(known) = names.get(name) {
            return known.clone();
        }
        if names.len() >= MAX_NAMES {
            return OTHER.into();
        }
        let name: Arc<str> = name.into();
        names.insert(name.clone());
        name
    }
}

// === impl HeavyConnection ===

impl Drop for HeavyConnection {
    fn drop(&mut self) {
        self.0.dec();
    }
}

// === impl Clients ===

impl Collector for Clients {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let open = &self.0.of_all;
        let numbers = [
            ("lists_open", "Lists in flight", u64::from(open.lists())),
            ("list_bytes_under_way", "Bytes of list responses in flight", open.bytes()),
            ("watches_open", "Open watches", u64::from(open.watches())),
            ("watches_late", "Lagging watches that read the shards' logs", open.are_late() as u64),
            ("client_interests", "Interests counted against the client limits", open.interests() as u64),
        ];
        for (name, help, value) in numbers {
            let metric = ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
            metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(agent: &str) -> Parts {
        http::Request::builder().header(USER_AGENT, agent).body(()).unwrap().into_parts().0
    }

    #[test]
    fn client_labels_are_bounded_in_length_and_number() {
        let metrics = ClientMetrics::default();
        let name = |agent: &str| metrics.name(&parts(agent)).to_string();
        assert_eq!(name("kubectl/v1.37.2 (linux/amd64) kubernetes/1a2b"), "kubectl/v1.37.2");
        assert_eq!(name(&"x".repeat(1_000)), "x".repeat(64));
        assert_eq!(name(""), OTHER);
        for number in 0..1_000 {
            name(&format!("agent-{number}"));
        }
        assert_eq!(name("late"), OTHER);
        assert_eq!(name("kubectl/v1.37.2"), "kubectl/v1.37.2");
        assert_eq!(metrics.names.lock().len(), MAX_NAMES);
    }
}
