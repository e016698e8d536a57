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
pub mod drain;
pub mod http;
pub mod hub;
mod known;
pub mod link;
pub mod merge;
pub mod metrics;
pub mod mirror;
pub mod passthrough;
pub mod peers;
pub mod shards;
