//! The released names of renamed items. Nothing else in the workspace may use them.

#![expect(deprecated, reason = "old paths lead to old functions")]
#![expect(missing_docs, reason = "the items are documented under their current names")]

pub(crate) mod bodies;
pub(crate) mod functions;
mod lag;
mod liveness;

weir_core::internal::renamed_items! {
    pub(crate) mod audited in crate::audited { use AuditPolicy as Audited; }
    pub(crate) mod auth in crate::auth { type Standing = WatchGrant; type StandingLimits = RecheckLimits; }
    pub(crate) mod auth_certificate in crate::auth::certificate { use CertificateUserError as NobodyError; }
    pub(crate) mod auth_decisions in crate::auth::decisions {
        type Decisions = DecisionCache;
        type Question = DecisionKey;
        type Said = ReviewResult;
        const DECISIONS: u64 = MAX_DECISIONS;
        use ReviewOutcome as Reviewed;
    }
    pub(crate) mod drain in crate::drain { type Client = DrainGuard; type Turn = DrainDeadline; }
    pub(crate) mod hub in crate { use compat::hub_lag as lag; use hub::activity as pace; use hub::fanout::lease; }
    pub(crate) mod hub_activity in crate::hub::activity {
        type Moves = ActivityTracker;
        use Activity as Pace;
    }
    pub(crate) mod hub_follow in crate::hub::follow { type Follower = HubFollower; }
    pub mod hub_lag in crate::compat::lag { type Lag = LagDetector; use LagDetector; }
    pub(crate) mod merge in crate::merge { type Asked = LogRequestId; }
    pub(crate) mod mirror in crate::mirror {
        use body_cache as bodies;
        use compaction as past;
        use consistency as check;
        use point_reads as points;
    }
    pub(crate) mod mirror_body_cache in crate::mirror::body_cache { type Bodies = BodyCache; }
    pub(crate) mod mirror_compaction in crate::mirror::compaction {
        type Past = CompactionEstimate;
        const UPSTREAM_REMEMBERS: std::time::Duration = COMPACTION_INTERVAL;
    }
    pub(crate) mod mirror_consistency in crate::mirror::consistency {
        type Suspicion = UpstreamSample;
        const CHECK_EVERY: std::time::Duration = CHECK_INTERVAL;
    }
    pub(crate) mod mirror_consistency_moved in crate::compat::functions { use differing; }
    pub(crate) mod mirror_point_reads in crate::mirror::point_reads { type Points = PointReads; }
    pub(crate) mod mirror_proofs in crate::mirror::proofs {
        const PROOF_LIMIT: std::time::Duration = PROOF_TIMEOUT;
        use ProofOutcome as Outcome;
    }
    pub(crate) mod mirror_registry in crate::mirror::registry {
        const IDLE_LIMIT: std::time::Duration = IDLE_TIMEOUT;
        use MirrorState as State;
    }
    pub(crate) mod mirror_remaining in crate::mirror::remaining {
        type Place = PageStart;
        type Remaining = RemainingCounts;
    }
    pub(crate) mod mirror_usage in crate::mirror::usage { type InUse = UsageGuard; type Usage = MirrorUsage; }
    pub(crate) mod passthrough in crate::passthrough {
        type Seat = ConnectionPermits;
        use PassReason as Passed;
    }
    pub(crate) mod peers in crate {
        use compat::peers_liveness as liveness;
        use compat::peers_liveness as pace;
        use peers::peer::remote;
    }
    pub mod peers_liveness in crate::compat::liveness { type Pace = LivenessCheck; use LivenessCheck; }
    pub(crate) mod peer_remote in crate::peers::peer::remote {
        type Standing = ReplicaStatus;
        use SessionEvent as Said;
    }
}

#[doc(hidden)]
pub mod http {
    weir_core::internal::renamed_items! {
        pub mod ahead in crate::freshness::prefetch { type Ahead = PrefetchedProof; }
        pub mod answer in crate::handler { use Proxy; }
        pub mod body in crate::response::body {
            type Held = BodyGuards;
            use DataStream;
            use ProxyBody;
            use Segments;
        }
        pub mod clients in crate {
            type Allowance = flow_control::RateLimit;
            type AtOnce = flow_control::InFlightLimits;
            type Clients = flow_control::ClientLimiter;
            type Served = response::body::GuardedBody;
            use flow_control::ClientLimits;
            use passthrough::PeerAddress;
        }
        pub mod entrance in crate::server::accept {
            type EntranceLimits = ConnectionLimits;
            type EntranceMetrics = ConnectionMetrics;
        }
        pub mod fail in crate {
            use compat::functions::answer;
            use compat::functions::busy;
            use response::status::ANSWERED_BY;
            use response::status::deadline_exceeded as over_deadline;
            use response::status::error_response as outcome;
        }
        pub mod fresh in crate::freshness {
            use Fresh;
            use NotFresh;
            use ProofFallback as Otherwise;
            use is_reached_upstream;
            use wait_for_revision as come_to;
            use wait_until_fresh as reach;
        }
        pub mod gate in crate::flow_control::fallback {
            type Gate = FallbackLimiter;
            type Place = FallbackPermit;
            use ListSize as Size;
        }
        pub mod get in crate::handler::get { use get; }
        pub mod gzip in crate::response::gzip { use compress as body; }
        pub mod initial in crate::response::initial { use InitialEvents as Initial; }
        pub mod list in crate::handler::list {
            type Listing<'a> = ListRequest;
            use ListOutcome as Listed;
            use exact_revision as exactly;
        }
        pub mod list_body in crate {
            use compat::functions::list;
            use response::list::ListItems as Items;
            use response::list::ListMeta;
            use response::list::object;
        }
        pub mod pages in crate::freshness::upstream_list {
            type PageSource = UpstreamListSource;
            type Pages = UpstreamList;
        }
        pub mod pretty in crate::response::pretty { use Indenter; }
        pub mod request in crate::request {
            type Form = ResponseFormat;
            use ReadRequest;
            use Target;
            use negotiation_inputs as asked;
            use remove_shard_selector as drop_shards;
            use shard_selector_not_acceptable as shards_unserved;
        }
        pub mod server in crate::server {
            const HEAD_LIMIT: std::time::Duration = HEADER_TIMEOUT;
            const UNREAD_LIMIT: std::time::Duration = WRITE_TIMEOUT;
            use Server;
        }
        pub mod trail in crate::audit::context { type Trail = AuditContext; }
        pub mod watch in crate::handler::watch {
            type Watching<'a> = WatchRequest;
            use WatchOutcome as Watched;
        }
        pub mod watch_body in crate::response::watch {
            type Frames = EventEncoder;
            use WatchPlan;
            use error;
            use watch;
        }
    }
}
