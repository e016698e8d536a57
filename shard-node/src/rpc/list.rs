//! Reads a snapshot as a sequence of messages. Only the last chunk is marked as final, so a truncated response
//! is detectable.

use std::sync::{Arc, Weak};

use weir_core::message::{ShardReadError, SnapshotChunk, SnapshotRequest, SnapshotStart};
use weir_proto::limits::SNAPSHOT_WINDOW_BYTES;
use weir_proto::read::{EntryChunk, ListResponse};
use weir_proto::{BufList, wire};

use super::batch::{batch_len_of, encoded_size};
use super::sender::{ResponseSender, SendError};
use crate::shard::cell::ShardCell;

/// The most objects taken from the store at once, and so the most that a stalled reader keeps alive.
const CHUNK_OBJECTS: usize = 512;

/// The most entries in a message, at about 80 bytes each.
const MAX_ENTRIES: usize = 4_096;
/// A message of entries ends after objects of this size, which take a few milliseconds to digest.
const MAX_DIGESTED_BYTES: usize = 8 << 20;

/// The response to one `List`.
pub(super) struct ListReader {
    /// Weak, so that a stalled reader does not keep a stopped mirror in memory.
    cell: Weak<ShardCell>,
    /// The request for the store's next chunk.
    request: SnapshotRequest,
    /// The number of objects that may still be taken from the store; 0 once the response needs no more.
    remaining: usize,
    /// The part of the last chunk that has not been returned.
    unsent: Option<SnapshotChunk>,
    message_bytes: usize,
    is_first_chunk: bool,
}

/// Sends all messages of a response.
pub(super) async fn stream(
    mut reader: ListReader,
    sender: &ResponseSender<wire::ListResponse>,
) -> Result<(), SendError> {
    loop {
        let response = tokio::select! {
            biased;
            () = sender.closed() => return Err(SendError::Closed),
            response = reader.message() => response,
        };
        let Some(response) = response else { return Ok(()) };
        sender.send((&response).into()).await?;
    }
}

/// The only message of the response to a request for entries. It has the objects themselves if they are few and end the
/// snapshot, which saves a round trip.
pub(super) async fn read_entries(
    cell: &Arc<ShardCell>,
    request: SnapshotRequest,
    max_entries: usize,
) -> BufList {
    let max_objects = request.max_objects;
    let request = SnapshotRequest { max_objects: max_entries.min(MAX_ENTRIES), ..request };
    let mut reader = ListReader::new(cell, request, MAX_DIGESTED_BYTES);
    let mut read = SnapshotChunk { objects: Vec::new(), next: None };
    let mut bytes = 0;
    while bytes < MAX_DIGESTED_BYTES
        && let Some(response) = reader.message().await
    {
        let ListResponse::Chunk(chunk) = response else { return response.encode_shared() };
        bytes += chunk.objects.iter().map(|object| encoded_size(object)).sum::<usize>();
        read.objects.extend(chunk.objects);
        read.next = chunk.next;
    }
    if read.next.is_none() && read.objects.len() <= max_objects && bytes <= SNAPSHOT_WINDOW_BYTES as usize {
        return ListResponse::Chunk(read).encode_shared();
    }
    ListResponse::Entries(EntryChunk::of(&read)).encode_shared()
}

impl ListReader {
    /// Creates a reader that starts a new message once one has `message_bytes` of objects.
    pub(super) fn new(cell: &Arc<ShardCell>, request: SnapshotRequest, message_bytes: usize) -> Self {
        let cell = Arc::downgrade(cell);
        Self {
            cell,
            remaining: request.max_objects,
            request,
            unsent: None,
            message_bytes,
            is_first_chunk: true,
        }
    }

    /// The next message. `None` once the snapshot has ended, the requested limit is reached, or a chunk could
    /// not be served. Yields between the store's chunks.
    pub(super) async fn message(&mut self) -> Option<ListResponse> {
        loop {
            if let Some(chunk) = self.unsent.take() {
                return Some(ListResponse::Chunk(self.first_message_of(chunk)));
            }
            if self.remaining == 0 {
                return None;
            }
            if !std::mem::take(&mut self.is_first_chunk) {
                tokio::task::yield_now().await;
            }
            if let Err(reason) = self.read_chunk() {
                self.remaining = 0;
                return Some(ListResponse::Error(reason));
            }
        }
    }

    /// Reads the store's next chunk. An empty one is sent only if it ends the snapshot.
    fn read_chunk(&mut self) -> Result<(), ShardReadError> {
        self.request.max_objects = self.remaining.min(CHUNK_OBJECTS);
        let chunk = self.cell.upgrade().ok_or(ShardReadError::Empty)?.snapshot(&self.request)?;
        self.request.from = chunk.next.clone().map(SnapshotStart::Behind);
        self.remaining = if chunk.next.is_some() { self.remaining - chunk.objects.len() } else { 0 };
        self.unsent = Some(chunk).filter(|chunk| !chunk.objects.is_empty() || chunk.next.is_none());
        Ok(())
    }

    /// Splits one message off a chunk and keeps the rest. The message then continues after its last object.
    fn first_message_of(&mut self, mut chunk: SnapshotChunk) -> SnapshotChunk {
        let count = batch_len_of(self.message_bytes, chunk.objects.iter().map(Arc::as_ref));
        if count < chunk.objects.len() {
            self.unsent = Some(SnapshotChunk { objects: chunk.objects.split_off(count), next: chunk.next });
            chunk.next = chunk.objects.last().map(|object| object.key().clone());
        }
        chunk
    }
}
