//! A snapshot across shards, which merges their key-ordered chunks.
//!
//! It holds up to 1.5 chunks per shard, and for a remote node one stream's window, regardless of the collection's size
//! and the reader's speed. If a replica is lost, another continues from the last key, since all replicas hold
//! the same objects at a revision.
//!
//! A list is read in pieces, each under one shard's lock. A store keeps only a *window* of recent revisions,
//! and that window moves on while the list is read, so each piece checks that the list's revision is still in
//! it. If the revision leaves the window before the first byte, the request is passed through. If it leaves
//! the window after the first byte, the response is aborted. A list is never silently short.

mod memory;
mod reader;

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::future::{OptionFuture, try_join_all};
use weir_core::interest::Interest;
use weir_core::message::{ShardReadError, SnapshotRequest, SnapshotStart};
use weir_core::{History, Object, ResourceVersion, Slot, SlotSet};

use self::memory::Allowance;
use self::reader::{Demand, FIRST_REMOTE_CHUNK_OBJECTS, LOCAL_CHUNK_OBJECTS, ShardReader};
use super::Shards;
use super::item::{Item, Transfer, objects_of};

/// The size limits of a response batch: 128 KiB, which is two large writes, or 256 objects. A slow client
/// holds two or three batches, mostly by reference.
const MAX_BATCH_BYTES: usize = 128 << 10;
const MAX_BATCH_OBJECTS: usize = 256;

/// A snapshot that is being read.
#[derive(Debug)]
pub struct Snapshot {
    shards: Shards,
    interest: Arc<Interest>,
    at: ResourceVersion,
    history: History,
    readers: Vec<ShardReader>,
    /// Merged items that were put back, and come first.
    returned: VecDeque<Item>,
    allowance: Allowance,
}

/// The number of leading objects that form one batch.
pub(crate) fn batch_of<'a>(objects: impl Iterator<Item = &'a Arc<Object>>) -> usize {
    let mut bytes = 0;
    let fits = |object: &&Arc<Object>| {
        let has_room = bytes < MAX_BATCH_BYTES;
        bytes += object.bytes().len();
        has_room
    };
    objects.take(MAX_BATCH_OBJECTS).take_while(fits).count()
}

impl Snapshot {
    pub(super) async fn open(
        shards: &Shards,
        interest: Arc<Interest>,
        at: ResourceVersion,
        from: Option<SnapshotStart>,
        wanted: SlotSet,
    ) -> Result<Self, ShardReadError> {
        let history = shards.history().ok_or(ShardReadError::Empty)?;
        let slots = shards.slots().iter().map(|shard| (*shard, shard.intersection(&wanted)));
        let slots = slots.filter(|(_, slots)| !slots.is_empty());
        let readers = slots
            .map(|(shard, slots)| ShardReader::new(shard, slots, from.clone(), shards.transfer))
            .collect();
        let (returned, allowance) = (VecDeque::new(), Allowance::default());
        let mut snapshot =
            Self { shards: shards.clone(), interest, at, history, readers, returned, allowance };
        // The semaphore is never closed.
        let _turn = OptionFuture::from((!shards.are_local).then(|| shards.inner.opening.acquire())).await;
        // Read each shard's first chunk now, so that a failure comes before the response's first byte.
        snapshot.fill(Demand::Objects(FIRST_REMOTE_CHUNK_OBJECTS)).await?;
        Ok(snapshot)
    }

    /// Whether all remaining objects have been read from the shards.
    pub(crate) fn is_buffered(&self) -> bool {
        self.readers.iter().all(ShardReader::has_read_all)
    }

    /// The next objects in key order, at most `max`; empty at the end.
    pub async fn next(&mut self, max: usize) -> Result<Vec<Arc<Object>>, ShardReadError> {
        let items = self.next_items(max, usize::MAX).await?;
        self.objects(items).await
    }

    /// The next batch of objects in key order. Empty at the end.
    pub(crate) async fn next_batch(&mut self) -> Result<Vec<Arc<Object>>, ShardReadError> {
        let items = self.next_item_batch().await?;
        self.objects(items).await
    }

    /// Like [`Self::next`], without fetching the objects of entries. Beyond `max_bytes`, objects become entries.
    pub(crate) async fn next_items(
        &mut self,
        max: usize,
        max_bytes: usize,
    ) -> Result<Vec<Item>, ShardReadError> {
        let mut items = Vec::new();
        let mut bytes = 0;
        while items.len() < max {
            let wanted = max - items.len();
            // Objects are spread by hash, so a margin usually saves a further round trip.
            let share = (wanted / self.readers.len().max(1)).min(LOCAL_CHUNK_OBJECTS);
            let batch = self.take(wanted, usize::MAX, Demand::Objects(share + share / 8 + 8)).await?;
            if batch.is_empty() {
                break;
            }
            let is_kept = bytes < max_bytes;
            bytes += batch.iter().map(Item::length).sum::<usize>();
            items.extend(batch.into_iter().map(|item| if is_kept { item } else { item.into_entry() }));
            if bytes >= max_bytes && items.len() < max {
                self.readers.iter_mut().for_each(|reader| reader.transfer = Transfer::Entries);
            }
        }
        Ok(items)
    }

    /// The first items, if the snapshot ends with so few. Otherwise it is left as it was.
    pub(crate) async fn take_if_few(&mut self, max: usize) -> Result<Option<Vec<Item>>, ShardReadError> {
        let mut items = Vec::new();
        let mut bytes = 0;
        while self.is_buffered() || (items.len() < max && bytes < self.page_bytes()) {
            let batch = self.take(usize::MAX, MAX_BATCH_BYTES, Demand::Objects(max)).await?;
            if batch.is_empty() {
                return Ok(Some(items));
            }
            bytes += batch.iter().map(Item::length).sum::<usize>();
            items.extend(batch);
        }
        self.put_back(items);
        Ok(None)
    }

