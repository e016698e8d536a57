//! The released method names of `mirror`, `shards` and `link`.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use weir_core::interest::Interest;
use weir_core::message::{ObjectCount, ShardReadError, SnapshotStart};
use weir_core::policy::MirrorPolicy;
use weir_core::{History, MirrorId, Object, ObjectKey, ResourceVersion, SlotSet};
use weir_daemon::Lifecycle;
use weir_upstream::Upstream;

use crate::hub::activity::Activity;
use crate::link::Link;
use crate::mirror::Mirror;
use crate::mirror::body_cache::BodyCache;
use crate::mirror::compaction::CompactionEstimate;
use crate::mirror::consistency::UpstreamSample;
use crate::mirror::feed::Feed;
use crate::mirror::point_reads::PointReads;
use crate::mirror::proofs::{Proof, ProofOutcome, Proofs};
use crate::mirror::registry::{Backing, MirrorState, Mirrors, StartError};
use crate::mirror::remaining::{PageStart, RemainingCounts};
use crate::mirror::usage::{MirrorUsage, UsageGuard};
use crate::peers::peer::remote::ReplicaStatus;
use crate::shards::Shards;

impl Mirror {
    #[doc(hidden)]
    pub fn is_over(&self) -> bool {
        self.has_ended()
    }

    #[doc(hidden)]
    pub fn points(&self) -> &PointReads {
        self.point_reads()
    }

    #[doc(hidden)]
    pub async fn newest_or_behind(&self) -> Option<ResourceVersion> {
        self.wait_for_newest().await
    }

    #[doc(hidden)]
    pub fn remaining(&self) -> &RemainingCounts {
        self.remaining_counts()
    }

    #[doc(hidden)]
    pub fn past(&self) -> &CompactionEstimate {
        self.compaction()
    }

    #[doc(hidden)]
    pub fn proved(&self, revision: ResourceVersion) {
        self.record_proved(revision);
    }

    #[doc(hidden)]
    pub fn suspect(&self, sample: UpstreamSample) {
        self.report_mismatch(sample);
    }
}

impl Mirrors {
    #[doc(hidden)]
    pub fn new(upstream: Upstream, lifecycle: Lifecycle, (policy, backing): (MirrorPolicy, Backing)) -> Self {
        Self::with_backing(upstream, lifecycle, policy, backing)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn checked_every(self, interval: Duration) -> Self {
        self.with_check_interval(interval)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn proved_within(self, timeout: Duration) -> Self {
        self.with_proof_timeout(timeout)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn remembered_for(self, interval: Duration) -> Self {
        self.with_compaction_interval(interval)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn idle_for(self, timeout: Duration) -> Self {
        self.with_idle_timeout(timeout)
    }

    #[doc(hidden)]
    pub fn bodies(&self) -> &BodyCache {
        self.body_cache()
    }

    #[doc(hidden)]
    pub fn has_hole(&self) -> bool {
        self.has_unavailable_shard()
    }

    #[doc(hidden)]
    pub fn is_begun(&self, id: &MirrorId) -> bool {
        self.is_started(id)
    }

    #[doc(hidden)]
    pub fn is_listed_again(&self, id: &MirrorId) -> bool {
        self.record_list(id)
    }

    #[doc(hidden)]
    pub async fn begin(self: &Arc<Self>, id: &MirrorId) -> (watch::Receiver<MirrorState>, UsageGuard) {
        self.acquire(id).await
    }

    #[doc(hidden)]
    pub async fn start_named(self: &Arc<Self>) -> Result<(), StartError> {
        self.start_configured().await
    }
}

impl PointReads {
    #[doc(hidden)]
    pub fn take(&self, namespace: Option<&Arc<str>>) -> bool {
        self.try_probe_by_name(namespace)
    }

    #[doc(hidden)]
    pub fn crowd(&self, namespace: Option<&Arc<str>>) -> Option<usize> {
        self.record_read(namespace)
    }

    #[doc(hidden)]
    pub async fn size(&self, count: impl Future<Output = Option<usize>>) -> Option<usize> {
        self.object_count(count).await
    }
}

impl CompactionEstimate {
    #[doc(hidden)]
    pub fn apart(&self) -> Duration {
        self.sample_interval()
    }

    #[doc(hidden)]
    pub fn note(&self, frontier: ResourceVersion) {
        self.sample(frontier);
    }

    #[doc(hidden)]
    pub fn may_be_forgotten(&self, at: ResourceVersion) -> bool {
        self.may_be_compacted(at)
    }
}

impl RemainingCounts {
    #[doc(hidden)]
    pub fn from(&self, start: &PageStart) -> Option<usize> {
        self.get(start)
    }

    #[doc(hidden)]
    pub fn remember(&self, start: PageStart, count: usize) {
        self.insert(start, count);
    }
}

impl Proof {
    #[doc(hidden)]
    pub fn word(self) -> &'static str {
        self.label()
    }
}

impl Proofs {
    #[doc(hidden)]
    #[must_use]
    pub fn within(self, timeout: Duration) -> Self {
        self.with_timeout(timeout)
    }

    #[doc(hidden)]
    pub fn limit(&self) -> Duration {
        self.timeout()
    }

    #[doc(hidden)]
    pub fn count(&self, outcome: ProofOutcome, pace: Activity, waited: Duration) {
        self.record(outcome, pace, waited);
    }
}

impl MirrorUsage {
    #[doc(hidden)]
    pub fn begin(self: &Arc<Self>) -> Option<UsageGuard> {
        self.acquire()
    }

    #[doc(hidden)]
    pub async fn idle_for(&self, timeout: Option<Duration>) {
        self.until_idle(timeout).await;
    }
}

impl Feed {
    #[doc(hidden)]
    pub async fn doubt(&self, history: History) {
        self.invalidate(history).await;
    }
}

impl Shards {
    #[doc(hidden)]
    pub async fn count(
        &self,
        interest: &Arc<Interest>,
        (at, from): (ResourceVersion, Option<&SnapshotStart>),
        limit: usize,
    ) -> Result<ObjectCount, ShardReadError> {
        self.count_from(interest, at, from, limit).await
    }
}

impl Link {
    #[doc(hidden)]
    pub fn standing(&self) -> Option<ReplicaStatus> {
        self.status()
    }

    #[doc(hidden)]
    pub async fn get(
        &self,
        (history, slots): (History, &SlotSet),
        key: &ObjectKey,
        at: ResourceVersion,
    ) -> Result<Option<Arc<Object>>, ShardReadError> {
        self.get_object(history, slots, key, at).await
    }
}
