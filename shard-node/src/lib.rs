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
//! [`host::Host`] runs the mirrors of a node. A [`store::Store`] works alone, here as the first of four
//! shards:
//!
//! ```no_run,standalone_crate
//! # use weir_core::{SlotSet, WindowBounds};
//! let store = weir_shard_node::store::Store::new(SlotSet::of_shard(0, 4), WindowBounds::per_shard(4));
//! ```

pub mod assembly;
pub mod feed;
pub mod feed_registry;
pub mod follower;
pub mod host;
mod list_growth;
pub mod liveness;
pub mod memory;
pub mod mirror_status;
pub mod peers;
mod refusal;
pub mod rpc;
pub mod shard;
pub mod store;
mod supervised;
#[cfg(test)]
mod testing;
pub mod warm;
pub use feed::freshness::differences::Differences;
pub use feed::gap::Gap;
pub use rpc::session::schedule::HEARTBEAT_INTERVAL;
pub use supervised::usage::{MirrorUsage, UsageGuard};
pub use supervised::{Running, Supervised};
