//! Response bodies for lists and single objects: upstream's envelope around the stored bytes.
//!
//! In JSON, built-in lists have their metadata before the items and custom resource lists after them. In
//! protobuf, the total length comes first. All lists are streamed.

mod json;
mod protobuf;

use std::sync::Arc;

use bytes::{Buf, Bytes};
use futures_util::stream;
use weir_core::message::Unanswered;
use weir_core::mirror::{Format, MirrorFacts, MirrorSpec};
use weir_core::{Object, ResourceVersion};
use weir_upstream::BoxError;

use super::body::{ProxyBody, Segments};
use super::pretty::Indenter;
use crate::request::Form;
use crate::shards::snapshot::{Snapshot, batch_of};

/// Objects up to this size are copied into one buffer, which is cheaper than a streamed body.
const COPIED: usize = 32 << 10;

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
pub enum Items {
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
struct Around {
    head: Bytes,
    tail: Bytes,
    /// The items' total size in bytes, if `head` declares it.
    promised: Option<u64>,
}

/// The state of a streamed list body.
struct Making {
    items: Items,
    head: Option<Bytes>,
    tail: Option<Bytes>,
    /// The declared item bytes that are still to be sent.
    promised: Option<u64>,
    writer: Writer,
}

/// The item encoder.
enum Writer {
    Json(json::Items),
    Protobuf,
}

/// An error that aborts a list body midway.
#[derive(Debug, thiserror::Error)]
enum Broken {
    #[error(transparent)]
    Unanswered(#[from] Unanswered),
    #[error("the items of a list take other bytes than were counted")]
    Promise,
}

/// Builds the response body for a list.
pub fn list(
    (spec, facts): (&MirrorSpec, &MirrorFacts),
    meta: &ListMeta,
    items: Items,
    form: Form,
) -> ProxyBody {
    let (Around { head, tail, promised }, writer) = match form.encoding.format {
        Format::Json => (json::around((spec, facts), meta), Writer::Json(json::Items::new(spec, form))),
        Format::Protobuf => (protobuf::around((spec, facts), meta, items.bytes()), Writer::Protobuf),
    };
    let making = Making { items, head: Some(head), tail: Some(tail), promised, writer };
    ProxyBody::stream(stream::try_unfold(making, |mut making| async move {
        let piece = making.next().await.map_err(BoxError::from)?;
        Ok::<_, BoxError>(piece.map(|piece| (piece, making)))
    }))
}

/// Builds the response body for one object.
pub fn object(spec: &MirrorSpec, object: &Object, form: Form) -> ProxyBody {
    let mut segments = match form.encoding.format {
        Format::Json => json::object(spec, object),
        Format::Protobuf => protobuf::object(spec, object),
    };
    if form.is_pretty {
        return ProxyBody::full(Indenter::default().indent(&segments));
    }
    if segments.len() <= COPIED {
        let length = segments.len();
        return ProxyBody::full(segments.copy_to_bytes(length));
    }
    ProxyBody::stream(stream::iter([Ok(segments)]))
}

// === impl Items ===

impl Items {
    /// The items' protobuf size in bytes, if known.
    fn bytes(&self) -> Option<u64> {
        match self {
            Self::Page(objects) => Some(objects.iter().map(|object| protobuf::item_bytes(object)).sum()),
            Self::Rest(_) => None,
            Self::Counted { bytes, .. } => Some(*bytes),
        }
    }

    /// The next batch of objects. Empty at the end.
    async fn next(&mut self) -> Result<Vec<Arc<Object>>, Unanswered> {
        match self {
            Self::Page(objects) => Ok(taken(objects)),
            Self::Counted { first, .. } if !first.is_empty() => Ok(taken(first)),
            Self::Rest(snapshot) | Self::Counted { rest: snapshot, .. } => snapshot.next_batch().await,
        }
    }
}

fn taken(objects: &mut Vec<Arc<Object>>) -> Vec<Arc<Object>> {
    let rest = objects.split_off(batch_of(objects.iter()));
    std::mem::replace(objects, rest)
}

// === impl Making ===

impl Making {
    /// The next chunk, or `None` at the end.
    async fn next(&mut self) -> Result<Option<Segments>, Broken> {
        let objects = self.items.next().await?;
        let mut piece = self.head.take().map(Segments::from).unwrap_or_default();
        if !objects.is_empty() {
            if let Some(promised) = &mut self.promised {
                let bytes = objects.iter().map(|object| protobuf::item_bytes(object)).sum();
                *promised = promised.checked_sub(bytes).ok_or(Broken::Promise)?;
            }
            self.writer.push(&objects, &mut piece);
            return Ok(Some(self.writer.finish(piece)));
        }
        let Some(tail) = self.tail.take() else { return Ok(None) };
        if self.promised.is_some_and(|bytes| bytes > 0) {
            return Err(Broken::Promise);
        }
        self.writer.end(&mut piece);
        piece.push(tail);
        Ok(Some(self.writer.finish(piece)))
    }
}

// === impl Writer ===

impl Writer {
    fn push(&mut self, objects: &[Arc<Object>], piece: &mut Segments) {
        match self {
            Self::Json(items) => items.push(objects, piece),
            Self::Protobuf => protobuf::push_items(objects, piece),
        }
    }

    /// Writes the bytes that follow the last item.
    fn end(&self, piece: &mut Segments) {
        match self {
            Self::Json(items) => items.end(piece),
            Self::Protobuf => {}
        }
    }

    /// Indents a chunk if the client asked for pretty JSON.
    fn finish(&mut self, piece: Segments) -> Segments {
        match self {
            Self::Json(items) => items.finish(piece),
            Self::Protobuf => piece,
        }
    }
}

#[cfg(test)]
mod tests;
