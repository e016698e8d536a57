//! A probe of a [`FeedHandle`] that is no part of its public API.

use weir_core::ResourceVersion;

use super::FeedHandle;

/// Like [`FeedHandle::newest`], without the pause in which a loaded feed gathers callers.
pub async fn newest_promptly(feed: &FeedHandle) -> Option<ResourceVersion> {
    feed.prove(|| feed.probes.newest_promptly()).await
}
