//! Follows a feed for one mirror of this node: chooses the feed, fails over to another, and applies its
//! messages. The feed can run on any node; a local one is read without a socket.
//!
//! The subscription's position comes only from the store's content, and each message is validated on its own.
//! So a feed can be left at any time, and two can be read concurrently.
//!
//! Each node ranks the nodes that it sees by rendezvous hashing, and the feed on the first node is its
//! preferred feed. There is no election: a lease would need a clock and an authority, although two nodes may
//! safely run feeds of one mirror at once. A feed reads only from the apiserver, so nodes that see different
//! sets of nodes cannot wait for each other.
//!
//! A node leaves its feed when `rule` finds that the feed hangs or is slow, when the stream ends, or when the
//! feed has no working watch although the apiserver responds. The node then joins a running feed that is
//! ahead, if there is such a feed. Otherwise it starts a new feed, and all followers try the same nodes as
//! the place to run it. A new feed costs the apiserver a list, so it gets time to catch up, and `backoff`
//! limits how many feeds a lag can start.
//!
//! A node returns to its preferred feed once that feed has been reachable for a while. It stays away for
//! minutes if that feed has lagged or has hung repeatedly, because a feed with a slow link looks healthy once
//! its followers have left.
//!
//! If a feed sends a new list to a node that already has content, the node first tries to fetch the missing
//! events from a replica's log, so that its watchers need not list again.

mod backoff;
pub(crate) mod local;
mod metrics;
pub(crate) mod passive;
mod rule;
mod stream;
mod task;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use weir_core::mirror::{MirrorFacts, MirrorSpec};
use weir_proto::session::UnmirroredReason;

pub use metrics::FollowMetrics;
pub use task::{FeedFollower, FollowerParts};

/// The timeouts of a subscription.
#[derive(Clone, Copy, Debug)]
pub struct FollowTimeouts {
    /// How long an empty node waits for its preferred feed before trying the next. This covers the spread
    /// between nodes that all restart empty, so that they share one upstream list.
    pub first_choice: Duration,
    /// How long a preferred feed must have been reachable before the node switches to it.
    pub back_for: Duration,
    /// How long a feed may be silent before its position is compared with those of other nodes.
    pub silent: Duration,
    /// How long a silent feed may lag behind other nodes before it is left. One that sends gets `silent` as well.
    pub behind: Duration,
    /// How long a feed that was left is ranked last.
    pub suspended: Duration,
}

/// The state that a subscription publishes.
#[derive(Debug, Default)]
pub(crate) struct FollowerState {
    /// The mirror's spec, or the reason why it was refused.
    pub(crate) spec: watch::Sender<Option<Result<Arc<MirrorSpec>, UnmirroredReason>>>,
    /// Details of upstream's responses that weir reproduces.
    pub(crate) facts: watch::Sender<Option<Arc<MirrorFacts>>>,
    /// Whether the node has ever held content.
    pub(crate) has_content: watch::Sender<bool>,
}

impl Default for FollowTimeouts {
    fn default() -> Self {
        Self {
            first_choice: Duration::from_secs(10),
            back_for: Duration::from_secs(10),
            silent: Duration::from_secs(1),
            behind: Duration::from_secs(1),
            suspended: Duration::from_secs(60),
        }
    }
}
