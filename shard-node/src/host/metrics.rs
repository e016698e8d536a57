//! The metrics of a shard node's mirrors and feeds.

use prometheus_client::registry::Registry;

use crate::feed::metrics::FeedMetrics;
use crate::feed_registry::FeedRegistryMetrics;
use crate::follower::FollowMetrics;

/// The metrics of a shard node's mirrors and feeds. Clones share the same values.
#[derive(Clone, Debug, Default)]
pub struct HostMetrics {
    /// Metrics of the feeds' upstream reads.
    pub feed: FeedMetrics,
    /// Metrics of the feed registry.
    pub(crate) feeds: FeedRegistryMetrics,
    /// Metrics of the mirrors' subscriptions.
    pub follow: FollowMetrics,
}

impl HostMetrics {
    /// Registers the metrics.
    pub fn register(&self, registry: &mut Registry) {
        let Self { feed, feeds, follow } = self;
        feed.register(registry);
        feeds.register(registry);
        follow.register(registry);
    }
}
