//! Metrics of this process's feed subscriptions.

use prometheus_client::metrics::{counter::Counter, gauge::Gauge};
use prometheus_client::registry::Registry;

/// Metrics of this process's feed subscriptions. Clones share the same values.
#[derive(Clone, Debug, Default)]
pub struct FollowMetrics {
    /// Active subscriptions.
    pub(crate) subscriptions: Gauge,
    /// Subscriptions that ended without a handover.
    pub feeds_lost: Counter,
    /// Subscriptions that were handed over to a better feed.
    pub hand_overs: Counter,
    /// Mirrors that started as a copy of a replica.
    pub warm_starts: Counter,
}

impl FollowMetrics {
    /// Registers the metrics.
    pub(crate) fn register(&self, registry: &mut Registry) {
        let Self { subscriptions, feeds_lost, hand_overs, warm_starts } = self;
        registry.register("subscriptions", "Subscriptions of this process to feeds", subscriptions.clone());
        registry.register("feed_lost", "Feed subscriptions that broke or were abandoned", feeds_lost.clone());
        registry.register("feed_hand_overs", "Subscriptions moved to a preferred feed", hand_overs.clone());
        registry.register("warm_starts", "Mirrors that began as a copy of a replica", warm_starts.clone());
    }
}
