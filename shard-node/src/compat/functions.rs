//! The released names and signatures of functions and methods.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tonic::transport::Channel;
use weir_core::interest::Scope;
use weir_core::internal::renamed_methods;
use weir_core::message::{CountRequest, ListId, ObjectCount, ShardReadError};
use weir_core::mirror::MirrorSpec;
use weir_core::release::{ContentRelease, MirrorDigest, Release};
use weir_core::window::Window;
use weir_core::{GroupVersionResource, History, MirrorId, ObjectKey, RequestTarget, ResourceVersion};
use weir_daemon::Lifecycle;
use weir_daemon::members::NodeAddress;
use weir_daemon::memory_pressure::MemoryPressure;
use weir_daemon::peer::DialError;
use weir_proto::wire::shard_client::ShardClient;
use weir_upstream::{Connection, Upstream};

use crate::feed::freshness::Prober;
use crate::feed::freshness::scope::{self, Detail, ScopeContent};
use crate::feed::freshness::tick::TickNamespace;
use crate::feed::handle::FeedHandle;
use crate::feed::list::ListPager;
use crate::feed::metrics::{FeedCounters, FeedMetrics};
use crate::feed::reflector::{Reflector, ReflectorTimeouts};
use crate::feed::request::RequestError;
use crate::feed::ring::{ReleasePrerequisite, ResumePosition, Ring, SubscriberDemand};
use crate::feed::subscription::Subscription;
use crate::feed::verify::HistoryEvidence;
use crate::feed::watch::WatchError;
use crate::feed_registry::starting::DiscoveryError;
use crate::feed_registry::{FeedRegistry, FeedRegistryMetrics};
use crate::follower::{FeedFollower, FollowMetrics, FollowTimeouts, FollowerParts, FollowerState};
use crate::host::Host;
use crate::memory::{MemoryHolder, MemoryLimiter, MemoryMetrics};
use crate::peers::PeerNodes;
use crate::shard::MirrorShard;
use crate::shard::cell::{ShardCell, StoreStatus};
use crate::store::{Store, StoreStats, StoreTime};
use crate::supervised::usage::{MirrorUsage, UsageGuard};
use crate::warm::{Donor, catch_up, copy_replica};

renamed_methods! {
    impl FeedFollower { fn told(&self) -> Arc<FollowerState> = state; }
    impl MirrorUsage {
        fn begin(self: &Arc<Self>) -> Option<UsageGuard> = acquire;
        async fn idle_for(&self, timeout: Option<Duration>) = until_idle;
    }
    impl Host {
        fn admission(&self) -> &MemoryPressure = memory_pressure;
        fn is_begun(&self, id: &MirrorId) -> bool = is_started;
    }
    impl PeerNodes {
        fn own(&self) -> &NodeAddress = own_address;
        fn order(&self, mirror: &MirrorId) -> Vec<NodeAddress> = feed_order;
        async fn known(&self) = wait_for_members;
        fn newest(&self, mirror: &MirrorId) -> Option<(History, ResourceVersion)> = newest_position;
        async fn shard(&self, address: &NodeAddress)
            -> Result<ShardClient<Channel>, DialError> = shard_client;
    }
    impl Store {
        fn written_by(&mut self, writer: ContentRelease) = set_writer;
        fn holdings(&self) -> StoreStats = stats;
    }
    impl MirrorShard { fn written_by(&mut self, writer: ContentRelease) = set_writer; }
    impl ShardCell {
        fn written_by(&self, writer: ContentRelease) = set_writer;
        fn holdings(&self) -> StoreStats = stats;
        fn standing(&self) -> Option<(History, Window)> = history_and_window;
        fn outline(&self) -> StoreStatus = status;
        fn count_piece(&self, request: &CountRequest)
            -> Result<(ObjectCount, Option<ObjectKey>), ShardReadError> = count_chunk;
    }
    impl Reflector {
        fn new(
            upstream: Upstream,
            spec: Arc<MirrorSpec>,
            (feed, prober): (Arc<FeedHandle>, Prober),
            first: usize
        ) -> Self = for_feed(upstream, spec, feed, prober, first);
        fn limited(self, timeouts: ReflectorTimeouts) -> Self = with_timeouts;
    }
    impl FeedHandle {
        fn counted_by(self, counters: FeedCounters) -> Self = with_counters;
        fn doubt(&self, history: History) = invalidate;
    }
    impl Subscription { fn again(&self, position: ResumePosition) = resubscribe; }
    impl WatchError { fn is_beyond(&self) -> bool = requires_relist; }
    impl HistoryEvidence { fn take_over(&mut self, listed: Self) = merge; }
    impl Ring {
        fn highest_standing(&self) -> Option<ResourceVersion> = highest_subscriber_position;
        fn restored(&mut self, history: History) = start_history;
        fn doubt(&mut self, history: History) = invalidate;
        fn lost(&mut self, after: ResourceVersion) = mark_expired;
        fn vouch(&mut self, revision: ResourceVersion) = confirm_revision;
        fn wanted(&self) -> SubscriberDemand = demand;
        fn take_wants_more(&mut self) -> bool = take_new_demand;
        fn written_by(&mut self, release: Release, digest: Option<MirrorDigest>) = set_release;
        fn lacks_before(&self, release: Release) -> ReleasePrerequisite = prerequisite_for;
    }
    impl FeedRegistry {
        fn new(upstream: Upstream, lifecycle: Lifecycle, metrics: (FeedMetrics, FeedRegistryMetrics))
            -> Self = with_metrics(upstream, lifecycle, metrics.0, metrics.1);
        fn idle_for(self, timeout: Duration) -> Self = with_idle_timeout;
        fn ticking_in(self, namespace: Option<TickNamespace>) -> Self = with_tick_namespace;
    }
    impl DiscoveryError { fn is_answer(&self) -> bool = is_definitive; }
}

