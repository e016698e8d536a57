//! The gRPC feed service: subscriptions for shard nodes and proxies, and freshness proofs.
//!
//! A node's subscription may start a feed in this process. A proof request never does, because a new feed has
//! nothing to prove and another node may already run one. A proxy's subscription is passive: it reads only
//! the statements that a running feed has fetched for the nodes.
//!
//! A subscriber that stops reading blocks no other: it falls behind the ring, and its stream ends with an
//! error.

mod encode;
mod subscribe;

use std::sync::Arc;

use tonic::{Request, Response, Status};
use weir_core::statement::SourceId;
use weir_core::{MirrorId, ResourceVersion, SlotSet};
use weir_daemon::Lifecycle;
use weir_peer::Caller;
use weir_proto::feed::{
    CompareResponse, Entry, FeedState, FeedStatus, Proof, Prove, ProveRequest, ProveResponse, Subscribe,
    SubscribeRequest,
};
use weir_proto::{Encoded, MirrorRange, ProtocolRange, wire};

use self::encode::EncodingCache;
use self::subscribe::SubscriberInfo;
use super::access::authenticate;
use super::sender::{self, ResponseStream};
use crate::feed::consistency::Comparison;
use crate::feed::freshness::scope::{self, Detail};
use crate::feed::handle::FeedHandle;
use crate::feed::ring::ResumePosition;
use crate::feed_registry::{FeedRegistry, FeedStartError, LocalSubscription};
use crate::refusal;

/// Serves the feeds of this process. Clones share the same state.
#[derive(Clone, Debug)]
pub struct FeedService(Arc<FeedServiceState>);

#[derive(Debug)]
struct FeedServiceState {
    feeds: Arc<FeedRegistry>,
    lifecycle: Lifecycle,
    encodings: Arc<EncodingCache>,
}

impl FeedService {
    /// Creates the service. Subscriptions run as tasks of `lifecycle` and end at shutdown.
    pub fn new(feeds: Arc<FeedRegistry>, lifecycle: Lifecycle) -> Self {
        Self(Arc::new(FeedServiceState { feeds, lifecycle, encodings: Arc::default() }))
    }
}

#[tonic::async_trait]
impl wire::feed_server::Feed for FeedService {
    type SubscribeStream = ResponseStream<Encoded<wire::FeedResponse>>;

    async fn subscribe(
        &self,
        request: Request<wire::Subscribe>,
    ) -> Result<Response<Self::SubscribeStream>, Status> {
        let FeedServiceState { feeds, lifecycle, encodings } = &*self.0;
        let caller = authenticate(request.extensions())?;
        let SubscribeRequest { subscribe, is_passive } = SubscribeRequest::from_request(request)?;
        // Without certificates the role is unknown, so a proxy also says it in the request.
        let is_passive = caller == Caller::Proxy || is_passive;
        let Subscribe { versions, range, after, history, writer } = subscribe;
        let protocol = ProtocolRange::OURS.agree(versions)?;
        authorize_subscription(caller, &range.slots)?;
        let resume = ResumePosition { history, after, writer: writer.unwrap_or_default() };
        let subscription = if is_passive {
            let passive =
                feeds.running(&range.mirror).and_then(|feed| LocalSubscription::passive(feed, resume));
            passive.ok_or_else(|| Status::failed_precondition("no feed here continues from this position"))?
        } else {
            let subscribed = feeds.subscribe(&range.mirror, resume).await;
            subscribed.map_err(|error| start_error_status(error, &range))?
        };
        let (sender, responses) = sender::channel(lifecycle);
        let subscriber = SubscriberInfo { range, protocol };
        let task = subscribe::run(subscription, subscriber, encodings.clone(), sender);
        lifecycle.spawn("subscription", task);
        Ok(Response::new(responses))
    }

    async fn prove(&self, request: Request<wire::Prove>) -> Result<Response<wire::Proof>, Status> {
        // Any authenticated caller may request a proof, which reveals no object content. It may also
        // invalidate a history, which is dropped only once however many callers request that.
        authenticate(request.extensions())?;
        let feeds = &self.0.feeds;
        let running = |mirror: &MirrorId| {
            feeds
                .running(mirror)
                .ok_or_else(|| Status::failed_precondition("this node runs no feed of the mirror"))
        };
        match ProveRequest::from_request(request)? {
            ProveRequest::Status(mirror) => status(feeds, &mirror).to_result(),
            ProveRequest::Compare(mirror) => Ok(compare(&running(&mirror)?.handle).await?.to_response()),
            ProveRequest::Probe { prove, is_prompt, expected_objects } => {
                let feed = running(&prove.mirror)?;
                let proof = prove_at(&feed.handle, &prove, expected_objects, is_prompt).await;
                let proof =
                    proof.ok_or_else(|| Status::unavailable("the feed cannot prove freshness now"))?;
                // The history is read last, since a probe may wait through a restore.
                Ok(ProveResponse { proof, history: feed.handle.history() }.to_response())
            }
        }
    }
}

