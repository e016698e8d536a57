//! The methods of release 0.1 on a follower.

use std::sync::Arc;

use tokio::time::Instant;
use weir_core::MirrorId;

use crate::feed_registry::FeedRegistry;
use crate::follower::{FeedFollower, FollowMetrics, FollowTimeouts, FollowerParts, FollowerState};
use crate::peers::PeerNodes;
use crate::shard::cell::ShardCell;

impl FeedFollower {
    #[doc(hidden)]
    pub fn new(
        mirror: MirrorId,
        (cell, started): (Arc<ShardCell>, Instant),
        (feeds, nodes): (Arc<FeedRegistry>, Arc<PeerNodes>),
        (timeouts, metrics): (FollowTimeouts, FollowMetrics),
    ) -> Self {
        Self::from_parts(FollowerParts { mirror, cell, started, feeds, nodes, timeouts, metrics })
    }

    #[doc(hidden)]
    pub fn told(&self) -> Arc<FollowerState> {
        self.state()
    }
}
