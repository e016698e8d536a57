//! The proxy: peers → link → shards → merge → hub → http.
//!
//! It terminates client HTTP, authorizes requests, merges each mirror's shards into one ordered stream and
//! serves lists and watches from it. The objects themselves are stored in the shards. All other requests are
//! passed through to upstream.
//!
//! `peers` tracks remote shard nodes, `link` connects to one local or remote node of a mirror, `shards` reads
//! from one replica of each shard, and `mirror` combines these for one resource. `drain` ends clients
//! gradually at shutdown.

pub mod audit;
pub mod audited;
pub mod auth;
mod bucket;
mod compat;
pub mod drain;
pub mod flow_control;
pub mod freshness;
pub mod handler;
pub mod hub;
mod known;
pub mod link;
pub mod merge;
pub mod metrics;
pub mod mirror;
pub mod passthrough;
pub mod peers;
pub mod request;
pub mod response;
pub mod server;
pub mod shards;

#[doc(hidden)]
pub use compat::*;
