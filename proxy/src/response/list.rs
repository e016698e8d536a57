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
use weir_upstream::BoxError;
use weir_upstream::internal::ServerClock;

use super::body::{ProxyBody, Segments};
use super::gzip;
use super::pretty::Indenter;
use super::segmenter::Segmenter;
use crate::mirror::segment_cache::{Framing, MirrorSegments};
use crate::request::ResponseFormat;
use crate::shards::snapshot::{Snapshot, batch_of};

/// Objects up to this size are copied into one buffer, which is cheaper than a streamed body.
const MAX_COPIED_BYTES: usize = 32 << 10;

/// A list's metadata.
#[derive(Clone, Debug)]
pub struct ListMeta {
    /// The list's resourceVersion.
    pub at: ResourceVersion,
    /// The continue token. Empty on the last page.
    pub continue_token: String,
    /// `remainingItemCount`, in the cases where upstream sets it.
    pub remaining: Option<usize>,
    /// The shard selector that was applied, in its canonical form.
    pub shard: Option<String>,
}

/// The source of a list's items.
#[derive(Debug)]
pub enum ListItems {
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
    segments: Option<(Segmenter, MirrorSegments)>,
    has_sent_items: bool,
    head: Option<Bytes>,
    tail: Option<Bytes>,
    /// The declared item bytes that are still to be sent.
    declared_bytes: Option<u64>,
    /// `None` for protobuf, whose items need no state.
    json: Option<json::ItemEncoder>,
}

/// An error that aborts a list body midway.
#[derive(Debug, thiserror::Error)]
enum ListBodyError {
    #[error(transparent)]
    Shard(#[from] ShardReadError),
    #[error("the list's items differ from its declared length")]
    LengthMismatch,
}

/// Builds the response body for a list.
pub fn list_body(
    spec: &MirrorSpec,
    facts: &MirrorFacts,
    meta: &ListMeta,
    items: ListItems,
    format: ResponseFormat,
) -> ProxyBody {
    ListStream::new(spec, facts, meta, items, format, &ServerClock::default()).body()
}

/// Builds the response body for one object.
pub fn object(spec: &MirrorSpec, object: &Object, format: ResponseFormat) -> ProxyBody {
    let mut segments = match format.encoding.format {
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
        let (Envelope { head, tail, declared_bytes }, json) = match format.encoding.format {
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
        }
    }

    pub(crate) fn body(self) -> ProxyBody {
        ProxyBody::stream(stream::try_unfold(Box::new(self), |mut list| async move {
            Ok::<_, BoxError>(list.next().await?.map(|chunk| (chunk, list)))
        }))
    }

    /// Like [`gzip::compress`], but shares segments with other responses. Not for Tables or indented JSON,
    /// whose bytes depend on more than the objects.
    pub(crate) async fn compress(mut self, cache: MirrorSegments) -> (ProxyBody, bool) {
        let mut first: Vec<Arc<Object>> = Vec::new();
        while first.iter().map(|object| object.bytes().len()).sum::<usize>() <= GZIP_ABOVE_BYTES {
            match self.items.next().await {
                // The envelope decides whether so few objects are compressed.
                Ok(batch) if batch.is_empty() => {
                    return gzip::compress(Self { items: ListItems::Page(first), ..self }.body()).await;
                }
                Ok(batch) => first.extend(batch),
                Err(error) => return (ProxyBody::stream(stream::iter([Err(error.into())])), false),
            }
        }
        let mut segmenter = Segmenter::default();
        segmenter.push(first);
        (gzip::member(Self { segments: Some((segmenter, cache)), ..self }.body()), true)
    }

    /// The next batch or segment of objects. Empty at the end.
    async fn next_objects(&mut self) -> Result<Vec<Arc<Object>>, ShardReadError> {
        let Some((segmenter, _)) = &mut self.segments else { return self.items.next().await };
        loop {
            match segmenter.take() {
                Some(segment) => return Ok(segment),
                None => segmenter.push(self.items.next().await?),
            }
        }
    }

    /// The next chunk, or `None` at the end.
    async fn next(&mut self) -> Result<Option<Segments>, ListBodyError> {
        // The head differs between responses, so it is no part of a segment.
        if let Some(head) = self.head.take_if(|_| self.segments.is_some()) {
            return Ok(Some(gzip::block::stored(&head.into())));
        }
        let objects = self.next_objects().await?;
        if objects.is_empty() {
            return self.end();
        }
        if let Some(declared_bytes) = &mut self.declared_bytes {
            let bytes = objects.iter().map(|object| list_item_bytes(object)).sum();
            *declared_bytes = declared_bytes.checked_sub(bytes).ok_or(ListBodyError::LengthMismatch)?;
        }
        let is_first = !std::mem::replace(&mut self.has_sent_items, true);
        let framing = if is_first && self.json.is_some() { Framing::FirstItems } else { Framing::Items };
        let mut encode = || {
            let mut chunk = self.head.take().map(Segments::from).unwrap_or_default();
            let Some(json) = &mut self.json else {
                protobuf::push_items(&objects, &mut chunk);
                return chunk;
            };
            json.push(&objects, is_first, &mut chunk);
            json.finish(chunk)
        };
        Ok(Some(match &self.segments {
            Some((_, cache)) => gzip::shared_block(cache, framing, &objects, encode).await,
            None => encode(),
        }))
    }

    /// The chunk after the items, or `None` if it has been sent.
    fn end(&mut self) -> Result<Option<Segments>, ListBodyError> {
        let Some(tail) = self.tail.take() else { return Ok(None) };
        if self.declared_bytes.is_some_and(|bytes| bytes > 0) {
            return Err(ListBodyError::LengthMismatch);
        }
        let mut chunk = self.head.take().map(Segments::from).unwrap_or_default();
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

#[cfg(test)]
mod tests;
