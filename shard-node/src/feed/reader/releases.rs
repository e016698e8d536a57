//! What a reader does about releases of upstream. A feed stays with the one that wrote what its subscribers hold as long as an
//! instance serves it. When none does, one list at exactly the revision that they have decides whether the other one writes it
//! otherwise, and only then there is a list for everybody, at a later revision.
//!
//! Nothing that a release has written is said before its imprint. So a watch opens later by that list, once for each change of
//! release; and what a node compares is of one release.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use tracing::info;
use weir_core::ResourceVersion;
use weir_core::message::ListId;
use weir_core::mirror::{JsonForm, MirrorSpec};
use weir_core::release::{Imprint, Release};
use weir_upstream::Connection;

use super::Reader;
use crate::feed::describe;
use crate::feed::failure::{ReadError, within};
use crate::feed::list::{Listing, ListingError, PAGE};
use crate::feed::page_retry::PageRetry;
use crate::feed::plan::InstanceIndex;
use crate::feed::prove::CATCH_UP_SECONDS;
use crate::feed::ring::{Lacking, Ring};
use crate::feed::verify::newest_revision;
use crate::feed::watch::Watching;

/// How long an instance may take to say that it has no log from a position. One that has it, and to whom nothing happens, says
/// nothing.
const SAID_AT_ONCE: Duration = Duration::from_millis(500);

/// How often upstream is asked whether anything was written since.
const LOOK_EVERY: Duration = Duration::from_millis(100);

// === impl Reader ===

impl Reader {
    /// Learns which release a new connection serves. False if another instance may serve the one that the mirror is of.
    pub(super) async fn meets_release(
        &mut self,
        connection: &Connection,
        instance: InstanceIndex,
    ) -> Result<bool, ReadError> {
        self.learn_release(connection).await?;
        let Some(release) = self.serves else { return Ok(true) };
        let is_another = self.feed.look(|ring| ring.lacks_before(release)) == Lacking::Imprint;
        Ok(!is_another || !self.plan.on_another_release(instance))
    }

    /// Sees to it that what comes next, the log of an instance after a position, may be of the release that is served. False if
    /// something else has to come next.
    pub(super) async fn agrees_on_release(
        &mut self,
        connection: &Connection,
        (instance, after): (InstanceIndex, ResourceVersion),
    ) -> Result<bool, ReadError> {
        if self.spec.form == JsonForm::Custom {
            // Upstream ends all watches of a kind whose definition changes, and leaves the connection.
            self.learn_release(connection).await?;
        }
        let Some(release) = self.serves else { return Ok(true) };
        let lacking = self.feed.look(|ring| ring.lacks_before(release));
        if lacking == Lacking::Imprint && !has_log(connection, &self.spec, after).await? {
            // What follows is another instance, or a list in any case.
            self.plan.on_expired(instance, after);
            return Ok(false);
        }
        let held = self.feed.look(Ring::highest_standing).unwrap_or_default().max(after);
        let imprint = match lacking {
            Lacking::Nothing => None,
            Lacking::Imprint => imprint(connection, &self.spec, release, (held, self.limits.answer)).await?,
            Lacking::List => None,
        };
        if lacking != Lacking::Nothing && imprint.is_none() {
            self.relist_behind(connection, held).await?;
            return Ok(false);
        }
        self.feed.change(|ring| ring.written_by(release, imprint));
        Ok(true)
    }

    async fn learn_release(&mut self, connection: &Connection) -> Result<(), ReadError> {
        let served = within(self.limits.answer, describe::release(connection, &self.spec)).await??;
        self.serves = served.or(self.serves);
        Ok(())
    }

    /// Has everybody take a list next. One of the same revision would be no news to anybody, and a shard that has it could not be
    /// told from one that has not; so something has to be written first, whatever it is. Any cluster does so every few seconds.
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
        self.feed.change(|ring| ring.lost(held));
        self.plan.begin_with_list();
        Ok(())
    }
}

/// Whether an instance has the log from a position.
async fn has_log(
    connection: &Connection,
    spec: &Arc<MirrorSpec>,
    after: ResourceVersion,
) -> Result<bool, ReadError> {
    let said = async { Watching::open(connection, spec, after, CATCH_UP_SECONDS).await?.next().await };
    match timeout(SAID_AT_ONCE, said).await {
        Ok(Err(error)) if error.is_expired() => Ok(false),
        Ok(Err(error)) => Err(error.into()),
        Ok(Ok(_)) | Err(_) => Ok(true),
    }
}

/// What everything comes to at a revision, as the connection's release writes it; `None` where upstream has forgotten the
/// revision, or has not come there. Each page may take so long.
async fn imprint(
    connection: &Connection,
    spec: &MirrorSpec,
    release: Release,
    (at, answer): (ResourceVersion, Duration),
) -> Result<Option<Imprint>, ReadError> {
    let mut listing = Listing::new(connection, spec, (ListId(0), PAGE)).exactly(at);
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
