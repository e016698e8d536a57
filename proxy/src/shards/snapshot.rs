//! A snapshot across shards, which merges their key-ordered chunks.
//!
//! It holds one chunk per shard, and for a remote node one stream's window, regardless of the collection's size
//! and the reader's speed. If a replica is lost, another continues from the last key, since all replicas hold
//! the same objects at a revision.

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::future::try_join_all;
use weir_core::interest::Interest;
use weir_core::message::{ShardReadError, SnapshotChunk, SnapshotRequest, SnapshotStart};
use weir_core::{History, Object, ResourceVersion, SlotSet};
use weir_daemon::peer::ListStream;

use super::Shards;
use crate::link::Link;
use crate::peers::peer::remote::RemoteMirror;

/// Objects per chunk from a local node, as 8-byte references.
const LOCAL_CHUNK_OBJECTS: usize = 512;
/// The target size in bytes of a chunk from a remote node that gives no stream.
const REMOTE_CHUNK_BYTES: usize = 256 << 10;
/// Limits a request for a page to about 4 MiB, since it has one timeout.
const MAX_CHUNKS_PER_REQUEST: usize = 16;
/// The most objects in the first chunk from a remote node. A list that fits takes one round trip.
const FIRST_REMOTE_CHUNK_OBJECTS: usize = 64;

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
}

/// Reads one shard's part of a snapshot.
#[derive(Debug)]
struct ShardReader {
    /// The shard's slots.
    shard: SlotSet,
    /// The slots to read.
    slots: SlotSet,
    /// The current replica, kept until it fails.
    link: Option<Link>,
    /// The rest of the snapshot, while `link` streams it.
    stream: Option<Box<ListStream>>,
    /// The number of objects that make about `REMOTE_CHUNK_BYTES`.
    max_objects: usize,
    buffered: VecDeque<Arc<Object>>,
    /// The bytes that the current batch has taken from `buffered`.
    taken_bytes: usize,
    next: Cursor,
}

/// The start of a reader's unread objects.
#[derive(Debug)]
enum Cursor {
    From(Option<SnapshotStart>),
    End,
}

/// The part of a shard's remaining objects that the caller is expected to take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Demand {
    Objects(usize),
    All,
}

/// The number of leading objects that form one batch.
pub fn batch_of<'a>(objects: impl Iterator<Item = &'a Arc<Object>>) -> usize {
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
        let readers = slots.filter(|(_, slots)| !slots.is_empty()).map(|(shard, slots)| ShardReader {
            shard,
            slots,
            link: None,
            stream: None,
            max_objects: FIRST_REMOTE_CHUNK_OBJECTS,
            buffered: VecDeque::new(),
            taken_bytes: 0,
            next: Cursor::From(from.clone()),
        });
        let mut snapshot = Self { shards: shards.clone(), interest, at, history, readers: readers.collect() };
        // Read each shard's first chunk now, so that a failure comes before the response's first byte.
        snapshot.fill(Demand::Objects(FIRST_REMOTE_CHUNK_OBJECTS)).await?;
        Ok(snapshot)
    }

    /// The revision.
    pub fn at(&self) -> ResourceVersion {
        self.at
    }

    /// Whether all remaining objects have been read from the shards.
    pub(crate) fn is_buffered(&self) -> bool {
        self.readers.iter().all(|reader| matches!(reader.next, Cursor::End))
    }

    /// The next objects in key order, at most `max`; empty at the end.
    pub async fn next(&mut self, max: usize) -> Result<Vec<Arc<Object>>, ShardReadError> {
        let mut objects = Vec::new();
        while objects.len() < max {
            let wanted = max - objects.len();
            // Objects are spread by hash, so a margin usually saves a further round trip.
            let share = (wanted / self.readers.len().max(1)).min(LOCAL_CHUNK_OBJECTS);
            let batch = self.take(wanted, usize::MAX, Demand::Objects(share + share / 8 + 8)).await?;
            if batch.is_empty() {
                break;
            }
            objects.extend(batch);
        }
        Ok(objects)
    }

    /// The next batch of objects in key order. Empty at the end.
    pub async fn next_batch(&mut self) -> Result<Vec<Arc<Object>>, ShardReadError> {
        self.take(MAX_BATCH_OBJECTS, MAX_BATCH_BYTES, Demand::All).await
    }

    /// Takes buffered objects up to the limits. Waits for shards only if none can be returned.
    async fn take(
        &mut self,
        max_objects: usize,
        max_bytes: usize,
        demand: Demand,
    ) -> Result<Vec<Arc<Object>>, ShardReadError> {
        let buffered = self.readers.iter().map(|reader| reader.buffered.len()).sum();
        let mut objects = Vec::with_capacity(max_objects.min(buffered));
        let mut bytes = 0;
        while objects.len() < max_objects && bytes < max_bytes {
            if self.readers.iter().any(ShardReader::needs_chunk) {
                if !objects.is_empty() {
                    break;
                }
                self.fill(demand).await?;
            }
            let first = self
                .readers
                .iter_mut()
                .filter(|reader| !reader.buffered.is_empty())
                .min_by(|a, b| a.first_key().cmp(&b.first_key()));
            let Some(object) = first.and_then(ShardReader::pop) else { break };
            bytes += object.bytes().len();
            objects.push(object);
        }
        for reader in self.readers.iter_mut().filter(|reader| reader.taken_bytes > 0) {
            let taken = std::mem::take(&mut reader.taken_bytes);
            if let Some(link) = &reader.link {
                self.shards.record_read(link, taken);
            }
        }
        Ok(objects)
    }

    /// Concurrently reads the next chunk of each shard whose buffer is empty.
    async fn fill(&mut self, demand: Demand) -> Result<(), ShardReadError> {
        let Self { shards, interest, at, history, readers } = self;
        let request = SnapshotRequest {
            history: *history,
            interest: interest.clone(),
            slots: SlotSet::EMPTY,
            at: *at,
            from: None,
            max_objects: LOCAL_CHUNK_OBJECTS,
        };
        let drained = readers.iter_mut().filter(|reader| reader.needs_chunk());
        try_join_all(drained.map(|reader| reader.fill(shards, request.clone(), demand))).await?;
        Ok(())
    }
}

