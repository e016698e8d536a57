//! The released names of renamed items. Nothing else in the workspace may use them.

#![expect(deprecated, reason = "old paths lead to old functions")]
#![expect(missing_docs, reason = "the items are documented under their current names")]

pub(crate) mod functions;

weir_core::internal::renamed_items! {
    pub(crate) mod feed in crate::feed {
        use discovery as describe;
        use freshness as prove;
        use freshness::scope;
        use freshness::tick;
        use reflector as reader;
    }
    pub(crate) mod feed_freshness in crate::feed::freshness {
        type Answered = ProbeResponse;
        type Asking = Prober;
        type Questions = ProbeClient;
        use probe_channel as questions;
    }
    pub(crate) mod scope_limits in weir_core::interest {
        const MAX_OBJECTS: usize = MAX_COMPARED_SCOPE;
        const MAX_SHARED: usize = MAX_COMPARED_COLLECTION;
    }
    pub(crate) mod scope_functions in crate::compat::functions { use read_scope as read; }
    pub(crate) mod feed_list in crate::feed::list {
        type Listing<'a> = ListPager;
        const PAGE: usize = PAGE_SIZE;
    }
    pub(crate) mod feed_plan in crate::feed::plan { type Plan = FeedPlan; use FeedStep as Step; }
    pub(crate) mod feed_reflector in crate::feed::reflector {
        type Reader = Reflector;
        type ReaderLimits = ReflectorTimeouts;
    }
    pub(crate) mod feed_request in crate::compat::functions { use collection; use object; }
    pub(crate) mod feed_ring in crate::feed::ring {
        type Standing = ResumePosition;
        type Wanted = SubscriberDemand;
        const KEEP_LIST: std::time::Duration = LIST_RETENTION;
        const PATIENCE: std::time::Duration = STALL_TIMEOUT;
        use ReleasePrerequisite as Lacking;
        use RingPoll as Next;
    }
    pub(crate) mod feed_verify in crate::feed::verify {
        type Known = KnownRevisions;
        type Memory = HistoryEvidence;
        use HistoryVerdict as Verdict;
    }
    pub(crate) mod feed_watch in crate::feed::watch { type Watching = FeedWatch; }
    pub(crate) mod feed_registry in crate::feed_registry {
        type Feeds = FeedRegistry;
        type FeedsMetrics = FeedRegistryMetrics;
        const IDLE_LIMIT: std::time::Duration = IDLE_TIMEOUT;
        use FeedStartError as NoFeed;
        use FeedUpdate as Said;
        use SubscriberLagged as FeedLost;
    }
    pub(crate) mod feed_registry_starting in crate::feed_registry::starting {
        use DiscoveryError as NotDescribed;
    }
    pub(crate) mod follower in crate::follower {
        type FollowLimits = FollowTimeouts;
        type Follower = FeedFollower;
        type Told = FollowerState;
    }
    pub(crate) mod follower_local in crate::follower::local { use resume_position as standing; }
    pub(crate) mod host in crate::host {
        type Hosted = HostedMirror;
        const IDLE_LIMIT: std::time::Duration = IDLE_TIMEOUT;
    }
    pub(crate) mod host_hosted in crate::host::hosted { type Hosted = HostedMirror; }
    pub mod admission in weir_daemon::memory_pressure {
        type Admission = MemoryPressure;
        use RequestClass as Refused;
    }
    pub(crate) mod memory in crate::memory {
        type Keeper<H> = MemoryLimiter;
        const CHECK_EVERY: std::time::Duration = CHECK_INTERVAL;
        use MemoryHolder as Holder;
    }
    pub(crate) mod memory_moved in crate::compat {
        use admission::Admission;
        use admission::Refused;
        use admission;
    }
    pub(crate) mod peers in crate::peers {
        type Nodes = PeerNodes;
        use WindowRequestError as AskError;
        use feed_client as feed;
    }
    pub(crate) mod rpc_metrics in crate::rpc::metrics { type Metrics = ShardServiceMetrics; }
    pub(crate) mod rpc_mirrors in crate::rpc::mirrors { type Mirrors = ServedMirrors; }
    pub(crate) mod shard in crate::shard { type Node = MirrorShard; type Registered = RegistrationSummary; }
    pub(crate) mod shard_cell in crate::shard::cell {
        type NodeCell = ShardCell;
        type Outline = StoreStatus;
        type Wake = OutboxNotify;
    }
    pub(crate) mod store in crate::store {
        type Applied = AppliedChange;
        type Holdings = StoreStats;
        type Now = StoreTime;
        use ListOutcome as Listed;
    }
    pub(crate) mod warm in crate::compat::functions { use copy; use lead_on; }
}

pub mod feeds {
    pub use crate::feed_registry::*;
}
pub mod node {
    pub use crate::shard::*;
}
pub mod nodes {
    pub use crate::peers::*;
}
pub mod remote {
    pub use crate::follower::*;
}
pub mod subscriber {
    pub use crate::follower::local::*;
}
