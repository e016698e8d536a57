//! Handles apiserver upgrades, after which the same revision of an object may be serialized differently.
//!
//! A feed stays with the release that serialized its subscribers' content as long as an instance runs it.
//! Then one list at exactly the subscribers' revision shows whether the new release serializes it
//! differently. Only in that case does the feed relist for all subscribers, at a later revision.
//!
//! No event from a new release is delivered before its digest. That delays the watch by one list per upgrade,
//! and ensures that the content a node compares comes from a single release.
//!
//! The relist waits for a later revision because, at an equal revision, a proxy could not tell the shards
//! that have the new list from the shards that have the old objects.
//!
//! Always relisting would end all watches, although most resources are unchanged. The shards compute their
//! digests for the comparison, since keeping digests in the feed would cost memory and work for every event.
//! A proxy's sample is no substitute, since it has only some objects. If their bytes differ, as after a change of a
//! feature gate, the proxy asks for this comparison.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use tracing::info;
use weir_core::ResourceVersion;
use weir_core::message::ListId;
use weir_core::mirror::{JsonForm, MirrorSpec};
use weir_core::release::{MirrorDigest, Release};
use weir_upstream::Connection;

use super::Reflector;
use crate::feed::discovery;
use crate::feed::error::{ReadError, with_timeout};
use crate::feed::freshness::CATCH_UP_TIMEOUT_SECONDS;
use crate::feed::list::{ListPager, ListingError, PAGE_SIZE};
use crate::feed::page_retry::PageRetry;
use crate::feed::plan::InstanceIndex;
use crate::feed::ring::{ReleasePrerequisite, Ring};
use crate::feed::verify::newest_revision;
use crate::feed::watch::{FeedWatch, WatchError};

/// How long to wait for a 410. An instance that accepts the watch sends nothing while the resource is quiet.
const EXPIRY_TIMEOUT: Duration = Duration::from_millis(500);

/// The interval at which upstream is polled for a newer revision.
const REVISION_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Reflector {
    /// Learns the release behind a new connection. Returns false if another instance may still run the
    /// mirror's.
    pub(super) async fn accepts_release(
        &mut self,
        connection: &Arc<Connection>,
        instance: InstanceIndex,
    ) -> Result<bool, ReadError> {
        self.learn_release(connection).await?;
        let Some(release) = self.release else { return Ok(true) };
        let is_other_release =
            self.feed.with_ring(|ring| ring.prerequisite_for(release)) == ReleasePrerequisite::Digest;
        Ok(!is_other_release || !self.plan.on_another_release(instance))
    }

    /// Prepares the subscribers for this release's events after the given position. Returns false if the plan
    /// has changed and the watch must not start.
    pub(super) async fn prepare_release(
        &mut self,
        connection: &Arc<Connection>,
        instance: InstanceIndex,
        after: ResourceVersion,
    ) -> Result<bool, ReadError> {
        if self.spec.form == JsonForm::Custom {
            // A CRD change ends all watches of the resource but keeps the connection open.
            self.learn_release(connection).await?;
        }
        let Some(release) = self.release else { return Ok(true) };
        let prerequisite = self.feed.with_ring(|ring| ring.prerequisite_for(release));
        if prerequisite == ReleasePrerequisite::Digest
            && let Err(error) = try_watch(connection, &self.spec, after).await
        {
            // After a 410, the plan tries another instance or relists, so no digest is needed.
            self.on_watch_error(instance, after, error)?;
            return Ok(false);
        }
        let position = self.feed.with_ring(Ring::highest_subscriber_position).unwrap_or_default().max(after);
        let digest = match prerequisite {
            ReleasePrerequisite::Nothing => None,
            // The digest does not cover the column definitions, and only a list renews them.
            ReleasePrerequisite::Digest if self.spec.id.representation.has_columns() => None,
            ReleasePrerequisite::Digest => self.compute_digest(connection, release, position).await?,
            ReleasePrerequisite::List => None,
        };
        if prerequisite != ReleasePrerequisite::Nothing && digest.is_none() {
            self.relist_after(connection, position).await?;
            return Ok(false);
        }
        self.feed.update_ring(|ring| ring.set_release(release, digest));
        Ok(true)
    }

    pub(super) async fn learn_release(&mut self, connection: &Connection) -> Result<(), ReadError> {
        let release =
            with_timeout(self.timeouts.response, discovery::release(connection, &self.spec)).await??;
        self.release = release.or(self.release);
        Ok(())
    }

    /// Computes the digest of the collection at a revision, as this connection's release serializes it. `None` if
    /// the revision is compacted or not reached yet.
    async fn compute_digest(
        &mut self,
        connection: &Connection,
        release: Release,
        at: ResourceVersion,
    ) -> Result<Option<MirrorDigest>, ReadError> {
        // Subscribers stay with a feed that lists. Another feed would not know that they need a digest.
        let _listing = self.feed.health.on_list();
        let mut pager = ListPager::start(&self.spec, ListId(0), PAGE_SIZE).exactly(at);
        let mut retry = PageRetry::new(connection, &self.spec, Some(release));
        let mut digest = MirrorDigest::new(at);
        let mut is_complete = false;
        while !is_complete {
            let page = match with_timeout(self.timeouts.response, pager.next_page(retry.connection())).await?
            {
                Err(ListingError::Request(error)) if matches!(error.code(), Some(410 | 504)) => {
                    return Ok(None);
                }
                page => retry.check(page).await?,
            };
            let Some(page) = page else { continue };
            self.feed.health.on_page();
            is_complete = page.chunks.iter().any(|chunk| chunk.is_last);
            page.chunks.iter().flat_map(|chunk| &chunk.objects).for_each(|object| digest.add(object));
        }
        info!(resource = %self.spec.id, %at, "switching to another apiserver release");
        Ok(Some(digest))
    }

    /// Plans a relist for all subscribers, once upstream's revision has passed `position`. Stores would
    /// ignore a list at the same revision, and shards with and without it would be indistinguishable. Any
    /// write is enough, and every cluster has one every few seconds.
    async fn relist_after(
        &mut self,
        connection: &Arc<Connection>,
        position: ResourceVersion,
    ) -> Result<(), ReadError> {
        info!(resource = %self.spec.id, %position, "relisting for another apiserver release");
        let advanced = async {
            while with_timeout(self.timeouts.response, newest_revision(connection, &self.spec)).await??
                <= position
            {
                tokio::time::sleep(REVISION_POLL_INTERVAL).await;
            }
            Ok::<_, ReadError>(())
        };
        tokio::select! {
            biased;
            () = self.prober.refuse_for_now() => {}
            advanced = advanced => advanced?,
        }
        self.feed.update_ring(|ring| ring.mark_expired(position));
        self.plan.begin_with_list();
        Ok(())
    }
}

/// Fails unless an instance can serve a watch from a position.
async fn try_watch(
    connection: &Arc<Connection>,
    spec: &Arc<MirrorSpec>,
    after: ResourceVersion,
) -> Result<(), WatchError> {
    let first_event =
        async { FeedWatch::open(connection, spec, after, CATCH_UP_TIMEOUT_SECONDS).await?.next().await };
    timeout(EXPIRY_TIMEOUT, first_event).await.map_or(Ok(()), |result| result.map(drop))
}