/// Compares the whole mirror with upstream.
async fn compare(feed: &FeedHandle) -> Result<CompareResponse, Status> {
    let comparison = feed.compare().await;
    let Comparison { history, revision, differing_replicas } =
        comparison.ok_or_else(|| Status::unavailable("the feed cannot compare the mirror now"))?;
    let compared = ProveResponse { proof: without_probe(feed, revision), history };
    Ok(CompareResponse { compared, differing_replicas })
}

fn status(feeds: &FeedRegistry, mirror: &MirrorId) -> FeedStatus {
    let state = match feeds.running(mirror) {
        None => FeedState::Absent,
        Some(feed) if !feed.handle.is_verified() => FeedState::Unverified,
        Some(feed) => {
            let proof = without_probe(&feed.handle, feed.handle.position().unwrap_or_default());
            FeedState::Verified(ProveResponse { proof, history: feed.handle.history() })
        }
    };
    FeedStatus { state, lacks_memory: feeds.lacks_memory(mirror), relist: feeds.routine_relist(mirror) }
}

/// A `Proof` whose revision comes from no probe, and so says nothing about freshness.
fn without_probe(feed: &FeedHandle, revision: ResourceVersion) -> Proof {
    let source = feed.source().unwrap_or(SourceId(0));
    Proof { source, revision, asked_at: revision, entries: None, can_tick: feed.can_tick() }
}

/// Builds a proof. The position is read first, so it is no higher than the feed's when the probe is sent.
async fn prove_at(
    feed: &FeedHandle,
    prove: &Prove,
    expected_objects: Option<usize>,
    is_prompt: bool,
) -> Option<Proof> {
    let asked_at = feed.position().unwrap_or_default();
    let source = feed.source().unwrap_or(SourceId(0));
    let proof = |revision, entries| Proof { source, revision, asked_at, entries, can_tick: feed.can_tick() };
    if let Some(history) = prove.invalid_history {
        feed.invalidate(history);
    }
    if prove.compares_bytes {
        feed.compare_bytes();
    }
    if prove.wants_tick {
        return Some(proof(feed.tick().await?, None));
    }
    if is_prompt {
        return Some(proof(feed.newest_promptly().await?, None));
    }
    if !prove.wants_entries {
        return Some(proof(feed.newest(prove.wants_catch_up).await?, None));
    }
    let detail = if prove.wants_digests { Detail::Bytes } else { Detail::Metadata };
    let content = feed.scope(prove.scope.clone(), detail, expected_objects).await?;
    let content = prove.part.as_ref().map(|part| Arc::new(content.within(part))).unwrap_or(content);
    let entries = content.entries().iter().cloned();
    let entries =
        entries.map(|scope::ScopeEntry { key, uid, rv, digest }| Entry { key, uid, rv, digest }).collect();
    content.is_whole().then(|| proof(content.revision(), Some(entries)))
}

/// Authorizes a subscription: a shard node only for its own slots. A proxy can list all slots anyway.
fn authorize_subscription(caller: Caller, slots: &SlotSet) -> Result<(), Status> {
    match caller {
        Caller::Trusted | Caller::Proxy => Ok(()),
        Caller::Shard { index, count } if SlotSet::of_shard(index, count).covers(slots) => Ok(()),
        Caller::Shard { .. } => {
            Err(Status::permission_denied("a shard node may subscribe only to its own slots"))
        }
    }
}

fn start_error_status(error: FeedStartError, range: &MirrorRange) -> Status {
    match error {
        FeedStartError::Unmirrored(reason) => refusal::to_status(&range.mirror, reason),
        FeedStartError::Unreachable | FeedStartError::Stopping => Status::unavailable(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    #[test]
    fn a_shard_subscribes_to_its_own_slots_and_a_proxy_to_any() {
        let own = SlotSet::of_shard(1, 4);
        let all = SlotSet::ALL;
        let shard = Caller::Shard { index: 1, count: 4 };
        let half = Caller::Shard { index: 0, count: 2 };
        for (caller, slots, is_allowed) in [
            (Caller::Trusted, all, true),
            (shard, own, true),
            (shard, SlotSet::of_shard(2, 8), true),
            (shard, SlotSet::of_shard(2, 4), false),
            (shard, all, false),
            (half, own, true),
            (Caller::Proxy, own, true),
            (Caller::Proxy, all, true),
        ] {
            let code = authorize_subscription(caller, &slots).err().map(|status| status.code());
            let expected = (!is_allowed).then_some(Code::PermissionDenied);
            assert_eq!(code, expected, "{caller} {slots:?}");
        }
        let unknown = authenticate(&http::Extensions::new()).unwrap_err();
        assert_eq!(unknown.code(), Code::Unauthenticated);
    }
}
