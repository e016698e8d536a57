//! Tracks a mirror's users and idle time.

#[doc(inline)]
pub use weir_shard_node::internal::{MirrorUsage, UsageGuard};

pub use crate::compat::mirror_usage::*;
