//! Reads one shard's part of a snapshot, from any of its replicas.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use weir_core::message::{ShardReadError, SnapshotChunk, SnapshotRequest, SnapshotStart};
use weir_core::{Object, SlotSet};
use weir_peer::ListStream;

use crate::link::Link;
use crate::peers::peer::remote::RemoteMirror;
use crate::peers::peer::remote::rpc::Chunk;
use crate::shards::Shards;
use crate::shards::item::{Item, Transfer};

/// Objects per chunk from a local node, as references.
pub(super) const LOCAL_CHUNK_OBJECTS: usize = 512;
/// The target size in bytes of a chunk from a remote node that gives no stream.
const REMOTE_CHUNK_BYTES: usize = 256 << 10;
/// The bytes that one request reads from a remote node, unless the list has reserved more.
pub(super) const REQUEST_BYTES: usize = 2 * REMOTE_CHUNK_BYTES;
/// The most objects in the first chunk from a remote node. A list that fits takes one round trip.
pub(super) const FIRST_REMOTE_CHUNK_OBJECTS: usize = 64;
/// Entries per chunk, which take about `REMOTE_CHUNK_BYTES` here.
const CHUNK_ENTRIES: usize = 2_048;
/// How long a response that has begun waits for a shard to have a node again, as a watch does.
const PATIENCE: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct ShardReader {
    /// The shard's slots.
    shard: SlotSet,
    /// The slots to read.
    pub(super) slots: SlotSet,
    /// The replica that sent the last chunk.
    link: Option<Link>,
    /// The rest of the snapshot, while `link` streams it.
    stream: Option<Box<ListStream>>,
    pub(super) transfer: Transfer,
    /// Whether a failed read is retried, because the request can no longer be passed through.
    pub(super) retries_reads: bool,
    /// The most bytes of one request.
    pub(super) max_bytes: usize,
    /// The number of objects that make about `REMOTE_CHUNK_BYTES`.
    max_objects: usize,
    pub(super) buffered: VecDeque<Item>,
    /// The length of `buffered` after the last chunk.
    filled: usize,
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
pub(super) enum Demand {
    Objects(usize),
    All,
}

impl ShardReader {
    pub(super) fn new(
        shard: SlotSet,
        slots: SlotSet,
        from: Option<SnapshotStart>,
        transfer: Transfer,
    ) -> Self {
        Self {
            shard,
            slots,
            link: None,
            stream: None,
            transfer,
            retries_reads: false,
            max_bytes: REQUEST_BYTES,
            max_objects: FIRST_REMOTE_CHUNK_OBJECTS,
            buffered: VecDeque::new(),
            filled: 0,
            taken_bytes: 0,
            next: Cursor::From(from),
        }
    }

    pub(super) fn first_key(&self) -> Option<&str> {
        self.buffered.front().map(|item| item.key().as_str())
    }

    pub(super) fn pop(&mut self) -> Option<Item> {
        let item = self.buffered.pop_front()?;
        self.taken_bytes += item.length();
        Some(item)
    }

    /// Counts the objects that were taken since the last call, fetched or not.
    pub(super) fn record_taken(&mut self, shards: &Shards) {
        if let Some(link) = self.link.as_ref().filter(|_| self.taken_bytes > 0) {
            shards.record_read(link, std::mem::take(&mut self.taken_bytes));
        }
    }

    pub(super) fn is_remote(&self) -> bool {
        !self.link.as_ref().is_some_and(Link::is_local)
    }

    pub(super) fn has_read_all(&self) -> bool {
        matches!(self.next, Cursor::End)
    }

    pub(super) fn needs_chunk(&self) -> bool {
        self.buffered.is_empty() && !self.has_read_all()
    }

    /// Whether the next chunk takes a round trip, and under a third of the buffer is left.
    pub(super) fn runs_low(&self) -> bool {
        self.is_remote()
            && self.stream.is_none()
            && !self.has_read_all()
            && 3 * self.buffered.len() < self.filled
    }

    /// Drops the rest of the shard.
    pub(super) fn end(&mut self) {
        self.buffered = VecDeque::new();
        self.next = Cursor::End;
    }

    /// Reads a chunk, and further ones until the buffer has an object or the shard is exhausted.
    pub(super) async fn fill(
        &mut self,
        shards: &Shards,
        mut request: SnapshotRequest,
        demand: Demand,
    ) -> Result<(), ShardReadError> {
        request.slots = self.slots;
        loop {
            let Cursor::From(from) = &self.next else { return Ok(()) };
            request.from.clone_from(from);
            let chunk = self.read(shards, &request, demand).await?;
            self.push(chunk);
            if !self.needs_chunk() {
                return Ok(());
            }
            // Local reads never yield, and there may be hundreds of empty chunks.
            tokio::task::yield_now().await;
        }
    }

    fn push(&mut self, chunk: Chunk) {
        if let Chunk::Objects(_) = chunk {
            // If more follow, the node is local, and then a stream is faster.
            self.transfer = Transfer::Objects;
        }
        let next = match chunk {
            Chunk::Entries(chunk) => {
                self.buffered.extend(chunk.entries.into_iter().map(Box::new).map(Item::Entry));
                chunk.next
            }
            Chunk::Objects(chunk) | Chunk::Unstreamed(chunk) => {
                self.buffered.extend(chunk.objects.into_iter().map(Item::Object));
                chunk.next
            }
        };
        self.next = next.map_or(Cursor::End, |key| Cursor::From(Some(SnapshotStart::Behind(key))));
        self.filled = self.buffered.len();
        let bytes: usize = self.buffered.iter().map(Item::length).sum();
        let fitting = (REMOTE_CHUNK_BYTES * self.buffered.len()).checked_div(bytes);
        self.max_objects = fitting.map_or(self.max_objects, |fitting| fitting.clamp(1, LOCAL_CHUNK_OBJECTS));
    }

    /// Reads a chunk from the current replica if that is local or streams, or else from the best.
    async fn read(
        &mut self,
        shards: &Shards,
        request: &SnapshotRequest,
        demand: Demand,
    ) -> Result<Chunk, ShardReadError> {
        if let Some(chunk) = self.read_on(shards, request, demand).await {
            return Ok(Chunk::Objects(chunk));
        }
        self.stream = None;
        let reader = &*self;
        let read = |link| async move { Ok((reader.read_once(&link, request, demand).await?, link)) };
        let (chunk, link) = reader.read_any(shards, request, read).await?;
        self.link = Some(link);
        Ok(chunk)
    }

    /// Tries all replicas. A patient reader tries again while the revision may come back.
    async fn read_any<T, F: Future<Output = Result<T, ShardReadError>>>(
        &self,
        shards: &Shards,
        request: &SnapshotRequest,
        read: impl Fn(Link) -> F,
    ) -> Result<T, ShardReadError> {
        let deadline = Instant::now() + PATIENCE;
        let is_superseded =
            || shards.links().values().filter_map(Link::status).any(|node| node.history > request.history);
        loop {
            match shards.read_any(&self.shard, request.at..=request.at, &read).await {
                Err(ShardReadError::Empty | ShardReadError::NotReached { .. })
                    if self.retries_reads && Instant::now() < deadline && !is_superseded() => {}
                result => return result,
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Continues at the current replica. A remote one streams the rest if the caller wants all of its objects. `None`
    /// if it does not, or fails or stalls.
    async fn read_on(
        &mut self,
        shards: &Shards,
        request: &SnapshotRequest,
        demand: Demand,
    ) -> Option<SnapshotChunk> {
        let link = self.link.clone()?;
        let Link::Remote(mirror) = &link else { return link.snapshot(request).await.ok() };
        if self.transfer != Transfer::Objects || (demand != Demand::All && self.stream.is_none()) {
            return None;
        }
        let patience = shards.stream_patience(&self.shard, request.at, &link).unwrap_or(PATIENCE);
        Box::pin(timeout(patience, self.read_stream(mirror, request))).await.ok()?.ok()?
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

    /// Reads a chunk with one request.
    async fn read_once(
        &self,
        link: &Link,
        request: &SnapshotRequest,
        demand: Demand,
    ) -> Result<Chunk, ShardReadError> {
        let Link::Remote(mirror) = link else { return link.snapshot(request).await.map(Chunk::Objects) };
        let (max_objects, max_entries) = match demand {
            Demand::Objects(objects) => {
                (objects.min(self.max_objects * self.max_bytes / REMOTE_CHUNK_BYTES), objects)
            }
            Demand::All => (self.max_objects, CHUNK_ENTRIES),
        };
        let request = SnapshotRequest { max_objects, ..request.clone() };
        let max_entries = if self.transfer == Transfer::Entries { max_entries } else { 0 };
        Box::pin(mirror.entries(&request, max_entries, self.max_bytes)).await
    }

    /// Replaces consecutive items of this shard with their objects.
    ///
    /// Another replica may have other bytes for a version, from another release of the apiserver. Those are valid too,
    /// and are cached under their own fingerprint.
    pub(super) async fn fetch(
        &self,
        shards: &Shards,
        mut request: SnapshotRequest,
        items: &mut [&mut Item],
    ) -> Result<(), ShardReadError> {
        let Some(first) = items.first() else { return Ok(()) };
        request.slots = self.slots;
        request.from = Some(SnapshotStart::At(first.key().as_str().into()));
        let read = |link| read_objects(link, request.clone(), items);
        let objects = self.read_any(shards, &request, read).await?;
        for (item, object) in items.iter_mut().zip(objects) {
            **item = Item::Object(object);
        }
        Ok(())
    }
}

/// Reads the objects of `items` from one replica. Fails unless it has exactly their versions.
async fn read_objects(
    link: Link,
    mut request: SnapshotRequest,
    items: &[&mut Item],
) -> Result<Vec<Arc<Object>>, ShardReadError> {
    let mut objects = Vec::with_capacity(items.len());
    while objects.len() < items.len() && request.from.is_some() {
        request.max_objects = items.len() - objects.len();
        let chunk = link.snapshot(&request).await?;
        objects.extend(chunk.objects);
        request.from = chunk.next.map(SnapshotStart::Behind);
    }
    let expected = items.iter().map(|item| (item.key(), item.uid_hash(), item.fingerprint().rv));
    let is_exact = objects.iter().map(|object| (object.key(), object.uid_hash(), object.rv())).eq(expected);
    if is_exact { Ok(objects) } else { Err(ShardReadError::Empty) }
}
