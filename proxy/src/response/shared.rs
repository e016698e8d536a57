//! Turns the items of a response into the compressed segments that all responses share. Only the objects of segments that
//! are not cached are fetched from shard nodes.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::try_join_all;
use weir_core::Object;
use weir_core::message::ShardReadError;

use super::body::Segments;
use super::gzip::{MIN_COMPRESSED, block, own_block};
use super::segmenter::Segmenter;
use crate::flow_control::cpu::coop;
use crate::mirror::segment_cache::{Framing, MirrorSegments};
use crate::shards::item::{Item, objects_of};
use crate::shards::snapshot::Snapshot;

/// Missing segments are fetched in one round trip up to this size, which a slow client then holds.
const MAX_FETCHED_BYTES: usize = 2 << 20;
/// The segments, cached or not, that are searched for more missing ones. At most half of them start a run, which takes a
/// request to each shard.
const MAX_READ_AHEAD: usize = 32;

/// The items of a list or of initial events.
pub(super) trait ItemSource {
    type Error: From<ShardReadError>;

    /// The next batch. Empty at the end.
    fn next_items(&mut self) -> impl Future<Output = Result<Vec<Item>, Self::Error>> + Send;

    /// The snapshot that has the objects of entries.
    fn snapshot(&self) -> Option<&Snapshot>;
}

/// The segments of one response.
pub(super) struct SharedSegments {
    cache: MirrorSegments,
    segmenter: Segmenter,
    /// The framing of the next segment that is cut.
    framing: Framing,
    /// The segments that need no further read.
    ready: VecDeque<Segment>,
}

pub(super) struct Segment {
    /// All are objects, unless the segment is `cached`.
    pub(super) items: Vec<Item>,
    framing: Framing,
    cached: Option<Bytes>,
}

impl SharedSegments {
    /// `first` are the items that were already taken from the source.
    pub(super) fn new(cache: MirrorSegments, framing: Framing, first: Vec<Item>) -> Self {
        let mut segmenter = Segmenter::default();
        if !first.is_empty() {
            segmenter.push(first);
        }
        Self { cache, segmenter, framing, ready: VecDeque::new() }
    }

    /// The next segment, or `None` at the end. The response must end if this fails or is cancelled.
    pub(super) async fn next<S: ItemSource>(&mut self, source: &mut S) -> Result<Option<Segment>, S::Error> {
        if self.ready.is_empty() {
            self.read_ahead(source).await?;
        }
        Ok(self.ready.pop_front())
    }

    /// The size of the objects that have been read ahead.
    pub(super) fn ready_bytes(&self) -> usize {
        self.ready.iter().map(Segment::length).sum()
    }

    /// Makes at least one more segment ready. Returns false if there is none.
    pub(super) async fn read_ahead<S: ItemSource>(&mut self, source: &mut S) -> Result<bool, S::Error> {
        let start = self.ready.len();
        let mut held_bytes = 0;
        while held_bytes < MAX_FETCHED_BYTES
            && self.ready.len() - start < MAX_READ_AHEAD
            && let Some(segment) = self.cut(source).await?
        {
            held_bytes += segment.held_bytes();
            self.ready.push_back(segment);
            if !self.ready[start].lacks_objects() {
                return Ok(true);
            }
        }
        if let Some(snapshot) = source.snapshot() {
            let segments = &mut self.ready.make_contiguous()[start..];
            let mut fetches = Vec::new();
            for run in segments.split_mut(|segment| !segment.lacks_objects()).filter(|run| !run.is_empty()) {
                fetches.push(snapshot.fetch(run.iter_mut().flat_map(|segment| &mut segment.items).collect()));
            }
            try_join_all(fetches).await?;
        }
        Ok(self.ready.len() > start)
    }

    async fn cut<S: ItemSource>(&mut self, source: &mut S) -> Result<Option<Segment>, S::Error> {
        let items = loop {
            match self.segmenter.take() {
                Some(items) if items.is_empty() => return Ok(None),
                Some(items) => break items,
                None => self.segmenter.push(source.next_items().await?),
            }
        };
        let mut segment = Segment { items, framing: self.framing, cached: None };
        if self.framing == Framing::FirstItems {
            self.framing = Framing::Items;
        }
        if segment.is_worth_sharing() {
            segment.cached = self.cache.get(segment.framing, &segment.items).await;
        }
        Ok(Some(segment))
    }

    /// The block of a segment. `encode` runs only if that is not cached, and must give the same bytes for every response.
    pub(super) async fn block(
        &self,
        segment: Segment,
        mut encode: impl FnMut(&[Arc<Object>]) -> Segments,
    ) -> Result<Segments, ShardReadError> {
        if let Some(block) = segment.cached {
            return Ok(block.into());
        }
        let is_shared = segment.is_worth_sharing();
        let objects = objects_of(segment.items)?;
        if !is_shared {
            return Ok(own_block(&encode(&objects)).await);
        }
        let mut compressed_bytes = 0;
        let compress = || {
            let plain = encode(&objects);
            compressed_bytes = plain.len();
            block::compressed(&plain)
        };
        let block = Box::pin(self.cache.get_or_compress(segment.framing, &objects, compress)).await;
        coop::spend_on_compressing(compressed_bytes).await;
        Ok(block.into())
    }
}

impl Segment {
    /// The size of its objects in bytes.
    pub(super) fn length(&self) -> usize {
        self.items.iter().map(Item::length).sum()
    }

    /// The memory that it takes once it is ready.
    fn held_bytes(&self) -> usize {
        match &self.cached {
            Some(block) if self.items.iter().all(Item::is_entry) => block.len(),
            Some(_) | None => self.length(),
        }
    }

    fn lacks_objects(&self) -> bool {
        self.cached.is_none() && self.items.iter().any(Item::is_entry)
    }

    fn is_worth_sharing(&self) -> bool {
        self.length() >= MIN_COMPRESSED
    }
}
