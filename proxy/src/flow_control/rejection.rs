//! The reasons for which the handler responds with 429, with their messages and Retry-After.
//!
//! weir mostly rejects instead of queueing, because a queued request holds its stream and headers, and
//! client-go retries by itself. For a concurrency limit, `Retry-After` is chosen so that the client returns
//! after the clients that were rejected earlier.

use weir_core::Status;

/// Retry-After in seconds at the memory limit. Memory usage is sampled every second.
const MEMORY_RETRY_AFTER: u32 = 5;

/// The reason for a 429. A number is the Retry-After in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Rejection {
    #[error("this client has exceeded the rate limit on rejected requests")]
    RejectedRequestRate(u32),
    #[error(
        "this client has exceeded the rate limit on list bytes; pages (limit without resourceVersion=0) are not counted"
    )]
    ListByteRate(u32),
    #[error("this client has too many lists or watches in flight")]
    ClientInFlight(u32),
    #[error("all clients together have too many lists or watches in flight")]
    TotalInFlight(u32),
    #[error("too many requests are waiting for an access review")]
    ReviewQueueFull,
    #[error("weir has reached its memory limit")]
    MemoryLimit,
    #[error(
        "the mirror of this resource is unavailable, and too many requests already fall back to the apiserver"
    )]
    FallbackFull(u32),
    #[error(
        "shardSelector needs a mirror, which cannot serve this request yet; resourceVersion=0 accepts an older state"
    )]
    ShardedMirrorNotReady,
    #[error("shardSelector needs an access review, which the apiserver cannot complete now")]
    ShardedReviewFailed,
    #[error("shardSelector needs an access review that allows the caller")]
    ShardedWithoutPermit,
    #[error(
        "shardSelector needs weir's audit log, but its sink is down or no SelfSubjectReview has named the caller"
    )]
    ShardedWithoutAudit,
}

impl From<Rejection> for Status {
    fn from(rejection: Rejection) -> Self {
        let retry_after = match rejection {
            Rejection::RejectedRequestRate(seconds)
            | Rejection::ListByteRate(seconds)
            | Rejection::ClientInFlight(seconds)
            | Rejection::TotalInFlight(seconds)
            | Rejection::FallbackFull(seconds) => seconds,
            Rejection::MemoryLimit => MEMORY_RETRY_AFTER,
            Rejection::ReviewQueueFull
            | Rejection::ShardedMirrorNotReady
            | Rejection::ShardedReviewFailed
            | Rejection::ShardedWithoutAudit
            | Rejection::ShardedWithoutPermit => 1,
        };
        Self::too_many_requests(rejection.to_string(), retry_after)
    }
}
