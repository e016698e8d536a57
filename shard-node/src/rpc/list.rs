//! Streams a snapshot in chunks. Only the last chunk is marked as final, so a truncated response is
//! detectable.

use std::collections::VecDeque;
use std::sync::Arc;

use weir_core::message::{SnapshotChunk, SnapshotRequest, SnapshotStart};
use weir_proto::read::ListResponse;
use weir_proto::wire;

use super::batch::batch_len;
use super::sender::{ResponseSender, SendError};
use crate::shard::cell::ShardCell;

/// Streams chunks until the snapshot ends, the requested limit is reached, or a chunk cannot be served.
pub(super) async fn stream(
    cell: &ShardCell,
    mut request: SnapshotRequest,
    sender: &ResponseSender<wire::ListAnswer>,
) -> Result<(), SendError> {
    loop {
        let chunk = match cell.snapshot(&request) {
            Ok(chunk) => chunk,
            Err(reason) => return sender.send((&ListResponse::Unanswered(reason)).into()).await,
        };
        let next = chunk.next.clone();
        let should_send = !chunk.objects.is_empty() || next.is_none();
        request.max_objects -= chunk.objects.len().min(request.max_objects);
        if should_send {
            for message in split_chunk(chunk) {
                sender.send((&ListResponse::Chunk(message)).into()).await?;
            }
        }
        match next {
            Some(key) if request.max_objects > 0 => {
                request.from = Some(SnapshotStart::Behind(key));
            }
            Some(_) | None => return Ok(()),
        }
        tokio::task::yield_now().await;
        if sender.is_closed() {
            return Err(SendError::Closed);
        }
    }
}

/// Splits a chunk into messages of bounded size. All but the last continue after their last object.
fn split_chunk(chunk: SnapshotChunk) -> impl Iterator<Item = SnapshotChunk> {
    let SnapshotChunk { objects, next } = chunk;
    let mut remaining = Some((VecDeque::from(objects), next));
    std::iter::from_fn(move || {
        let (mut objects, next) = remaining.take()?;
        let count = batch_len(objects.iter().map(Arc::as_ref));
        let part: Vec<_> = objects.drain(..count).collect();
        if objects.is_empty() {
            return Some(SnapshotChunk { objects: part, next });
        }
        let last_key = part.last().map(|object| object.key().clone());
        remaining = Some((objects, next));
        Some(SnapshotChunk { objects: part, next: last_key })
    })
}
