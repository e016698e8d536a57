//! Encodes each feed message once for all subscribers with the same slots, that is, the replicas of a shard.
//! They read the ring at about the same time, so a small cache is enough; a late reader encodes again.
//!
//! List parts are numbered per subscriber. Subscribers with the same slots all start a list at its beginning
//! and split it identically, so their numbers agree.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use weir_core::message::{Change, FeedMessage, ListChunk};
use weir_core::statement::{SourceId, Statement};
use weir_core::{Object, SlotSet};
use weir_proto::feed::FeedAnswer;
use weir_proto::limits::BATCH_BYTES;
use weir_proto::{Encoded, MirrorRange, wire};

/// The most cached encodings. With one event per statement, 1,000 events a second and 16 shards, this is 64
/// ms.
const MAX_KEPT: usize = 1_024;
/// The most cached bytes; above it the oldest entries are evicted. A single list page may exceed it.
const MAX_BYTES: usize = 16 << 20;

/// An encoded message, in several parts if it is large.
pub(super) type Parts = Arc<OnceLock<Vec<Encoded<wire::FeedAnswer>>>>;

/// The cache key: the address of the message's allocation, and the subscriber's slots.
type Key = (usize, SlotSet);

/// The cache of recent encodings.
#[derive(Debug, Default)]
pub(super) struct Encodings(Mutex<Kept>);

#[derive(Debug, Default)]
struct Kept {
    parts: HashMap<Key, Parts>,
    order: VecDeque<Entry>,
    bytes: usize,
}

/// A cache entry. It keeps the message alive so that its address is not reused.
#[derive(Debug)]
struct Entry {
    key: Key,
    bytes: usize,
    _message: Arc<FeedMessage>,
}

// === impl Encodings ===

impl Encodings {
    /// Encodes a message for a subscriber of `range`. For a list chunk, `next_part` numbers the first part.
    pub(super) fn of(
        &self,
        message: &Arc<FeedMessage>,
        range: &MirrorRange,
        (source, next_part): (SourceId, u32),
    ) -> Parts {
        let parts = self.0.lock().entry(message, range.slots);
        // Encode outside the lock, so that only readers of the same message wait.
        parts.get_or_init(|| encode(message, range, (source, next_part)));
        parts
    }
}

// === impl Kept ===

impl Kept {
    fn entry(&mut self, message: &Arc<FeedMessage>, slots: SlotSet) -> Parts {
        let key = (Arc::as_ptr(message).addr(), slots);
        if let Some(parts) = self.parts.get(&key) {
            return parts.clone();
        }
        let (parts, bytes) = (Parts::default(), bytes_of(message, &slots));
        self.parts.insert(key, parts.clone());
        self.order.push_back(Entry { key, bytes, _message: message.clone() });
        self.bytes += bytes;
        while self.order.len() > MAX_KEPT || (self.bytes > MAX_BYTES && self.order.len() > 1) {
            if let Some(oldest) = self.order.pop_front() {
                self.bytes -= oldest.bytes;
                self.parts.remove(&oldest.key);
            }
        }
        parts
    }
}

fn bytes_of(message: &FeedMessage, slots: &SlotSet) -> usize {
    let mine = |object: &&Arc<Object>| slots.contains(object.slot());
    match message {
        FeedMessage::Statement(statement) => {
            statement.events().iter().map(|change| &change.object).filter(mine).map(size).sum()
        }
        FeedMessage::List(chunk) => chunk.objects.iter().filter(mine).map(size).sum(),
        FeedMessage::Restored(_) | FeedMessage::Written(_) => 0,
    }
}

fn size(object: &Arc<Object>) -> usize {
    object.bytes().len() + object.key().as_str().len()
}

fn encode(
    message: &FeedMessage,
    range: &MirrorRange,
    (source, next_part): (SourceId, u32),
) -> Vec<Encoded<wire::FeedAnswer>> {
    let parts = match message.narrowed(&range.slots) {
        FeedMessage::Statement(statement) => {
            cut_statement(&statement).into_iter().map(FeedMessage::Statement).collect()
        }
        FeedMessage::List(chunk) => cut_list(chunk, next_part).into_iter().map(FeedMessage::List).collect(),
        whole @ (FeedMessage::Restored(_) | FeedMessage::Written(_)) => vec![whole],
    };
    let encode = |part| Encoded::once(&wire::FeedAnswer::from(&FeedAnswer::of(part, range.clone(), source)));
    parts.into_iter().map(encode).collect()
}

/// Splits a statement into contiguous statements of bounded size.
fn cut_statement(whole: &Statement<Change>) -> Vec<Statement<Change>> {
    let mut parts = Vec::new();
    let (mut after, mut left) = (whole.after(), whole.events());
    loop {
        let (part, rest) = left.split_at(fitting(left.iter().map(|change| &change.object)));
        let to = part.last().filter(|_| !rest.is_empty()).map_or(whole.to(), |last| last.rv);
        let part = Statement::new(whole.source(), after, to, part.to_vec());
        parts.push(part.expect("a part of what rises strictly rises"));
        if rest.is_empty() {
            return parts;
        }
        (after, left) = (to, rest);
    }
}

/// Splits a list chunk into chunks of bounded size. An empty chunk is kept, because its sequence number
/// counts.
fn cut_list(whole: ListChunk, first_part: u32) -> Vec<ListChunk> {
    let ListChunk { list, at, seq: _, is_last, objects } = whole;
    let mut parts = Vec::new();
    let mut left = objects.as_slice();
    for seq in first_part.. {
        let (part, rest) = left.split_at(fitting(left.iter()));
        let is_last = is_last && rest.is_empty();
        parts.push(ListChunk { list, at, seq, is_last, objects: part.to_vec() });
        left = rest;
        if left.is_empty() {
            break;
        }
    }
    parts
}

/// The number of objects that fill one message.
fn fitting<'a>(objects: impl Iterator<Item = &'a Arc<Object>>) -> usize {
    let mut bytes = 0;
    let has_room = |object: &&Arc<Object>| {
        let has_room = bytes < BATCH_BYTES;
        bytes += size(object);
        has_room
    };
    objects.take_while(has_room).count()
}

#[cfg(test)]
mod tests;
