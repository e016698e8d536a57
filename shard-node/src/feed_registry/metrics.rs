//! Metrics of the feed registry, across all resources.

use prometheus_client::metrics::{counter::Counter, gauge::Gauge};
use prometheus_client::registry::Registry;

/// Counts feeds and their subscribers. Clones share the same values.
#[derive(Clone, Debug, Default)]
pub struct FeedRegistryMetrics {
    /// Running feeds.
    pub(crate) running: Gauge,
    /// Accepted subscriptions.
    pub(crate) subscriptions: Counter,
}

impl FeedRegistryMetrics {
    /// Registers the metrics.
    pub(crate) fn register(&self, registry: &mut Registry) {
        let Self { running, subscriptions } = self;
        registry.register("feeds", "Feeds running in this process", running.clone());
        registry.register(
            "feed_subscriptions",
            "Subscriptions accepted by this process's feeds",
            subscriptions.clone(),
        );
    }
}
