//! Applies the memory limit to a shard node's feeds. A feed lists for all shards, so it can exceed the limit
//! of its node before that node's own shard does.

use std::sync::Arc;

use weir_core::MirrorId;

use super::{FeedRegistry, RunningFeed};

impl FeedRegistry {
    /// Whether the feed was abandoned at the memory limit and its backoff is still running.
    pub(super) fn is_abandoned(&self, id: &MirrorId) -> bool {
        self.abandoned.borrow().retry_at(id).is_some()
    }

    /// Resolves when the feed is abandoned.
    pub(super) async fn until_abandoned(&self, id: &MirrorId) {
        // The sender lives in self, so the channel cannot close.
        let _ = self.abandoned.subscribe().wait_for(|abandoned| abandoned.retry_at(id).is_some()).await;
    }

    /// The running feeds that hold part of a list.
    pub(crate) fn listing(&self) -> Vec<Arc<RunningFeed>> {
        let ids: Vec<_> = self.feeds.lock().keys().cloned().collect();
        let running = ids.iter().filter(|id| !self.is_abandoned(id)).filter_map(|id| self.running(id));
        running.filter(|feed| feed.handle.list_bytes() > 0).collect()
    }

    /// Ends a feed if it holds part of a list, and refuses subscribers until its backoff has ended. A feed
    /// that only watches goes on for the other nodes.
    pub(crate) fn abandon_if_listing(&self, id: &MirrorId) {
        if self.running(id).is_some_and(|feed| feed.handle.list_bytes() > 0) {
            self.abandoned.send_modify(|abandoned| abandoned.record(id));
        }
    }
}
