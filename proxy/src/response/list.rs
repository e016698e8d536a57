//! Response bodies for lists and single objects: upstream's envelope around the stored bytes.
//!
//! In JSON, built-in lists have their metadata before the items and custom resource lists after them. In
//! protobuf, the total length comes first. All lists are streamed.

mod json;
mod protobuf;

use std::sync::Arc;

use bytes::{Buf, Bytes};
use futures_util::stream;
use weir_core::accept::GZIP_ABOVE_BYTES;
use weir_core::message::{ShardReadError, list_item_bytes};
use weir_core::mirror::{Format, MirrorFacts, MirrorSpec};
use weir_core::{Object, ResourceVersion};
use weir_upstream::{BoxError, ServerClock};

use super::body::{ProxyBody, Segments};
use super::gzip;
use super::pretty::Indenter;
use super::shared::{ItemSource, SharedSegments};
use crate::mirror::segment_cache::{Framing, MirrorSegments};
use crate::observe::OutputCounter;
use crate::request::ResponseFormat;
use crate::shards::item::{Item, items_of, objects_of};
use crate::shards::snapshot::{Snapshot, batch_of};

/// Objects up to this size are copied into one buffer, which is cheaper than a streamed body.
const MAX_COPIED_BYTES: usize = 32 << 10;

/// A list's metadata.
#[derive(Clone, Debug)]
pub(crate) struct ListMeta {
    /// The list's resourceVersion.
    pub(crate) at: ResourceVersion,
    /// The continue token. Empty on the last page.
    pub(crate) continue_token: String,
    /// `remainingItemCount`, in the cases where upstream sets it.
    pub(crate) remaining: Option<usize>,
    /// The shard selector that was applied, in its canonical form.
    pub(crate) shard: Option<String>,
}

/// The source of a list's items.
#[derive(Debug)]
pub(crate) enum ListItems {
    /// A page, read in advance because the continue token precedes the items.
    Page(Vec<Arc<Object>>),
    /// The rest of a snapshot, read while it is sent.
    Rest(Snapshot),
    /// Like `Rest`, with a known encoded length.
    Counted {
        /// The objects already read.
        first: Vec<Arc<Object>>,
        /// The remaining objects.
        rest: Snapshot,
        /// The protobuf size of all items in bytes.
        bytes: u64,
    },
}

/// The envelope around a list's items.
struct Envelope {
    head: Bytes,
    tail: Bytes,
    /// The items' total size in bytes, if `head` declares it.
    declared_bytes: Option<u64>,
}

/// The state of a streamed list body.
pub(crate) struct ListStream {
    items: ListItems,
    /// Set if the chunks are the blocks of a gzip member.
    segments: Option<SharedSegments>,
    has_sent_items: bool,
    head: Option<Bytes>,
    tail: Option<Bytes>,
    /// The declared item bytes that are still to be sent.
    declared_bytes: Option<u64>,
    /// `None` for protobuf, whose items need no state.
    json: Option<json::ItemEncoder>,
    output: OutputCounter,
}

/// An error that aborts a list body midway.
#[derive(Debug, thiserror::Error)]
enum ListBodyError {
    #[error(transparent)]
    Shard(#[from] ShardReadError),
    #[error("the list's items differ from its declared length")]
    LengthMismatch,
}

/// Builds the response body for one object.
pub(crate) fn object(spec: &MirrorSpec, object: &Object, format: ResponseFormat) -> ProxyBody {
    let mut segments = match format.representation.format() {
        Format::Json => json::object(spec, object),
        Format::Protobuf => protobuf::object(spec, object),
    };
    if format.is_pretty {
        return ProxyBody::full(Indenter::default().indent(&segments));
    }
    if segments.len() <= MAX_COPIED_BYTES {
        let length = segments.len();
        return ProxyBody::full(segments.copy_to_bytes(length));
    }
    ProxyBody::stream(stream::iter([Ok(segments)]))
}

impl ListItems {
    /// A list of only these items, which were taken from `snapshot`.
    pub(crate) fn only(items: Vec<Item>, mut snapshot: Snapshot) -> Result<Self, ShardReadError> {
        if !snapshot.has_reservation() && !items.iter().any(Item::is_entry) {
            return objects_of(items).map(Self::Page);
        }
        let bytes = items.iter().map(Item::list_bytes).sum();
        snapshot.put_back(items);
        snapshot.truncate();
        Ok(Self::Counted { first: Vec::new(), rest: snapshot, bytes })
    }

    /// The items' protobuf size in bytes, if known.
    fn bytes(&self) -> Option<u64> {
        match self {
            Self::Page(objects) => Some(objects.iter().map(|object| list_item_bytes(object)).sum()),
            Self::Rest(_) => None,
            Self::Counted { bytes, .. } => Some(*bytes),
        }
    }

    /// The next batch of objects. Empty at the end.
    async fn next(&mut self) -> Result<Vec<Arc<Object>>, ShardReadError> {
        match self {
            Self::Page(objects) => Ok(take_batch(objects)),
            Self::Counted { first, .. } if !first.is_empty() => Ok(take_batch(first)),
            Self::Rest(snapshot) | Self::Counted { rest: snapshot, .. } => snapshot.next_batch().await,
        }
    }
}

impl ItemSource for ListItems {
    type Error = ShardReadError;

    async fn next_items(&mut self) -> Result<Vec<Item>, ShardReadError> {
        match self {
            Self::Page(objects) => Ok(items_of(take_batch(objects))),
            Self::Counted { first, .. } if !first.is_empty() => Ok(items_of(take_batch(first))),
            Self::Rest(snapshot) | Self::Counted { rest: snapshot, .. } => snapshot.next_item_batch().await,
        }
    }

