//! Response bodies for lists and single objects: upstream's envelope around the stored bytes.
//!
//! In JSON, built-in lists have their metadata before the items and custom resource lists after them. In
//! protobuf, the total length comes first. All lists are streamed.

mod json;
mod protobuf;

use std::sync::Arc;

use bytes::{Buf, Bytes};
use futures_util::stream;
use weir_core::message::{ShardReadError, list_item_bytes};
use weir_core::mirror::{Format, MirrorFacts, MirrorSpec};
use weir_core::{Object, ResourceVersion};
use weir_upstream::BoxError;
use weir_upstream::internal::ServerClock;

use super::body::{ProxyBody, Segments};
use super::pretty::Indenter;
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
struct ListStream {
    items: ListItems,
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
    list_body_with_clock(spec, facts, meta, items, format, &ServerClock::default())
}

/// Like [`list_body`], with the clock of a Table's ages in place of the local one.
pub(crate) fn list_body_with_clock(
    spec: &MirrorSpec,
    facts: &MirrorFacts,
    meta: &ListMeta,
    items: ListItems,
    format: ResponseFormat,
    clock: &ServerClock,
) -> ProxyBody {
    let (Envelope { head, tail, declared_bytes }, json) = match format.encoding.format {
        Format::Json => {
            (json::envelope(spec, facts, meta), Some(json::ItemEncoder::new(spec, format, clock)))
        }
        Format::Protobuf => (protobuf::envelope(spec, facts, meta, items.bytes()), None),
    };
    let list_stream = ListStream { items, head: Some(head), tail: Some(tail), declared_bytes, json };
    ProxyBody::stream(stream::try_unfold(list_stream, |mut list_stream| async move {
        let chunk = list_stream.next().await.map_err(BoxError::from)?;
        Ok::<_, BoxError>(chunk.map(|chunk| (chunk, list_stream)))
    }))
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
    /// The next chunk, or `None` at the end.
    async fn next(&mut self) -> Result<Option<Segments>, ListBodyError> {
        let objects = self.items.next().await?;
        let mut chunk = self.head.take().map(Segments::from).unwrap_or_default();
        if objects.is_empty() {
            let Some(tail) = self.tail.take() else { return Ok(None) };
            if self.declared_bytes.is_some_and(|bytes| bytes > 0) {
                return Err(ListBodyError::LengthMismatch);
            }
            if let Some(json) = &self.json {
                json.end(&mut chunk);
            }
            chunk.push(tail);
        } else if let Some(declared_bytes) = &mut self.declared_bytes {
            let bytes = objects.iter().map(|object| list_item_bytes(object)).sum();
            *declared_bytes = declared_bytes.checked_sub(bytes).ok_or(ListBodyError::LengthMismatch)?;
        }
        match &mut self.json {
            Some(json) => {
                json.push(&objects, &mut chunk);
                chunk = json.finish(chunk);
            }
            None if objects.is_empty() => {}
            None => protobuf::push_items(&objects, &mut chunk),
        }
        Ok(Some(chunk))
    }
}

#[cfg(test)]
mod tests;
