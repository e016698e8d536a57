//! The paths and names of release 0.1. Nothing else in the workspace may use them.

#![expect(missing_docs, reason = "the items are documented under their current names")]
mod auth;
mod drain;
mod hub;
mod merge;
mod mirror;
mod passthrough;
mod peers;

mod request_path;

pub mod http {
    pub mod ahead {
        pub use crate::freshness::prefetch::PrefetchedProof as Ahead;
    }
    pub mod answer {
        pub use crate::handler::Proxy;
    }
    pub mod body {
        pub use crate::response::body::{BodyGuards as Held, DataStream, ProxyBody, Segments};
    }
    pub mod clients {
        pub use crate::flow_control::{
            ClientLimiter as Clients, ClientLimits, InFlightLimits as AtOnce, RateLimit as Allowance,
        };
        pub use crate::passthrough::PeerAddress;
        pub use crate::response::body::GuardedBody as Served;
    }
    pub mod entrance {
        pub use crate::server::accept::{
            ConnectionLimits as EntranceLimits, ConnectionMetrics as EntranceMetrics,
        };
    }
    pub mod fail {
        pub use crate::compat::request_path::{answer, busy};
        pub use crate::response::status::{
            ANSWERED_BY, deadline_exceeded as over_deadline, error_response as outcome,
        };
    }
    pub mod fresh {
        pub use crate::freshness::{
            Fresh, NotFresh, ProofFallback as Otherwise, is_reached_upstream, wait_for_revision as come_to,
            wait_until_fresh as reach,
        };
    }
    pub mod gate {
        pub use crate::flow_control::fallback::{
            FallbackLimiter as Gate, FallbackPermit as Place, ListSize as Size,
        };
    }
    pub mod get {
        pub use crate::handler::get::get;
    }
    pub mod gzip {
        pub use crate::response::gzip::compress as body;
    }
    pub mod initial {
        pub use crate::response::initial::InitialEvents as Initial;
    }
    pub mod list {
        pub use crate::handler::list::{
            ListOutcome as Listed, ListRequest as Listing, exact_revision as exactly,
        };
    }
    pub mod list_body {
        pub use crate::compat::request_path::list;
        pub use crate::response::list::{ListItems as Items, ListMeta, object};
    }
    pub mod pages {
        pub use crate::freshness::upstream_list::{UpstreamList as Pages, UpstreamListSource as PageSource};
    }
    pub mod pretty {
        pub use crate::response::pretty::Indenter;
    }
    pub mod request {
        pub use crate::request::{
            ReadRequest, ResponseFormat as Form, Target, negotiation_inputs as asked,
            remove_shard_selector as drop_shards, shard_selector_not_acceptable as shards_unserved,
        };
    }
    pub mod server {
        pub use crate::server::{HEADER_TIMEOUT as HEAD_LIMIT, Server, WRITE_TIMEOUT as UNREAD_LIMIT};
    }
    pub mod trail {
        pub use crate::audit::context::AuditContext as Trail;
    }
    pub mod watch {
        pub use crate::handler::watch::{WatchOutcome as Watched, WatchRequest as Watching};
    }
    pub mod watch_body {
        pub use crate::response::watch::{EventEncoder as Frames, WatchPlan, error, watch};
    }
}
