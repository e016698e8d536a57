//! The proxy: serves lists and watches from mirrors, and passes everything else through.
//!
//! A request passes these layers, each of which imports only later ones: [`server`] (connections), [`handler`]
//! (the steps of a request), [`response`], [`freshness`], [`flow_control`], [`audit`] and [`request`].
//! [`observe`] counts it for the metrics and the access log.
//!
//! Events flow the other way. [`peers`] tracks remote shard nodes, [`link`] connects to one local or remote
//! shard, [`shards`] reads from one replica of each, [`merge`] orders their events, and [`hub`] shares them
//! among watches. [`mirror`] combines these for one resource.
//!
//! # Using this crate
//!
//! A [`handler::Proxy`] combines [`mirror::registry::Mirrors`], an [`auth::Authorizer`] and a
//! [`passthrough::Passthrough`]. A [`server::Server`] accepts its connections.
//!
//! ```no_run,standalone_crate
//! # use weir_daemon::{Lifecycle, clients::ClientPort};
//! # use weir_proxy::{handler::Proxy, server::{Server, ServerOptions}};
//! async fn serve(proxy: Proxy, port: ClientPort, lifecycle: Lifecycle) {
//!     Server::new(proxy.into(), lifecycle, ServerOptions::default()).run(port).await;
//! }
//! ```

pub mod audit;
pub mod auth;
mod buckets;
pub mod drain;
pub mod flow_control;
pub mod freshness;
pub mod handler;
pub mod hub;
pub mod link;
pub mod merge;
pub mod metrics;
pub mod mirror;
pub mod observe;
pub mod pass;
pub mod passthrough;
pub mod peers;
mod readers;
mod replay_limit;
mod replica_rule;
pub mod request;
pub mod response;
#[cfg(test)]
#[path = "../../fuzz/seeds.rs"]
mod seeds;
pub mod server;
pub mod shard_prefix;
pub mod shards;
pub use auth::grants::{DEFAULT_RECHECK_RATE, RECHECK_INTERVAL};
pub use freshness::schedule::{Action, Lag, Schedule, Situation, Step};
pub use handler::options::{DEFAULT_DIRECT_READS, MAX_DIRECT_OBJECTS, ProxyOptions, ProxyParts};
pub use mirror::fleets::{Fleets, Reader};
pub use mirror::options::{IDLE_TIMEOUT, MirrorOptions};