#[doc(hidden)]
impl FeedFollower {
    #[deprecated = "use `from_parts`"]
    pub fn new(
        mirror: MirrorId,
        (cell, started): (Arc<ShardCell>, Instant),
        (feeds, nodes): (Arc<FeedRegistry>, Arc<PeerNodes>),
        (timeouts, metrics): (FollowTimeouts, FollowMetrics),
    ) -> Self {
        Self::from_parts(FollowerParts { mirror, cell, started, feeds, nodes, timeouts, metrics })
    }
}

#[doc(hidden)]
impl<H: MemoryHolder> MemoryLimiter<H> {
    #[deprecated = "use `for_holder`"]
    pub fn new(
        limit: usize,
        (holder, started): (Arc<H>, Instant),
        pressure: MemoryPressure,
        metrics: MemoryMetrics,
    ) -> Self {
        Self::for_holder(limit, holder, started, pressure, metrics)
    }
}

#[doc(hidden)]
impl Store {
    #[deprecated = "use `evict_events`"]
    pub fn cut(&mut self, (min_age, now): (Duration, StoreTime), max_events: usize) -> (usize, usize) {
        let evicted = self.evict_events(min_age, now, max_events);
        (evicted.events, evicted.bytes)
    }
}

#[doc(hidden)]
impl MirrorShard {
    #[deprecated = "use `evict_events`"]
    pub fn cut(&mut self, (min_age, now): (Duration, StoreTime), max_events: usize) -> (usize, usize) {
        let evicted = self.evict_events(min_age, now, max_events);
        (evicted.events, evicted.bytes)
    }
}

#[doc(hidden)]
impl ShardCell {
    #[deprecated = "use `evict_events`"]
    pub fn cut(&self, (min_age, now): (Duration, StoreTime), max_events: usize) -> (usize, usize) {
        let evicted = self.evict_events(min_age, now, max_events);
        (evicted.events, evicted.bytes)
    }
}

#[doc(hidden)]
#[deprecated = "use `copy_replica`"]
pub async fn copy(
    nodes: &PeerNodes,
    donors: &[Donor],
    spec: &MirrorSpec,
    (cell, started): (&ShardCell, Instant),
) -> bool {
    copy_replica(nodes, donors, spec, cell, started).await
}

#[doc(hidden)]
#[deprecated = "use `catch_up`"]
pub async fn lead_on(
    nodes: &PeerNodes,
    donors: &[Donor],
    spec: &MirrorSpec,
    (cell, started): (&ShardCell, Instant),
) -> bool {
    catch_up(nodes, donors, spec, cell, started).await
}

#[doc(hidden)]
#[deprecated = "use `scope::fetch`"]
pub async fn read_scope(
    connection: &Connection,
    spec: &MirrorSpec,
    (scope, detail): (&Scope, Detail),
) -> Result<ScopeContent, RequestError> {
    scope::fetch(connection, spec, scope, detail).await
}

#[doc(hidden)]
#[deprecated = "use `RequestTarget::collection`"]
pub fn collection(resource: &GroupVersionResource, namespace: Option<&str>, query: &str) -> String {
    format!("{}?{query}", RequestTarget::collection(resource, namespace))
}

#[doc(hidden)]
#[deprecated = "use `RequestTarget::collection`"]
pub fn object(resource: &GroupVersionResource, namespace: &str, name: &str) -> String {
    RequestTarget::collection(resource, Some(namespace)).with_segment(name).to_string()
}

#[doc(hidden)]
impl<'a> ListPager<'a> {
    #[deprecated = "use `start`"]
    pub fn new(connection: &'a Connection, spec: &'a MirrorSpec, (list, size): (ListId, usize)) -> Self {
        Self::start(connection, spec, list, size)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_is_escaped_as_one_path_segment() {
        let maps = GroupVersionResource::new("", "v1", "configmaps");
        let gauges = GroupVersionResource::new("metering.test", "v1", "gauges");
        for (namespace, path) in [
            ("team-0", "/api/v1/namespaces/team-0/configmaps?limit=1"),
            ("a/secrets?watch=1&x=", "/api/v1/namespaces/a%2Fsecrets%3Fwatch%3D1%26x%3D/configmaps?limit=1"),
            ("a#b c%2f", "/api/v1/namespaces/a%23b%20c%252f/configmaps?limit=1"),
        ] {
            assert_eq!(collection(&maps, Some(namespace), "limit=1"), path);
        }
        assert_eq!(collection(&gauges, None, "x=1"), "/apis/metering.test/v1/gauges?x=1");
        assert_eq!(object(&gauges, "n", "a/b"), "/apis/metering.test/v1/namespaces/n/gauges/a%2Fb");
    }
}