    /// Like [`Self::next_batch`], without fetching the objects of entries.
    pub(crate) async fn next_item_batch(&mut self) -> Result<Vec<Item>, ShardReadError> {
        self.take(MAX_BATCH_OBJECTS, MAX_BATCH_BYTES, Demand::All).await
    }

    /// Makes further reads wait for a node that pauses. Call it once a failure would abort the response.
    pub(crate) fn retry_reads(&mut self) {
        let retries_reads = !self.shards.are_local;
        self.readers.iter_mut().for_each(|reader| reader.retries_reads = retries_reads);
    }

    /// Puts back the items that were taken last.
    pub(crate) fn put_back(&mut self, items: Vec<Item>) {
        items.into_iter().rev().for_each(|item| self.returned.push_front(item));
    }

    /// Ends the snapshot after the items that are put back.
    pub(crate) fn truncate(&mut self) {
        self.readers.iter_mut().for_each(ShardReader::end);
    }

    /// Replaces the entries among consecutive items with their objects, with one request to each shard.
    pub(crate) async fn fetch(&self, mut items: Vec<&mut Item>) -> Result<(), ShardReadError> {
        let mut fetches = Vec::new();
        for reader in &self.readers {
            let is_own = |item: &mut &mut Item| reader.slots.contains(Slot::of(item.uid_hash()));
            let mut own: Vec<_> = items.extract_if(.., is_own).collect();
            if own.iter().any(|item| item.is_entry()) {
                fetches.push(async move { reader.fetch(&self.shards, self.request(), &mut own).await });
            }
        }
        try_join_all(fetches).await.map(drop)
    }

    /// The objects of consecutive items.
    pub(crate) async fn objects(&self, mut items: Vec<Item>) -> Result<Vec<Arc<Object>>, ShardReadError> {
        if items.iter().any(Item::is_entry) {
            Box::pin(self.fetch(items.iter_mut().collect())).await?;
        }
        objects_of(items)
    }

    /// Takes buffered items up to the limits. Waits for shards only if none can be returned.
    async fn take(
        &mut self,
        max_objects: usize,
        max_bytes: usize,
        demand: Demand,
    ) -> Result<Vec<Item>, ShardReadError> {
        let buffered: usize = self.readers.iter().map(|reader| reader.buffered.len()).sum();
        let mut items = Vec::with_capacity(max_objects.min(self.returned.len() + buffered));
        let mut bytes = 0;
        while items.len() < max_objects && bytes < max_bytes {
            if self.returned.is_empty() && self.readers.iter().any(ShardReader::needs_chunk) {
                if !items.is_empty() {
                    break;
                }
                self.fill(demand).await?;
            }
            let Some(item) = self.returned.pop_front().or_else(|| self.pop_first()) else { break };
            bytes += item.length();
            items.push(item);
        }
        self.readers.iter_mut().for_each(|reader| reader.record_taken(&self.shards));
        Ok(items)
    }

    fn pop_first(&mut self) -> Option<Item> {
        let readers = self.readers.iter_mut().filter(|reader| !reader.buffered.is_empty());
        readers.min_by(|a, b| a.first_key().cmp(&b.first_key()))?.pop()
    }

    /// Concurrently reads the next chunk of each shard whose buffer is empty or runs low. Shards run out at about the
    /// same time, and would otherwise take a round trip each.
    async fn fill(&mut self, demand: Demand) -> Result<(), ShardReadError> {
        let request = self.request();
        let drained = self.readers.iter_mut().filter(|reader| reader.needs_chunk() || reader.runs_low());
        try_join_all(drained.map(|reader| reader.fill(&self.shards, request.clone(), demand))).await?;
        Ok(())
    }

    /// A request for a local chunk, to which a reader adds its slots and its start.
    fn request(&self) -> SnapshotRequest {
        SnapshotRequest {
            history: self.history,
            interest: self.interest.clone(),
            slots: SlotSet::EMPTY,
            at: self.at,
            from: None,
            max_objects: LOCAL_CHUNK_OBJECTS,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use weir_core::WindowBounds;
    use weir_core::message::{FeedMessage, ListChunk, ListId};
    use weir_core::object::ObjectSchema;
    use weir_shard_node::ShardCell;

    use super::*;

    #[tokio::test]
    async fn a_scan_without_matches_yields_only_between_chunks() {
        let at = ResourceVersion::new(1);
        let object = |name: usize| {
            let json = format!(r#"{{"metadata":{{"name":"{name}","uid":"a","resourceVersion":"1"}}}}"#);
            Arc::new(Object::parse(json.as_bytes(), &ObjectSchema::bare()).unwrap())
        };
        for (count, yields) in [(0, false), (10, false), (3_000, true)] {
            let node = Arc::new(ShardCell::new(SlotSet::ALL, WindowBounds::default()));
            let objects = (0..count).map(object).collect();
            let list = ListChunk { list: ListId(1), at, seq: 0, is_last: true, objects };
            node.on_feed(FeedMessage::List(list), Default::default()).unwrap();
            let shards = Shards::local(vec![node]);
            let interest = Arc::new(Interest::everything());
            let open = || shards.snapshot_in(&interest, at, Some(Slot::of_uid("another")));
            assert_eq!(open().now_or_never().is_none(), yields, "{count} objects");
            assert!(open().await.unwrap().next_batch().await.unwrap().is_empty());
        }
    }
}
