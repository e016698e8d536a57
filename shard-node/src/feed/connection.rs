//! A feed's upstream connection, and the loading of a complete list over it into the ring.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use weir_core::message::ListId;
use weir_core::mirror::MirrorSpec;
use weir_core::{Object, ResourceVersion};
use weir_upstream::Connection;

use super::discovery::{self, Definition};
use super::error::{ReadError, with_timeout};
use super::facts;
use super::handle::FeedHandle;
use super::list::{ListPager, ListingError, PAGE_SIZE, Page};
use super::page_retry::PageRetry;
use super::request::RequestError;
use super::ring::Ring;

/// An upstream connection together with the feed that reads it.
#[derive(Clone, Debug)]
pub(super) struct FeedConnection {
    pub(super) connection: Arc<Connection>,
    pub(super) spec: Arc<MirrorSpec>,
    pub(super) feed: Arc<FeedHandle>,
    /// The timeout for a response, or for a list page of the initial size.
    pub(super) timeout: Duration,
    /// The definition that a list of custom objects must still have at its end.
    pub(super) definition: Option<Definition>,
}

/// A summary of a completed list.
#[derive(Clone, Copy, Debug)]
pub(super) struct ListSummary {
    /// Its revision.
    pub(super) revision: ResourceVersion,
    /// The number of objects.
    pub(super) objects: usize,
}

impl FeedConnection {
    /// Reads a complete list into the ring, fetching pages as subscribers make room. It is exactly `at` that
    /// revision, or else the newest. Calls `on_object` for every object.
    pub(super) async fn load_list(
        self,
        list: ListId,
        at: Option<ResourceVersion>,
        on_object: impl FnMut(&Object),
    ) -> Result<ListSummary, ReadError> {
        let Self { connection, spec, feed, .. } = self.clone();
        feed.page_bytes.start_list();
        tokio::select! {
            biased;
            never = feed.page_bytes.count_if_large(&connection, &spec) => match never {},
            summary = self.read_pages(list, at, on_object) => summary,
        }
    }

    async fn read_pages(
        self,
        list: ListId,
        at: Option<ResourceVersion>,
        mut on_object: impl FnMut(&Object),
    ) -> Result<ListSummary, ReadError> {
        let Self { connection, spec, feed, timeout, definition } = self;
        let _listing = feed.health.on_list();
        let mut pager =
            at.into_iter().fold(ListPager::start(&spec, list, feed.page_size.get()), ListPager::exactly);
        pager.page_bytes = Some(&feed.page_bytes);
        let mut retry = PageRetry::new(&connection, &spec, feed.with_ring(Ring::release));
        let mut objects = 0;
        loop {
            let page_timeout = timeout * u32::try_from(pager.grow(objects) / PAGE_SIZE).unwrap_or(1);
            let page = with_timeout(page_timeout, pager.next_page(retry.connection())).await?;
            if pager.seq > 0 && page.as_ref().is_err_and(ListingError::is_expired) {
                feed.page_size.grow();
            }
            let Some(Page { chunks, envelope, warnings }) = retry.check(page).await? else { continue };
            if chunks.first().is_some_and(|chunk| chunk.seq == 0) {
                feed.counters().lists.inc();
            }
            // The last chunk makes the mirror ready, so the facts and the check of the definition come first.
            while pager.continue_token.is_none() {
                let facts = async {
                    let facts =
                        facts::from_list(retry.connection(), &spec, &envelope, warnings.clone()).await?;
                    let current =
                        definition.as_ref().map(|_| discovery::definition(retry.connection(), &spec));
                    Ok::<_, RequestError>((facts, OptionFuture::from(current).await.transpose()?.flatten()))
                };
                let facts = with_timeout(timeout, facts).await?.map_err(ListingError::from);
                if let Some((facts, current)) = retry.check(facts).await? {
                    if current != definition {
                        return Err(ReadError::Redefined);
                    }
                    feed.set_facts(facts);
                    break;
                }
            }
            for chunk in chunks {
                objects += chunk.objects.len();
                chunk.objects.iter().for_each(|object| on_object(object));
                feed.push_list(chunk).await;
            }
            if pager.continue_token.is_none() {
                return Ok(ListSummary { revision: envelope.resource_version, objects });
            }
        }
    }
}
