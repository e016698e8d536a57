//! A shard node: feed → store → node.
//!
//! The feed lists and watches one mirror's resource upstream. A store holds one shard's objects and their
//! recent changes. A node matches each change against the registered interests. Ring, store and node are
//! synchronous: they take messages and a time and return messages, and tasks only carry those messages.
//!
//! A separate process (`weir shard`) adds these modules:
//!
//! * `host` manages the mirrors, and `feeds` the feeds that run in the process.
//! * `nodes` tracks the other processes, whereas `node` is one mirror's shard in this one.
//! * `remote` follows a local or remote feed, and `warm` copies a replica.
//! * `rpc` serves proxies and other nodes.
//! * `memory` enforces the memory limit, and `liveness` decides when a mirror is stale.

mod compat;
pub mod feed;
pub mod feed_registry;
pub mod follower;
pub mod host;
pub mod liveness;
pub mod memory;
pub mod peers;
mod refusal;
pub mod rpc;
pub mod shard;
pub mod store;
#[cfg(test)]
mod testing;
pub mod warm;

#[doc(hidden)]
pub use compat::*;
