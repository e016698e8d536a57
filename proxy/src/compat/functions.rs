//! The released names and signatures of functions and methods.

use std::hash::Hash;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::request::Parts;
use http::{Request, Response};
use hyper::body::Incoming;
use tokio::sync::watch;
use tokio::time::Instant;
use weir_core::interest::Interest;
use weir_core::internal::renamed_methods;
use weir_core::message::{ObjectCount, ShardReadError, SnapshotStart};
use weir_core::mirror::{MirrorFacts, MirrorSpec};
use weir_core::options::ListIntent;
use weir_core::policy::MirrorPolicy;
use weir_core::request_info::RequestInfo;
use weir_core::resource::Family;
use weir_core::{
    GroupResource, History, MirrorId, Object, ObjectKey, ResourceVersion, Slot, SlotSet, Status,
};
use weir_daemon::Lifecycle;
use weir_daemon::memory_pressure::MemoryPressure;
use weir_shard_node::feed::freshness::scope::ScopeContent;
use weir_upstream::Upstream;

use crate::audit::Audit;
use crate::audit::context::AuditContext;
use crate::audited::AuditPolicy;
use crate::auth::decisions::{CallerKey, DecisionCache, DecisionKey, ReviewResult, Verdict};
use crate::auth::{Authorizer, DecisionLimits, Identity, Permit, RecheckLimits, WatchGrant};
use crate::drain::{Drain, DrainDeadline};
use crate::flow_control::ClientLimiter;
use crate::flow_control::fallback::FallbackPermit;
use crate::freshness::ProofFallback;
use crate::freshness::upstream_list::UpstreamListSource;
use crate::handler::Proxy;
use crate::handler::list::{ListOutcome, ListRequest};
use crate::handler::watch::{WatchOutcome, WatchRequest};
use crate::hub::activity::{Activity, ActivityTracker};
use crate::hub::fanout::Fanout;
use crate::hub::fanout::lease::Lease;
use crate::hub::follow::HubFollower;
use crate::hub::{Hub, Run};
use crate::link::Link;
use crate::merge::{Merges, Output, ShardIndex};
use crate::mirror::Mirror;
use crate::mirror::body_cache::BodyCache;
use crate::mirror::compaction::CompactionEstimate;
use crate::mirror::consistency::{UpstreamSample, count_differing};
use crate::mirror::feed::Feed;
use crate::mirror::point_reads::PointReads;
use crate::mirror::proofs::{Proof, ProofOutcome, Proofs};
use crate::mirror::registry::{Backing, MirrorState, Mirrors, StartError};
use crate::mirror::remaining::{PageStart, RemainingCounts};
use crate::mirror::usage::UsageGuard;
use crate::passthrough::{PassReason, PassedBody, Passthrough};
use crate::peers::Peers;
use crate::peers::peer::Peer;
use crate::peers::peer::remote::ReplicaStatus;
use crate::request::{ReadRequest, ResponseFormat};
use crate::response::body::{BodyGuards, ProxyBody};
use crate::response::list::{ListItems, ListMeta, list_body};
use crate::response::status::mirror_response;
use crate::server::Server;
use crate::server::accept::ConnectionLimits;
use crate::shards::Shards;

