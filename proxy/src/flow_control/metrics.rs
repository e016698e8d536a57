//! Flow-control metrics. Clients are labelled by the first word of their User-Agent, which is untrusted, so
//! label length and cardinality are bounded.

use std::collections::HashSet;
use std::sync::Arc;

use http::header::USER_AGENT;
use http::request::Parts;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tracing::warn;

use super::in_flight::{Limit, LimitExceeded};
use super::rejection::Rejection;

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
    pub(super) heavy_connections: Gauge,
    names: Mutex<HashSet<Arc<str>>>,
}

impl ClientMetrics {
    /// Registers the metrics.
    pub(super) fn register(&self, registry: &mut Registry) {
        let limited = "Requests rejected by a per-client limit, by the first word of the User-Agent";
        registry.register("client_limited", limited, self.limited.clone());
        let full = "Requests rejected by a limit on all clients together";
        registry.register("clients_full", full, self.full.clone());
        let heavy = "Connections moved to background threads for their client's CPU use";
        registry.register("client_connections_heavy", heavy, self.heavy_connections.clone());
    }

    /// Counts and returns a rejection by a global concurrency limit. Logs when the count reaches a power of two.
    pub(super) fn reject_total(&self, exceeded: LimitExceeded) -> Rejection {
        let limit = label(exceeded.limit);
        let rejected = self.full.get_or_create(&[("limit", limit)]).inc() + 1;
        if rejected.is_power_of_two() {
            warn!(limit, rejected, "global in-flight limit reached; rejecting requests");
        }
        Rejection::TotalInFlight(exceeded.retry_after)
    }

    /// Counts and returns a rejection by a per-client concurrency limit.
    pub(super) fn reject_client(&self, parts: &Parts, exceeded: LimitExceeded) -> Rejection {
        self.count_client_rejection(parts, exceeded.limit);
        Rejection::ClientInFlight(exceeded.retry_after)
    }

    /// Counts a rejection by a per-client limit. Logs when the label's count reaches a power of two.
    pub(super) fn count_client_rejection(&self, parts: &Parts, limit: Limit) {
        let client = self.name(parts);
        let labels = [("client", client.to_string()), ("limit", label(limit).to_owned())];
        let rejected = self.limited.get_or_create(&labels).inc() + 1;
        if rejected.is_power_of_two() {
            warn!(%client, limit = label(limit), rejected, "per-client limit reached; rejecting requests");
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

/// The value of the `limit` label.
fn label(limit: Limit) -> &'static str {
    match limit {
        Limit::RejectedRequests => "refusals",
        Limit::ListBytes => "lists",
        Limit::ListsInFlight => "lists at once",
        Limit::BytesInFlight => "bytes at once",
        Limit::Watches => "watches",
        Limit::Interests => "interests",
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
