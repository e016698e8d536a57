//! Makes a list of large objects wait for the memory that its buffers take.

use std::time::Duration;

use tokio::time::{sleep, sleep_until};
use weir_core::Status;
use weir_core::message::ShardReadError;

use super::verdict::Verdict;
use super::{Proxy, RequestContext};
use crate::flow_control::fallback::{FallbackLimiter, FallbackPermit, ListSize};
use crate::flow_control::{Rejection, RequestGuard};
use crate::observe::passed::PassCause;
use crate::passthrough::PassReason;
use crate::shards::snapshot::Snapshot;

impl Proxy {
    /// Ends a read's wait for memory, which frozen readers can hold for a minute. After the grace period the read takes
    /// whichever comes first: the memory or a fallback permit.
    pub(super) async fn pass_without_memory(&self, context: RequestContext<'_>) -> Result<Verdict, Status> {
        loop {
            context.guard.until_reserving().await;
            let pass = PassReason::Loading.because(PassCause::NoListMemory);
            let wait = async {
                let deadline = context.wait_deadline();
                sleep(self.grace).await;
                if !self.needs_mirror(context).await
                    && let Ok(permit) = context.queue_as_large(&self.flow_control.fallback).await
                {
                    return Ok(Verdict::admitted(pass, permit));
                }
                sleep_until(deadline).await;
                Err(self.flow_control.fallback.reject_list().into())
            };
            let verdict = Box::pin(wait).await;
            if context.guard.is_reserving() {
                return verdict;
            }
        }
    }
}

impl RequestContext<'_> {
    async fn queue_as_large(self, limiter: &FallbackLimiter) -> Result<FallbackPermit, Rejection> {
        let is_object = ListSize::guess(self.request) == ListSize::Object;
        let size = if is_object { ListSize::Object } else { ListSize::Large };
        self.with_watch_permit(limiter, self.queue_list(limiter, size, Duration::ZERO).await?)
    }
}

/// Opens a snapshot, with a reservation if it needs one. It holds no objects while it waits, and
/// [`Proxy::pass_without_memory`] bounds that wait.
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
