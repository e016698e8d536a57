//! Paginated lists. All pages of a list are one snapshot: a 410 between pages restarts the list, and the
//! inconsistent continuation that upstream offers is never used.
//!
//! The restart uses larger pages. Otherwise a list that outlasts its revision would restart forever, whereas
//! a single page is consistent however long it takes.

pub(super) mod memory;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use http_body_util::BodyExt;
use hyper::body::Incoming;
use tracing::info;
use weir_core::message::{ListChunk, ListId};
use weir_core::mirror::{Format, MirrorSpec};
use weir_core::object::ObjectError;
use weir_core::object::list_reader::{ListEnvelope, ListError, ListReader};
use weir_core::{Object, RequestTarget, ResourceVersion, table};
use weir_upstream::{Connection, Purpose};

use self::memory::PageBytes;
use super::request::{self, RequestError};

/// The initial number of objects per page, and the size of the chunks passed to subscribers.
pub(crate) const PAGE_SIZE: usize = weir_core::mirror::FEED_PAGE_SIZE;
/// The factor by which the page size grows after a list has expired, and the largest page size.
const PAGE_GROWTH_FACTOR: usize = 10;
const MAX_PAGE_SIZE: usize = 500_000;

/// The reason why a list failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ListingError {
    /// The request failed.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// Reading the body failed.
    #[error("cannot read a list page")]
    Body(#[source] hyper::Error),
    /// The body is not a list.
    #[error("invalid list page")]
    Page(#[from] ListError),
    /// An item cannot be parsed.
    #[error("cannot parse a list item")]
    Object(#[from] ObjectError),
    /// Two pages of one list have different revisions.
    #[error("a page has revision {got}, but its list has revision {expected}")]
    Mixed {
        /// The first page's revision.
        expected: ResourceVersion,
        /// The later page's revision.
        got: ResourceVersion,
    },
}

/// The number of objects per page in a feed's lists.
#[derive(Debug)]
pub(super) struct PageSize(AtomicUsize);

/// One decoded page.
#[derive(Debug)]
pub(crate) struct Page {
    /// The objects, in one or more chunks of at most [`PAGE_SIZE`].
    pub(crate) chunks: Vec<ListChunk>,
    /// The list's fields other than its items.
    pub(crate) envelope: ListEnvelope,
    /// `Warning` headers.
    pub(crate) warnings: Vec<Arc<str>>,
}

/// A list in progress.
#[derive(Debug)]
pub(crate) struct ListPager<'a> {
    spec: &'a MirrorSpec,
    list: ListId,
    size: usize,
    /// The sequence number of the next chunk.
    pub(super) seq: u32,
    /// Whether the list is at a requested, exact revision.
    is_exact: bool,
    at: Option<ResourceVersion>,
    pub(super) continue_token: Option<String>,
    /// Counts the page that is being read against the memory limit.
    pub(super) page_bytes: Option<&'a PageBytes>,
}

/// Reads a list body and parses each item as it arrives. The body counts toward `page_bytes` meanwhile.
pub(super) async fn read_items<T, E: From<ListingError>>(
    mut body: Incoming,
    format: Format,
    page_bytes: Option<&PageBytes>,
    parse: impl Fn(&[u8]) -> Result<T, E>,
) -> Result<(Vec<T>, ListEnvelope), E> {
    let mut reader = ListReader::new(format);
    let mut items = Vec::new();
    let mut charge = page_bytes.map(PageBytes::charge);
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(ListingError::Body)?.into_data() else { continue };
        if let Some(charge) = &mut charge {
            charge.add(data.len());
        }
        reader.push(&data);
        while let Some(item) = reader.next_item().map_err(ListingError::Page)? {
            charge.iter().for_each(|charge| charge.add_object(item.len()));
            items.push(parse(item)?);
        }
    }
    Ok((items, reader.finish().map_err(ListingError::Page)?))
}

impl Default for PageSize {
    fn default() -> Self {
        Self(AtomicUsize::new(PAGE_SIZE))
    }
}

impl PageSize {
    pub(super) fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Increases the page size for subsequent lists.
    pub(super) fn grow(&self) {
        let size = self.get().saturating_mul(PAGE_GROWTH_FACTOR).min(MAX_PAGE_SIZE);
        info!(objects = size, "list expired between pages; increasing the page size");
        self.0.store(size, Ordering::Relaxed);
    }
}

impl ListingError {
    /// Whether the list's revision has been compacted.
    pub(super) fn is_expired(&self) -> bool {
        matches!(self, Self::Request(error) if error.code() == Some(410))
    }
}

impl<'a> ListPager<'a> {
    /// Starts a list. Its resourceVersion is unset, so upstream returns its most recent state.
    pub(crate) fn start(spec: &'a MirrorSpec, list: ListId, size: usize) -> Self {
        Self { spec, list, size, seq: 0, is_exact: false, at: None, continue_token: None, page_bytes: None }
    }

    /// Lists at exactly the revision `at`.
    #[must_use]
    pub(crate) fn exactly(self, at: ResourceVersion) -> Self {
        Self { is_exact: true, at: Some(at), ..self }
    }

    /// Enlarges the pages of a long list, and returns their size. For each page, the apiserver's cache walks over all
    /// remaining objects.
    pub(super) fn grow(&mut self, objects_read: usize) -> usize {
        self.size = self.size.max((objects_read / PAGE_GROWTH_FACTOR).min(PAGE_GROWTH_FACTOR * PAGE_SIZE));
        self.size
    }

    /// Reads the next page over this connection. Its last chunk shows whether the list is complete.
    /// After an error, the next call requests the same page.
    pub(super) async fn next_page(&mut self, connection: &Connection) -> Result<Page, ListingError> {
        let target = RequestTarget::collection(&self.spec.id.resource, None).with_param("limit", self.size);
        let target = table::with_row_options(self.spec, target);
        let path = match (&self.continue_token, self.at.filter(|_| self.is_exact)) {
            (Some(token), _) => target.with_param("continue", token),
            (None, Some(at)) => target.with_exact_revision(at),
            (None, None) => target,
        }
        .to_string();
        let accept = self.spec.id.accept_list();
        let response = request::get_for(Purpose::List, connection, &path, &accept).await?;
        let warnings = request::warnings(response.headers());
        let parse = |item: &[u8]| {
            let stored = table::stored_item(self.spec, item)?;
            Ok::<_, ListingError>(Arc::new(Object::parse(&stored, &self.spec.schema)?))
        };
        let format = self.spec.id.representation.format();
        let (objects, envelope) = read_items(response.into_body(), format, self.page_bytes, parse).await?;
        connection.object_counter(self.spec.id.group_resource()).add_listed(objects.len());
        let got = envelope.resource_version;
        let expected = *self.at.get_or_insert(got);
        if got != expected {
            return Err(ListingError::Mixed { expected, got });
        }
        self.continue_token.clone_from(&envelope.continue_token);
        Ok(Page { chunks: self.chunks(got, objects), envelope, warnings })
    }

    fn chunks(&mut self, at: ResourceVersion, objects: Vec<Arc<Object>>) -> Vec<ListChunk> {
        let mut objects = objects.into_iter().peekable();
        let mut chunks = Vec::new();
        while chunks.is_empty() || objects.peek().is_some() {
            let batch = objects.by_ref().take(PAGE_SIZE).collect();
            let is_last = self.continue_token.is_none() && objects.peek().is_none();
            chunks.push(ListChunk { list: self.list, at, seq: self.seq, is_last, objects: batch });
            self.seq += 1;
        }
        chunks
    }
}