    fn snapshot(&self) -> Option<&Snapshot> {
        match self {
            Self::Page(_) => None,
            Self::Rest(snapshot) | Self::Counted { rest: snapshot, .. } => Some(snapshot),
        }
    }
}

fn take_batch(objects: &mut Vec<Arc<Object>>) -> Vec<Arc<Object>> {
    let rest = objects.split_off(batch_of(objects.iter()));
    std::mem::replace(objects, rest)
}

impl ListStream {
    /// `clock` gives the ages in a Table.
    pub(crate) fn new(
        spec: &MirrorSpec,
        facts: &MirrorFacts,
        meta: &ListMeta,
        items: ListItems,
        format: ResponseFormat,
        clock: &ServerClock,
    ) -> Self {
        let (Envelope { head, tail, declared_bytes }, json) = match format.representation.format() {
            Format::Json => {
                (json::envelope(spec, facts, meta), Some(json::ItemEncoder::new(spec, format, clock)))
            }
            Format::Protobuf => (protobuf::envelope(spec, facts, meta, items.bytes()), None),
        };
        Self {
            items,
            segments: None,
            has_sent_items: false,
            head: Some(head),
            tail: Some(tail),
            declared_bytes,
            json,
            output: OutputCounter::default(),
        }
    }

    /// Counts the objects in `output`, as they are sent.
    pub(crate) fn with_output(self, output: OutputCounter) -> Self {
        Self { output, ..self }
    }

    pub(crate) fn body(mut self) -> ProxyBody {
        if let ListItems::Rest(snapshot) | ListItems::Counted { rest: snapshot, .. } = &mut self.items {
            snapshot.retry_reads();
        }
        ProxyBody::stream(stream::try_unfold(Box::new(self), |mut list| async move {
            Ok::<_, BoxError>(list.next().await?.map(|chunk| (chunk, list)))
        }))
    }

    /// Like [`gzip::compress`], but shares segments with other responses. Not for Tables or indented JSON,
    /// whose bytes depend on more than the objects.
    ///
    /// A page is read as far as its allowance reaches, so that a failure comes while it can still be passed through.
    pub(crate) async fn compress(
        mut self,
        cache: MirrorSegments,
        is_page: bool,
    ) -> Result<(ProxyBody, bool), ShardReadError> {
        let mut first = Vec::new();
        while first.iter().map(Item::length).sum::<usize>() <= GZIP_ABOVE_BYTES {
            let batch = self.items.next_items().await?;
            if batch.is_empty() {
                let objects = match self.items.snapshot() {
                    Some(snapshot) => snapshot.objects(first).await?,
                    None => objects_of(first)?,
                };
                // The envelope decides whether so few objects are compressed.
                return Ok(gzip::compress(Self { items: ListItems::Page(objects), ..self }.body()).await);
            }
            first.extend(batch);
        }
        let framing = if self.json.is_some() { Framing::FirstItems } else { Framing::Items };
        let mut segments = SharedSegments::new(cache, framing, first);
        let allowance = self.items.snapshot().filter(|_| is_page).map_or(0, Snapshot::page_bytes);
        while segments.ready_bytes() < allowance && segments.read_ahead(&mut self.items).await? {}
        Ok((gzip::member(Self { segments: Some(segments), ..self }.body()), true))
    }

    /// The next chunk, or `None` at the end.
    async fn next(&mut self) -> Result<Option<Segments>, ListBodyError> {
        // The head differs between responses, so it is no part of a segment.
        if let Some(head) = self.head.take_if(|_| self.segments.is_some()) {
            return Ok(Some(gzip::block::stored(&head.into())));
        }
        let mut encode = |objects: &[Arc<Object>]| {
            let mut chunk = self.head.take().map_or_default(Segments::from);
            let Some(json) = &mut self.json else {
                protobuf::push_items(objects, &mut chunk);
                return chunk;
            };
            json.push(objects, !self.has_sent_items, &mut chunk);
            json.finish(chunk)
        };
        let chunk = if let Some(segments) = &mut self.segments {
            let Some(segment) = segments.next(&mut self.items).await? else { return self.end() };
            count_down(&mut self.declared_bytes, segment.items.iter().map(Item::list_bytes))?;
            self.output.add_objects(segment.items.len());
            segments.block(segment, encode).await?
        } else {
            let objects = self.items.next().await?;
            if objects.is_empty() {
                return self.end();
            }
            count_down(&mut self.declared_bytes, objects.iter().map(|object| list_item_bytes(object)))?;
            self.output.add_objects(objects.len());
            encode(&objects)
        };
        self.has_sent_items = true;
        Ok(Some(chunk))
    }

    /// The chunk after the items, or `None` if it has been sent.
    fn end(&mut self) -> Result<Option<Segments>, ListBodyError> {
        let Some(tail) = self.tail.take() else { return Ok(None) };
        if self.declared_bytes.is_some_and(|bytes| bytes > 0) {
            return Err(ListBodyError::LengthMismatch);
        }
        let mut chunk = self.head.take().map_or_default(Segments::from);
        if let Some(json) = &self.json {
            json.end(self.has_sent_items, &mut chunk);
        }
        chunk.push(tail);
        if let Some(json) = &mut self.json {
            chunk = json.finish(chunk);
        }
        Ok(Some(if self.segments.is_some() { gzip::block::stored(&chunk) } else { chunk }))
    }
}

/// Subtracts the sizes of items from the bytes that the list has declared, if any.
fn count_down(declared: &mut Option<u64>, sizes: impl Iterator<Item = u64>) -> Result<(), ListBodyError> {
    if let Some(declared) = declared {
        *declared = declared.checked_sub(sizes.sum()).ok_or(ListBodyError::LengthMismatch)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