renamed_methods! {
    impl Authorizer {
        fn remembering(self, limits: DecisionLimits) -> Self = with_decision_limits;
        fn explaining(self, policy: AuditPolicy) -> Self = with_audit_policy;
        fn rechecked(self, limits: RecheckLimits) -> Self = with_recheck_limits;
        fn has_standing(&self, parts: &Parts) -> bool = has_watch_grant;
        fn standing(&self, permit: &Permit, info: &RequestInfo) -> WatchGrant = watch_grant;
        async fn holder(&self, permit: &Permit) -> Option<Arc<Identity>> = identity;
    }
    impl WatchGrant { fn poll_lost(&mut self, context: &mut Context<'_>) -> Poll<()> = poll_revoked; }
    impl DecisionCache {
        fn question(&self, request: &impl Hash) -> DecisionKey = key;
        fn caller(&self, credential: &impl Hash) -> CallerKey = caller_key;
    }
    impl AuditPolicy { fn names(&self, resource: &GroupResource) -> bool = covers_group_resource; }
    impl Drain {
        fn turn(&self) -> DrainDeadline = deadline;
        async fn out(&self) = finished;
    }
    impl DrainDeadline {
        fn has_come(&mut self) -> bool = has_passed;
        async fn come(&mut self) = wait;
        async fn latest(&mut self) = wait_final;
        fn poll_called(&mut self, context: &mut Context<'_>) -> Poll<()> = poll_changed;
        fn moment(&self) -> Option<Instant> = instant;
    }
    impl Hub { fn keep(&mut self, run: Run) = cache_run; }
    impl Activity { fn word(self) -> &'static str = label; }
    impl ActivityTracker {
        fn note(&self) = record;
        fn pace(&self) -> Activity = activity;
    }
    impl Fanout {
        fn moves(&self) -> u64 = failovers;
        fn holes(&self) -> Vec<ShardIndex> = unavailable_shards;
        fn pace(&self) -> Activity = activity;
        fn is_over(&self) -> bool = has_ended;
    }
    impl HubFollower { fn is_late(&self) -> bool = is_lagging; }
    impl Lease { fn again(&self) -> Self = renew; }
    impl Merges {
        fn moves(&self) -> u64 = failovers;
        fn holes(&self) -> Vec<ShardIndex> = unavailable_shards;
        fn ask_again(&mut self) -> Vec<Output> = retry_logs;
    }
    impl Mirror {
        fn is_over(&self) -> bool = has_ended;
        fn points(&self) -> &PointReads = point_reads;
        async fn newest_or_behind(&self) -> Option<ResourceVersion> = wait_for_newest;
        fn remaining(&self) -> &RemainingCounts = remaining_counts;
        fn past(&self) -> &CompactionEstimate = compaction;
        fn proved(&self, revision: ResourceVersion) = record_proved;
        fn suspect(&self, sample: UpstreamSample) = report_mismatch;
    }
    impl Mirrors {
        fn new(upstream: Upstream, lifecycle: Lifecycle, (policy, backing): (MirrorPolicy, Backing))
            -> Self = with_backing(upstream, lifecycle, policy, backing);
        fn checked_every(self, interval: Duration) -> Self = with_check_interval;
        fn proved_within(self, timeout: Duration) -> Self = with_proof_timeout;
        fn remembered_for(self, interval: Duration) -> Self = with_compaction_interval;
        fn idle_for(self, timeout: Duration) -> Self = with_idle_timeout;
        fn bodies(&self) -> &BodyCache = body_cache;
        fn has_hole(&self) -> bool = has_unavailable_shard;
        fn is_begun(&self, id: &MirrorId) -> bool = is_started;
        fn is_listed_again(&self, id: &MirrorId) -> bool = record_list;
        async fn begin(self: &Arc<Self>, id: &MirrorId)
            -> (watch::Receiver<MirrorState>, UsageGuard) = acquire;
        async fn start_named(self: &Arc<Self>) -> Result<(), StartError> = start_configured;
    }
    impl PointReads {
        fn take(&self, namespace: Option<&Arc<str>>) -> bool = try_probe_by_name;
        fn crowd(&self, namespace: Option<&Arc<str>>) -> Option<usize> = record_read;
        async fn size(&self, count: impl Future<Output = Option<usize>>) -> Option<usize> = object_count;
    }
    impl CompactionEstimate {
        fn apart(&self) -> Duration = sample_interval;
        fn note(&self, frontier: ResourceVersion) = sample;
        fn may_be_forgotten(&self, at: ResourceVersion) -> bool = may_be_compacted;
    }
    impl RemainingCounts {
        fn from(&self, start: &PageStart) -> Option<usize> = get;
        fn remember(&self, start: PageStart, count: usize) = insert;
    }
    impl Proof { fn word(self) -> &'static str = label; }
    impl Proofs {
        fn within(self, timeout: Duration) -> Self = with_timeout;
        fn limit(&self) -> Duration = timeout;
        fn count(&self, outcome: ProofOutcome, pace: Activity, waited: Duration) = record;
    }
    impl Feed { async fn doubt(&self, history: History) = invalidate; }
    impl Shards {
        async fn count(
            &self,
            interest: &Arc<Interest>,
            (at, from): (ResourceVersion, Option<&SnapshotStart>),
            limit: usize
        ) -> Result<ObjectCount, ShardReadError> = count_from(interest, at, from, limit);
    }
    impl Link {
        fn standing(&self) -> Option<ReplicaStatus> = status;
        async fn get(&self, (history, slots): (History, &SlotSet), key: &ObjectKey, at: ResourceVersion)
            -> Result<Option<Arc<Object>>, ShardReadError> = get_object(history, slots, key, at);
    }
    impl Passthrough {
        fn drained_by(self, drain: Drain) -> Self = with_drain;
        async fn read_for(&self, client: &Parts, (path, accept): (&str, &str))
            -> Result<Response<PassedBody>, Status> = get_as_client(client, path, accept);
    }
    impl Peers { fn holes(&self) -> Vec<usize> = unavailable_shards; }
    impl Peer {
        fn beats(&self) -> u64 = messages_received;
        fn forget(&self, id: &MirrorId) = detach;
    }
    impl Proxy {
        fn admitting(self, memory: MemoryPressure) -> Self = with_memory_pressure;
        fn limiting(self, clients: ClientLimiter) -> Self = with_client_limits;
        fn audited(self, audit: Audit) -> Self = with_audit;
        async fn answer(&self, request: Request<Incoming>) -> Response<ProxyBody> = handle;
    }
    impl Server {
        fn limited(self, limits: ConnectionLimits) -> Self = with_connection_limits;
        fn heads_within(self, timeout: Duration) -> Self = with_header_timeout;
        fn read_within(self, timeout: Duration) -> Self = with_write_timeout;
        fn moving_clients(self, chance: f64) -> Self = with_goaway_chance;
    }
    impl ProxyBody {
        fn holding(self, guards: impl FnOnce() -> BodyGuards) -> Self = with_guards;
        fn audited(self, audit: AuditContext) -> Self = with_audit;
    }
    impl ListRequest<'_> { async fn answer(&self, intent: &ListIntent) -> ListOutcome = serve; }
    impl WatchRequest<'_> {
        async fn answer(&self, fallback: ProofFallback) -> Result<WatchOutcome, Status> = start;
        async fn answer_after(&self, source: UpstreamListSource, permit: FallbackPermit)
            -> Result<Option<WatchOutcome>, Status> = start_from_upstream;
    }
    impl ReadRequest {
        fn read(parts: &Parts) -> Result<Self, PassReason> = parse;
        fn names_shards(&self) -> bool = has_shard_selector;
        fn form(&self, parts: &Parts, family: Family) -> Option<ResponseFormat> = negotiate;
        fn mirror(&self, format: ResponseFormat) -> MirrorId = mirror_id;
    }
}

#[doc(hidden)]
impl DecisionCache {
    #[deprecated = "use `get_or_review`"]
    pub async fn decide<'a>(
        &self,
        (key, caller): (DecisionKey, impl Fn() -> CallerKey + Send + Sync),
        review: impl FnOnce() -> BoxFuture<'a, ReviewResult> + Send,
    ) -> Verdict {
        self.get_or_review(key, caller, review).await
    }
}

#[doc(hidden)]
#[deprecated = "use `Status::too_many_requests`"]
pub fn busy(message: &'static str) -> Status {
    Status::too_many_requests(message, 1)
}

#[doc(hidden)]
#[deprecated = "use `mirror_response`"]
pub fn answer(
    permit: &Permit,
    body: ProxyBody,
    (content_type, proof): (&'static str, Option<Proof>),
) -> Response<ProxyBody> {
    mirror_response(permit, body, content_type, proof)
}

#[doc(hidden)]
#[deprecated = "use `list_body`"]
pub fn list(
    (spec, facts): (&MirrorSpec, &MirrorFacts),
    meta: &ListMeta,
    items: ListItems,
    form: ResponseFormat,
) -> ProxyBody {
    list_body(spec, facts, meta, items, form)
}

#[doc(hidden)]
#[deprecated = "use `count_differing`"]
pub async fn differing(
    mirror: &Mirror,
    (part, slot): (&Arc<Interest>, Option<Slot>),
    at: ResourceVersion,
    content: &ScopeContent,
) -> Option<usize> {
    count_differing(mirror, part, slot, at, content).await
}
