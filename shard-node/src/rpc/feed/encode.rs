//! Encodes each feed message once for all subscribers with the same slots, that is, the replicas of a shard.
//! They read the ring at about the same time, so a small cache is enough; a late reader encodes again.
//!
//! List parts are numbered per subscriber. Subscribers with the same slots all start a list at its beginning
//! and split it identically, so their numbers agree.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;
use weir_core::message::{FeedMessage, ListChunk};
use weir_core::statement::SourceId;
use weir_core::{Object, SlotSet};
use weir_proto::feed::FeedResponse;
use weir_proto::{Encoded, MirrorRange, wire};

use crate::rpc::batch::{batch_len, encoded_size, split_statement};

/// The most cached encodings. With one event per statement, 1,000 events a second and 16 shards, this is 64
/// ms.
const MAX_CACHED_MESSAGES: usize = 1_024;
/// The most cached bytes; above it the oldest entries are evicted. A single list page may exceed it.
const MAX_CACHED_BYTES: usize = 16 << 20;

/// An encoded message, in several parts if it is large.
pub(super) type EncodedParts = Arc<OnceLock<Vec<Encoded<wire::FeedResponse>>>>;

/// The cache key: the address of the message's allocation, and the subscriber's slots.
type CacheKey = (usize, SlotSet);

/// The cache of recent encodings.
#[derive(Debug, Default)]
pub(super) struct EncodingCache(Mutex<CacheEntries>);

#[derive(Debug, Default)]
struct CacheEntries {
    parts: HashMap<CacheKey, EncodedParts>,
    order: VecDeque<CacheEntry>,
    bytes: usize,
}

/// A cache entry. Its weak reference keeps the message's address from being reused, but not its objects alive.
#[derive(Debug)]
struct CacheEntry {
    key: CacheKey,
    bytes: usize,
    _message: Weak<FeedMessage>,
}

impl EncodingCache {
    /// Encodes a message for a subscriber of `range`. For a list chunk, `next_part` numbers the first part.
    pub(super) fn get_or_encode(
        &self,
        message: &Arc<FeedMessage>,
        range: &MirrorRange,
        source: SourceId,
        next_part: u32,
    ) -> EncodedParts {
        let parts = self.0.lock().entry(message, range.slots);
        // Encode outside the lock, so that only readers of the same message wait.
        parts.get_or_init(|| encode(message, range, source, next_part));
        parts
    }
}

impl CacheEntries {
    fn entry(&mut self, message: &Arc<FeedMessage>, slots: SlotSet) -> EncodedParts {
        let key = (Arc::as_ptr(message).addr(), slots);
        if let Some(parts) = self.parts.get(&key) {
            return parts.clone();
        }
        let parts = EncodedParts::default();
        let bytes = size_in_slots(message, &slots);
        self.parts.insert(key, parts.clone());
        self.order.push_back(CacheEntry { key, bytes, _message: Arc::downgrade(message) });
        self.bytes += bytes;
        while self.order.len() > MAX_CACHED_MESSAGES
            || (self.bytes > MAX_CACHED_BYTES && self.order.len() > 1)
        {
            if let Some(oldest) = self.order.pop_front() {
                self.bytes -= oldest.bytes;
                self.parts.remove(&oldest.key);
            }
        }
        parts
    }
}

fn size_in_slots(message: &FeedMessage, slots: &SlotSet) -> usize {
    let size = |object: &Arc<Object>| if slots.contains(object.slot()) { encoded_size(object) } else { 0 };
    match message {
        FeedMessage::Statement(statement) => {
            statement.events().iter().map(|change| &change.object).map(size).sum()
        }
        FeedMessage::List(chunk) => chunk.objects.iter().map(size).sum(),
        FeedMessage::Restored(_) | FeedMessage::Written(_) => 0,
    }
}

fn encode(
    message: &FeedMessage,
    range: &MirrorRange,
    source: SourceId,
    next_part: u32,
) -> Vec<Encoded<wire::FeedResponse>> {
    let parts = match message.narrowed(&range.slots) {
        FeedMessage::Statement(statement) => {
            split_statement(&statement).map(FeedMessage::Statement).collect()
        }
        FeedMessage::List(chunk) => split_list(chunk, next_part).into_iter().map(FeedMessage::List).collect(),
        whole @ (FeedMessage::Restored(_) | FeedMessage::Written(_)) => vec![whole],
    };
    let encode =
        |part| Encoded::once(&wire::FeedResponse::from(&FeedResponse::of(part, range.clone(), source)));
    parts.into_iter().map(encode).collect()
}

/// Splits a list chunk into chunks of bounded size. An empty chunk is kept, because its sequence number
/// counts.
fn split_list(whole: ListChunk, first_part: u32) -> Vec<ListChunk> {
    let ListChunk { list, at, seq: _, is_last, objects } = whole;
    let mut parts = Vec::new();
    let mut remaining = objects.as_slice();
    for seq in first_part.. {
        let (part, rest) = remaining.split_at(batch_len(remaining.iter().map(Arc::as_ref)));
        let is_last = is_last && rest.is_empty();
        parts.push(ListChunk { list, at, seq, is_last, objects: part.to_vec() });
        remaining = rest;
        if remaining.is_empty() {
            break;
        }
    }
    parts
}

#[cfg(test)]
mod tests;
