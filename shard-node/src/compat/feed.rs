//! The functions and methods of `feed` and `feed_registry` under their names of release 0.1.

use std::sync::Arc;
use std::time::Duration;

use weir_core::interest::Scope;
use weir_core::message::ListId;
use weir_core::mirror::MirrorSpec;
use weir_core::release::{MirrorDigest, Release};
use weir_core::{GroupVersionResource, History, RequestTarget, ResourceVersion};
use weir_daemon::Lifecycle;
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

#[doc(hidden)]
pub async fn read_scope(
    connection: &Connection,
    spec: &MirrorSpec,
    (scope, detail): (&Scope, Detail),
) -> Result<ScopeContent, RequestError> {
    scope::fetch(connection, spec, scope, detail).await
}

#[doc(hidden)]
pub fn collection(resource: &GroupVersionResource, namespace: Option<&str>, query: &str) -> String {
    format!("{}?{query}", RequestTarget::collection(resource, namespace))
}

#[doc(hidden)]
pub fn object(resource: &GroupVersionResource, namespace: &str, name: &str) -> String {
    RequestTarget::collection(resource, Some(namespace)).with_segment(name).to_string()
}

impl Reflector {
    #[doc(hidden)]
    pub fn new(
        upstream: Upstream,
        spec: Arc<MirrorSpec>,
        (feed, prober): (Arc<FeedHandle>, Prober),
        first: usize,
    ) -> Self {
        Self::for_feed(upstream, spec, feed, prober, first)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn limited(self, timeouts: ReflectorTimeouts) -> Self {
        self.with_timeouts(timeouts)
    }
}

impl FeedHandle {
    #[doc(hidden)]
    #[must_use]
    pub fn counted_by(self, counters: FeedCounters) -> Self {
        self.with_counters(counters)
    }

    #[doc(hidden)]
    pub fn doubt(&self, history: History) {
        self.invalidate(history);
    }
}

impl Subscription {
    #[doc(hidden)]
    pub fn again(&self, position: ResumePosition) {
        self.resubscribe(position);
    }
}

impl<'a> ListPager<'a> {
    #[doc(hidden)]
    pub fn new(connection: &'a Connection, spec: &'a MirrorSpec, (list, size): (ListId, usize)) -> Self {
        Self::start(connection, spec, list, size)
    }
}

impl WatchError {
    #[doc(hidden)]
    pub fn is_beyond(&self) -> bool {
        self.requires_relist()
    }
}

impl HistoryEvidence {
    #[doc(hidden)]
    pub fn take_over(&mut self, listed: Self) {
        self.merge(listed);
    }
}

impl Ring {
    #[doc(hidden)]
    pub fn highest_standing(&self) -> Option<ResourceVersion> {
        self.highest_subscriber_position()
    }

    #[doc(hidden)]
    pub fn restored(&mut self, history: History) {
        self.start_history(history);
    }

    #[doc(hidden)]
    pub fn doubt(&mut self, history: History) {
        self.invalidate(history);
    }

    #[doc(hidden)]
    pub fn lost(&mut self, after: ResourceVersion) {
        self.mark_expired(after);
    }

    #[doc(hidden)]
    pub fn vouch(&mut self, revision: ResourceVersion) {
        self.confirm_revision(revision);
    }

    #[doc(hidden)]
    pub fn wanted(&self) -> SubscriberDemand {
        self.demand()
    }

    #[doc(hidden)]
    pub fn take_wants_more(&mut self) -> bool {
        self.take_new_demand()
    }

    #[doc(hidden)]
    pub fn written_by(&mut self, release: Release, digest: Option<MirrorDigest>) {
        self.set_release(release, digest);
    }

    #[doc(hidden)]
    pub fn lacks_before(&self, release: Release) -> ReleasePrerequisite {
        self.prerequisite_for(release)
    }
}

impl FeedRegistry {
    #[doc(hidden)]
    pub fn new(
        upstream: Upstream,
        lifecycle: Lifecycle,
        metrics: (FeedMetrics, FeedRegistryMetrics),
    ) -> Self {
        Self::with_metrics(upstream, lifecycle, metrics.0, metrics.1)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn idle_for(self, timeout: Duration) -> Self {
        self.with_idle_timeout(timeout)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn ticking_in(self, namespace: Option<TickNamespace>) -> Self {
        self.with_tick_namespace(namespace)
    }
}

impl DiscoveryError {
    #[doc(hidden)]
    pub fn is_answer(&self) -> bool {
        self.is_definitive()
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
