//! Handles apiserver upgrades, after which the same revision of an object may be serialized differently.
//!
//! A feed stays with the release that serialized its subscribers' content as long as an instance runs it.
//! Then one list at exactly the subscribers' revision shows whether the new release serializes it
//! differently. Only in that case does the feed relist for all subscribers, at a later revision.
//!
//! No event from a new release is delivered before its digest. That delays the watch by one list per upgrade,
//! and ensures that the content a node compares comes from a single release.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use tracing::info;
use weir_core::ResourceVersion;
use weir_core::message::ListId;
use weir_core::mirror::{JsonForm, MirrorSpec};
use weir_core::release::{Imprint, Release};
use weir_upstream::Connection;

use super::Reflector;
use crate::feed::discovery;
use crate::feed::error::{ReadError, within};
use crate::feed::freshness::CATCH_UP_SECONDS;
use crate::feed::list::{ListPager, ListingError, PAGE_SIZE};
use crate::feed::page_retry::PageRetry;
use crate::feed::plan::InstanceIndex;
use crate::feed::ring::{ReleasePrerequisite, Ring};
use crate::feed::verify::newest_revision;
use crate::feed::watch::FeedWatch;

/// How long to wait for a 410. An instance that accepts the watch sends nothing while the resource is quiet.
const SAID_AT_ONCE: Duration = Duration::from_millis(500);

/// The interval at which upstream is polled for a newer revision.
const LOOK_EVERY: Duration = Duration::from_millis(100);

// === impl Reflector ===

impl Reflector {
    /// Learns the release behind a new connection. Returns false if another instance may still run the
    /// mirror's.
    pub(super) async fn meets_release(
        &mut self,
        connection: &Connection,
        instance: InstanceIndex,
    ) -> Result<bool, ReadError> {
        self.learn_release(connection).await?;
        let Some(release) = self.serves else { return Ok(true) };
        let is_another =
            self.feed.look(|ring| ring.prerequisite_for(release)) == ReleasePrerequisite::Imprint;
        Ok(!is_another || !self.plan.on_another_release(instance))
    }

    /// Prepares the subscribers for this release's events after the given position. Returns false if the plan
    /// has changed and the watch must not start.
    pub(super) async fn agrees_on_release(
        &mut self,
        connection: &Connection,
        (instance, after): (InstanceIndex, ResourceVersion),
    ) -> Result<bool, ReadError> {
        if self.spec.form == JsonForm::Custom {
            // A CRD change ends all watches of the resource but keeps the connection open.
            self.learn_release(connection).await?;
        }
        let Some(release) = self.serves else { return Ok(true) };
        let lacking = self.feed.look(|ring| ring.prerequisite_for(release));
        if lacking == ReleasePrerequisite::Imprint && !has_log(connection, &self.spec, after).await? {
            // The plan will try another instance or relist anyway.
            self.plan.on_expired(instance, after);
            return Ok(false);
        }
        let held = self.feed.look(Ring::highest_subscriber_position).unwrap_or_default().max(after);
        let imprint = match lacking {
            ReleasePrerequisite::Nothing => None,
            ReleasePrerequisite::Imprint => {
                imprint(connection, &self.spec, release, (held, self.limits.answer)).await?
            }
            ReleasePrerequisite::List => None,
        };
        if lacking != ReleasePrerequisite::Nothing && imprint.is_none() {
            self.relist_behind(connection, held).await?;
            return Ok(false);
        }
        self.feed.change(|ring| ring.set_release(release, imprint));
        Ok(true)
    }

    async fn learn_release(&mut self, connection: &Connection) -> Result<(), ReadError> {
        let served = within(self.limits.answer, discovery::release(connection, &self.spec)).await??;
        self.serves = served.or(self.serves);
        Ok(())
    }

    /// Plans a relist for all subscribers, once upstream's revision has passed `held`. Stores would ignore a
    /// list at the same revision, and shards with and without it would be indistinguishable. Any write is
    /// enough, and every cluster has one every few seconds.
    async fn relist_behind(
        &mut self,
        connection: &Connection,
        held: ResourceVersion,
    ) -> Result<(), ReadError> {
        info!(resource = %self.spec.id, %held, "another release of upstream writes it otherwise");
        let (spec, answer) = (self.spec.clone(), self.limits.answer);
        let written = async {
            while within(answer, newest_revision(connection, &spec)).await?? <= held {
                tokio::time::sleep(LOOK_EVERY).await;
            }
            Ok::<_, ReadError>(())
        };
        tokio::select! {
            biased;
            () = self.asking.refuse_for_now() => {}
            written = written => written?,
        }
        self.feed.change(|ring| ring.mark_expired(held));
        self.plan.begin_with_list();
        Ok(())
    }
}

/// Whether an instance can serve a watch from a position.
async fn has_log(
    connection: &Connection,
    spec: &Arc<MirrorSpec>,
    after: ResourceVersion,
) -> Result<bool, ReadError> {
    let said = async { FeedWatch::open(connection, spec, after, CATCH_UP_SECONDS).await?.next().await };
    match timeout(SAID_AT_ONCE, said).await {
        Ok(Err(error)) if error.is_expired() => Ok(false),
        Ok(Err(error)) => Err(error.into()),
        Ok(Ok(_)) | Err(_) => Ok(true),
    }
}

/// Computes the digest of the collection at a revision, as this connection's release serializes it. `None` if
/// the revision is compacted or not reached yet. The timeout applies to each page.
async fn imprint(
    connection: &Connection,
    spec: &MirrorSpec,
    release: Release,
    (at, answer): (ResourceVersion, Duration),
) -> Result<Option<Imprint>, ReadError> {
    let mut listing = ListPager::start(connection, spec, ListId(0), PAGE_SIZE).exactly(at);
    let mut retry = PageRetry::new(connection, spec, Some(release));
    let mut imprint = Imprint::new(at);
    let mut is_whole = false;
    while !is_whole {
        let page = match within(answer, listing.next_page_on(retry.connection())).await? {
            Err(ListingError::Request(error)) if matches!(error.code(), Some(410 | 504)) => return Ok(None),
            page => retry.check(page).await?,
        };
        let Some(page) = page else { continue };
        is_whole = page.chunks.iter().any(|chunk| chunk.is_last);
        page.chunks.iter().flat_map(|chunk| &chunk.objects).for_each(|object| imprint.add(object));
    }
    info!(resource = %spec.id, %at, "another release of upstream writes from here on");
    Ok(Some(imprint))
}