impl ShardReader {
    fn first_key(&self) -> Option<&str> {
        self.buffered.front().map(|object| object.key().as_str())
    }

    fn pop(&mut self) -> Option<Arc<Object>> {
        let object = self.buffered.pop_front()?;
        self.taken_bytes += object.bytes().len();
        Some(object)
    }

    fn needs_chunk(&self) -> bool {
        self.buffered.is_empty() && matches!(self.next, Cursor::From(_))
    }

    /// Reads chunks until one contains an object or the shard is exhausted.
    async fn fill(
        &mut self,
        shards: &Shards,
        mut request: SnapshotRequest,
        demand: Demand,
    ) -> Result<(), ShardReadError> {
        request.slots = self.slots;
        while self.buffered.is_empty() {
            let Cursor::From(from) = &self.next else { return Ok(()) };
            request.from.clone_from(from);
            let chunk = self.read(shards, &mut request, demand).await?;
            let bytes: usize = chunk.objects.iter().map(|object| object.bytes().len()).sum();
            let fitting = (REMOTE_CHUNK_BYTES * chunk.objects.len()).checked_div(bytes);
            self.max_objects =
                fitting.map_or(self.max_objects, |fitting| fitting.clamp(1, LOCAL_CHUNK_OBJECTS));
            self.buffered.extend(chunk.objects);
            self.next = chunk.next.map_or(Cursor::End, |key| Cursor::From(Some(SnapshotStart::Behind(key))));
            if self.needs_chunk() {
                // Local reads never yield, and there may be hundreds of empty chunks.
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    /// Reads a chunk from the current replica, or else from any.
    async fn read(
        &mut self,
        shards: &Shards,
        request: &mut SnapshotRequest,
        demand: Demand,
    ) -> Result<SnapshotChunk, ShardReadError> {
        if let Some(link) = self.link.clone() {
            if let Ok(chunk) = self.read_from(&link, request, demand).await {
                return Ok(chunk);
            }
            self.link = None;
            self.stream = None;
        }
        let response = shards.read_any(&self.shard, request.at, |link| {
            let request =
                SnapshotRequest { max_objects: self.chunk_objects(&link, demand), ..request.clone() };
            async move { Ok((link.snapshot(&request).await?, link)) }
        });
        let (chunk, link) = response.await?;
        self.link = Some(link);
        Ok(chunk)
    }

    /// Continues at the current replica. A remote one streams the rest if the caller wants all of it.
    async fn read_from(
        &mut self,
        link: &Link,
        request: &mut SnapshotRequest,
        demand: Demand,
    ) -> Result<SnapshotChunk, ShardReadError> {
        if let Link::Remote(mirror) = link
            && (demand == Demand::All || self.stream.is_some())
            && let Some(chunk) = Box::pin(self.read_stream(mirror, request)).await?
        {
            return Ok(chunk);
        }
        request.max_objects = self.chunk_objects(link, demand);
        link.snapshot(request).await
    }

    /// Reads a chunk from the stream, which it opens if necessary. `None` if no stream is available.
    async fn read_stream(
        &mut self,
        mirror: &RemoteMirror,
        request: &SnapshotRequest,
    ) -> Result<Option<SnapshotChunk>, ShardReadError> {
        if self.stream.is_none() {
            let rest = SnapshotRequest { max_objects: usize::MAX, ..request.clone() };
            self.stream = mirror.stream_snapshot(&rest).await?.map(Box::new);
        }
        let Some(stream) = &mut self.stream else { return Ok(None) };
        mirror.next_chunk(stream).await.map(Some)
    }

    fn chunk_objects(&self, link: &Link, demand: Demand) -> usize {
        match (link, demand) {
            (Link::Local(_), _) => LOCAL_CHUNK_OBJECTS,
            (Link::Remote(_), Demand::Objects(objects)) => {
                objects.min(MAX_CHUNKS_PER_REQUEST * self.max_objects)
            }
            (Link::Remote(_), Demand::All) => self.max_objects,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use weir_core::WindowBounds;
    use weir_core::message::{FeedMessage, ListChunk, ListId};
    use weir_core::object::ObjectSchema;
    use weir_shard_node::shard::cell::ShardCell;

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
            let open = || shards.snapshot_in(&interest, at, Some(weir_core::Slot::of_uid("another")));
            assert_eq!(open().now_or_never().is_none(), yields, "{count} objects");
            assert!(open().await.unwrap().next_batch().await.unwrap().is_empty());
        }
    }
}
