//! Turns the items of a response into the compressed segments that all responses share. Only the objects of segments that
//! are not cached are fetched from shard nodes, once for the responses that need them at the same time.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use weir_core::Object;
use weir_core::message::ShardReadError;

use super::body::Segments;
use super::gzip::{MIN_COMPRESSED, block, own_block};
use super::segmenter::Segmenter;
use crate::flow_control::cpu::coop;
use crate::mirror::segment_cache::fetches::{Fetch, OtherFetch, OwnFetch};
use crate::mirror::segment_cache::{Framing, MirrorSegments};
use crate::shards::item::{Item, items_of, objects_of};
use crate::shards::snapshot::Snapshot;

/// Missing segments that are neighbors are fetched together up to this size, which a slow client then holds.
const MAX_FETCHED_BYTES: usize = 2 << 20;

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
    /// Keeps the objects that this response has fetched on offer, until the segment is cached.
    own_fetch: Option<OwnFetch>,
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
        let mut missing_bytes = 0;
        let mut other_fetch = None;
        // A run of segments that this response fetches, and at most one behind it that it does not.
        while missing_bytes < MAX_FETCHED_BYTES
            && let Some(mut segment) = self.cut(source).await?
        {
            if segment.lacks_objects() {
                match self.cache.join_fetch(segment.framing, &segment.items) {
                    Fetch::Own(fetch) => segment.own_fetch = Some(fetch),
                    Fetch::Other(fetch) => other_fetch = Some(fetch),
                }
            }
            let is_own = segment.own_fetch.is_some();
            missing_bytes += segment.length();
            self.ready.push_back(segment);
            if !is_own {
                break;
            }
        }
        if let Some(snapshot) =
            source.snapshot().filter(|_| self.ready.range(start..).any(Segment::lacks_objects))
        {
            Box::pin(self.fetch(snapshot, start, other_fetch)).await?;
        }
        Ok(self.ready.len() > start)
    }

    /// Gets the objects of the ready segments from `start` on. `other_fetch` is for the last one. It is awaited last, so
    /// that no two responses wait for each other.
    async fn fetch(
        &mut self,
        snapshot: &Snapshot,
        start: usize,
        other_fetch: Option<OtherFetch>,
    ) -> Result<(), ShardReadError> {
        let own = self.ready.range_mut(start..).filter(|segment| segment.own_fetch.is_some());
        let items = own.flat_map(|segment| &mut segment.items).collect();
        snapshot.fetch(items).await?;
        for segment in self.ready.range(start..) {
            if let Some(own_fetch) = &segment.own_fetch {
                own_fetch.complete(&segment.items);
            }
        }
        let (Some(other_fetch), Some(last)) = (other_fetch, self.ready.back_mut()) else { return Ok(()) };
        match other_fetch.objects_of(&last.items).await {
            Some(objects) => last.items = items_of(objects),
            None => snapshot.fetch(last.items.iter_mut().collect()).await?,
        }
        Ok(())
    }

    async fn cut<S: ItemSource>(&mut self, source: &mut S) -> Result<Option<Segment>, S::Error> {
        let items = loop {
            match self.segmenter.take() {
                Some(items) if items.is_empty() => return Ok(None),
                Some(items) => break items,
                None => self.segmenter.push(source.next_items().await?),
            }
        };
        let mut segment = Segment { items, framing: self.framing, cached: None, own_fetch: None };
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

    fn lacks_objects(&self) -> bool {
        self.cached.is_none() && self.items.iter().any(Item::is_entry)
    }

    fn is_worth_sharing(&self) -> bool {
        self.length() >= MIN_COMPRESSED
    }
}
