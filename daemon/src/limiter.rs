//! The concurrency limiter and the token bucket that all of weir's limits are built from.
//!
//! tower's limiters have no per-client keys. governor takes its amounts in advance and as `u32`, whereas weir
//! charges bytes after sending them and refunds estimates.

mod concurrency;
mod refused;
mod token_bucket;

pub use self::concurrency::{ConcurrencyLimiter, ConcurrencyLimits, Exceeded, LimiterPermit, Refusal};
pub use self::token_bucket::TokenBucket;
