//! Applies the memory limit to a shard node's feeds. A feed lists for all shards, so it can exceed the limit
//! of its node before that node's own shard does.

use std::sync::Arc;

use tokio::sync::watch;
use weir_core::MirrorId;

use super::{FeedRegistry, RunningFeed};
use crate::memory::AbandonedMirrors;

/// The feeds that were abandoned at the memory limit.
#[derive(Debug, Default)]
pub(super) struct AbandonedFeeds {
    mirrors: AbandonedMirrors,
    changed: watch::Sender<()>,
}

// === impl AbandonedFeeds ===

impl AbandonedFeeds {
    /// Whether the feed's backoff is still running.
    pub(super) fn contains(&self, id: &MirrorId) -> bool {
        self.mirrors.retry_at(id).is_some()
    }

    /// Resolves when the feed is abandoned.
    pub(super) async fn until_contains(&self, id: &MirrorId) {
        // The sender lives in self, so the channel cannot close.
        let _ = self.changed.subscribe().wait_for(|()| self.contains(id)).await;
    }
}

// === impl FeedRegistry ===

impl FeedRegistry {
    /// The running feeds that hold part of a list.
    pub(crate) fn listing(&self) -> Vec<Arc<RunningFeed>> {
        let ids: Vec<_> = self.feeds.lock().keys().cloned().collect();
        let running = ids.iter().filter(|id| !self.abandoned.contains(id)).filter_map(|id| self.running(id));
        running.filter(|feed| feed.handle.list_bytes() > 0).collect()
    }

    /// Ends a feed if it holds part of a list, and refuses subscribers until its backoff has ended. A feed
    /// that only watches goes on for the other nodes.
    pub(crate) fn abandon_if_listing(&self, id: &MirrorId) {
        if self.running(id).is_some_and(|feed| feed.handle.list_bytes() > 0) {
            self.abandoned.mirrors.record(id);
            self.abandoned.changed.send_replace(());
        }
    }
}
