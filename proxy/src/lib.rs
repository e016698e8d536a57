//! The proxy: serves lists and watches from mirrors, and passes everything else through.
//!
//! A request passes these layers, each of which imports only later ones: [`server`] (connections), [`handler`]
//! (the steps of a request), [`response`], [`freshness`], [`flow_control`] and [`audit`]. [`weir_reads`] parses it,
//! and [`observe`] counts it for the metrics and the access log.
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
//! # use weir_proxy::{Proxy, Server, ServerOptions};
//! async fn serve(proxy: Proxy, port: ClientPort, lifecycle: Lifecycle) {
//!     Server::new(proxy.into(), lifecycle, ServerOptions::default()).run(port).await;
//! }
//! ```

mod audit;
mod auth;
mod buckets;
mod drain;
mod flow_control;
mod freshness;
mod handler;
mod hub;
mod link;
mod merge;
mod metrics;
mod mirror;
mod observe;
mod passthrough;
mod peers;
mod readers;
mod replay_limit;
mod replica_rule;
mod response;
#[cfg(test)]
#[path = "../../fuzz/seeds.rs"]
mod seeds;
mod server;
mod shard_prefix;
mod shards;

use weir_reads::{pass, request};

pub use audit::console::Console;
pub use audit::file::{FileOptions, LogFile};
pub use audit::webhook::Webhook;
pub use audit::{Audit, Sink};
pub use auth::audit_policy::{AuditPolicy, DefaultAudit, NamedResources};
pub use auth::grants::{DEFAULT_RECHECK_RATE, RECHECK_INTERVAL};
pub use auth::{
    Authorizer, AuthorizerOptions, DecisionLimits, PodReader, RbacReader, RecheckLimits, Rechecks,
    UpstreamAuthorizers,
};
pub use drain::Drain;
pub use flow_control::{ClientLimiter, ClientLimits, InFlightLimits, RateLimit};
pub use freshness::schedule::{Action, Lag, Schedule, Situation, Step};
pub use freshness::{ProofFallback, is_reached_upstream, prove};
pub use handler::Proxy;
pub use handler::get::get;
pub use handler::options::{ProxyOptions, ProxyParts};
pub use hub::{Hub, HubBounds, Read};
pub use link::Link;
pub use merge::{InterestId, LogRequestId, Merges, NodeIndex, Output, ShardIndex};
pub use metrics::{MirrorMetrics, PeerMetrics, ReplicaMetrics};
pub use mirror::Mirror;
pub use mirror::compaction::COMPACTION_INTERVAL;
pub use mirror::consistency::CHECK_INTERVAL;
pub use mirror::feed::Feed;
pub use mirror::local_replicas::LocalReplicaOptions;
pub use mirror::options::{IDLE_TIMEOUT, MirrorOptions};
pub use mirror::registry::{Backing, MirrorState, Mirrors, StartError};
pub use mirror::status::ReplicaReport;
pub use observe::{
    AccessLog, MAX_TEXT_BYTES, Observer, PassedTotal, RequestRecord, RequestSink, RequestTotal,
    ResponseOutput, Source, Stage,
};
pub use passthrough::Passthrough;
pub use peers::Peers;
pub use server::accept::ConnectionLimits;
pub use server::{HEADER_TIMEOUT, Server, ServerOptions, WRITE_TIMEOUT};
pub use shard_prefix::ResourceNames;
pub use weir_reads::pass::{Pass, PassReason, Refusal};
pub use weir_reads::rules::DEFAULT_DIRECT_READS;
