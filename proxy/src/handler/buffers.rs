//! Makes a list of large objects wait for the memory that its buffers take.
//!
//! Only a list's first objects decide whether it reserves memory. If large objects first appear later in the
//! list, the list has no reservation for them, and only the size of its own buffers limits their memory.
//!
//! For a page of a list with a `limit`, the proxy keeps the objects that it has memory for, and fetches the
//! page's remaining objects from the shard nodes while the response is being sent.

use weir_core::message::ShardReadError;

use crate::flow_control::RequestGuard;
use crate::shards::snapshot::Snapshot;

/// Opens a snapshot, with a reservation if it needs one. It holds no objects while it waits, and
/// `MirrorRead::pass_without_memory` bounds that wait.
pub(super) async fn open_reserved<F>(
    guard: &RequestGuard,
    open: impl Fn() -> F,
) -> Result<Snapshot, ShardReadError>
where
    F: Future<Output = Result<Snapshot, ShardReadError>>,
{
    let mut snapshot = open().await?;
    let Some(bytes) = snapshot.bytes_for_large_objects() else { return Ok(snapshot) };
    if let Some(permits) = guard.try_reserve(bytes) {
        snapshot.hold(permits);
        return Ok(snapshot);
    }
    drop(snapshot);
    let permits = guard.reserve(bytes).await;
    let mut snapshot = Box::pin(open()).await?;
    snapshot.hold(permits);
    Ok(snapshot)
}

/// Lets a page keep its objects if there is memory for them. Otherwise it fetches them while it is sent.
pub(super) fn reserve_page(guard: &RequestGuard, snapshot: &mut Snapshot, limit: usize) {
    if let Some(bytes) = snapshot.bytes_for_page(limit)
        && let Some(permits) = guard.try_reserve(bytes)
    {
        snapshot.allow_page(bytes, permits);
    }
}
