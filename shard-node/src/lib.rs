//! A shard node: feed → store → shard.
//!
//! * [`feed`] lists and watches one mirror's resource upstream, and [`liveness`] decides when it is stale.
//! * [`store`] holds one shard's objects and their recent changes.
//! * [`shard`] matches each change against the registered interests.
//! * [`follower`] subscribes a shard to a local or remote feed.
//! * [`assembly`] builds a mirror's stores and the tasks that fill them.
//! * [`memory`] enforces the memory limit.
//!
//! Ring, store and shard are synchronous: they take messages and a time and return messages, and tasks only
//! carry those messages. A separate process (`weir shard`) adds these modules:
//!
//! * [`host`] starts and stops the mirrors of the process, and [`feed_registry`] its feeds.
//! * [`peers`] tracks the other shard nodes, and [`warm`] copies a replica from one of them.
//! * [`rpc`] serves proxies and other nodes.
//!
//! # Using this crate
//!
//! [`Host`] runs the mirrors of a node.

mod assembly;
mod feed;
mod feed_registry;
mod follower;
mod host;
mod list_growth;
mod liveness;
mod memory;
mod mirror_status;
mod peers;
mod refusal;
mod rpc;
mod shard;
mod store;
mod supervised;
#[cfg(test)]
mod testing;
mod warm;

pub use assembly::Assembly;
pub use feed::consistency::Comparison;
pub use feed::count::{FirstPage, count};
pub use feed::discovery::DescribeError;
pub use feed::freshness::differences::Differences;
pub use feed::freshness::scope::{Detail, ScopeContent, ScopeEntry};
pub use feed::freshness::tick::{TICK_NAME, TickNamespace};
pub use feed::gap::Gap;
pub use feed::handle::{FeedHandle, MIN_SAMPLE_INTERVAL};
pub use feed::metrics::FeedMetrics;
pub use feed::request::{RequestError, get_as, get_json};
pub use feed::ring::{
    ResumePosition, Ring, RingBounds, RingPoll, SubscriberId, bytes_of, bytes_of_statement, statement_of,
};
pub use feed_registry::configured::{StartupRetries, version_to_load, warn_of_forbidden};
pub use feed_registry::starting::{DiscoveryError, describe, preferred_version};
pub use feed_registry::{FeedRegistry, FeedRegistryMetrics, FeedRegistryOptions, FeedRegistryParts};
pub use follower::passive::{PassiveError, PassiveFollower, estimated_bytes};
pub use follower::{FeedFollower, FollowMetrics, FollowTimeouts, FollowerParts};
pub use host::{Host, HostMetrics, HostParts, HostedMirror, IDLE_TIMEOUT};
pub use liveness::{Content, Liveness, Observation};
pub use memory::{
    AbandonedMirrors, Footprint, MEMORY_CHECK_INTERVAL, MemoryHolder, MemoryLimiter, MemoryLimits,
    MemoryMetrics, free_until,
};
pub use mirror_status::{LastContact, MirrorGauges, MirrorPhase, MirrorStatus};
pub use peers::PeerNodes;
pub use rpc::ShardService;
pub use rpc::feed::FeedService;
pub use rpc::liveness::LivenessService;
pub use rpc::metrics::ShardServiceMetrics;
pub use rpc::mirrors::ServedMirrors;
pub use rpc::session::schedule::HEARTBEAT_INTERVAL;
pub use shard::cell::{Outbox, OutboxNotify, ShardCell};
pub use shard::{MirrorShard, Outgoing, SessionId};
pub use store::StoreTime;
pub use supervised::usage::UsageGuard;
pub use supervised::{Running, Supervised};
pub use warm::{Donor, copy_parts};
pub use weir_proto::liveness::{FeedPhase, FeedReport};
