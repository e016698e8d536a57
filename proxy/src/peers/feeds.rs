//! The proxy's knowledge of the feeds: where they run, whether they work, and which of them the nodes follow.
//!
//! A node's report tells when its feed last had a working watch. A proxy that misses a feed's report, or sees
//! several feeds of one mirror, asks every node which feed the node follows. Each node relays the last report
//! of that feed, with the report's true age. So a mirror does not become stale while the proxy cannot reach
//! the feed's node, and only consistent reads are passed through. The proxy asks for proofs at the feed with
//! the most followers.

use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use tonic::{Response, Status};
use tracing::debug;
use weir_core::{MirrorId, rendezvous};
use weir_proto::ProtocolError;
use weir_proto::feed::{FeedStatus, ProveRequest, ProveResponse};
use weir_proto::liveness::FeedReport;
use weir_proto::wire;

use super::Peers;
use super::peer::Peer;

/// The timeout of a proof request to one node. Callers may give up or pass through sooner.
pub(crate) const PROVE_RPC_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout for a check's sample of whole objects, for a comparison of Events, and for the mirror to reach a sample's revision.
pub(crate) const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

impl Peers {
    /// Asks every node for its status of a mirror's feed, at no cost to upstream.
    pub(crate) async fn feed_statuses(&self, mirror: &MirrorId) -> Vec<FeedStatus> {
        let peers = self.all();
        let calls: Vec<_> =
            peers.iter().filter(|peer| peer.is_up()).map(|peer| peer.feed_status(mirror)).collect();
        join_all(calls).await.into_iter().flatten().collect()
    }

    /// The nodes' latest reports on their own feeds of a mirror.
    pub(crate) fn feed_reports(&self, mirror: &MirrorId) -> Vec<FeedReport> {
        self.all().iter().filter_map(|peer| peer.reports.lock().of(mirror)).collect()
    }

    /// The reports that the followers of a mirror's feeds have relayed. They keep the mirror live while its events
    /// arrive from a feed that this proxy does not hear.
    pub(crate) fn relayed_reports(&self, mirror: &MirrorId) -> Vec<FeedReport> {
        let peers = self.all();
        let reports = peers.iter().filter_map(|peer| peer.followed.lock().as_ref()?.report(mirror));
        // An error may have passed since.
        reports.filter(|report| report.error.is_none()).collect()
    }

    /// Has every node asked once which feeds it runs and follows.
    pub(crate) fn look_for_new_feeds(&self) {
        self.all().iter().for_each(|peer| peer.may_have_new_feed.store(true, Ordering::Relaxed));
    }

    /// The connected nodes in the order in which to ask for a mirror's feed: by their followers, then those that have
    /// reported a feed, then as subscribers choose.
    pub(crate) fn by_feed(&self, mirror: &MirrorId) -> Vec<Arc<Peer>> {
        let all = self.all();
        let order = rendezvous::order(all.iter().map(|peer| peer.address().as_str()), mirror);
        let followed: Vec<_> =
            all.iter().filter_map(|peer| peer.followed.lock().as_ref()?.node(mirror).cloned()).collect();
        let mut peers: Vec<_> = all.iter().filter(|peer| peer.is_up()).cloned().collect();
        peers.sort_by_cached_key(|peer| {
            let followers = followed.iter().filter(|node| *node == peer.address()).count();
            let lacks_feed = peer.reports.lock().of(mirror).is_none();
            (Reverse(followers), lacks_feed, order.iter().position(|node| *node == peer.address().as_str()))
        });
        peers
    }
}

impl Peer {
    /// The node's status of a mirror's feed. `None` if the node does not respond.
    pub(crate) async fn feed_status(&self, mirror: &MirrorId) -> Option<FeedStatus> {
        let result = self.call_prove(&ProveRequest::Status(mirror.clone())).await?;
        FeedStatus::from_result(result).map_err(|error| self.log_invalid_proof(&error)).ok()
    }

    /// Requests a probe from the node's feed. `None` if it fails.
    pub(crate) async fn probe(&self, request: &ProveRequest) -> Option<ProveResponse> {
        let result = self.call_prove(request).await?;
        let response = result
            .map_err(|status| debug!(address = %self.address(), %status, "proof request to a node failed"))
            .ok()?;
        ProveResponse::from_response(response).map_err(|error| self.log_invalid_proof(&error)).ok()
    }

    /// `None` if the node cannot be reached, falls silent or is late.
    async fn call_prove(&self, request: &ProveRequest) -> Option<Result<Response<wire::Proof>, Status>> {
        // Only the checks ask for digests. No read waits for them, and upstream has to send whole objects.
        let limit = match request {
            ProveRequest::Probe { prove, .. } if prove.wants_digests => CHECK_TIMEOUT,
            // The reads that share a slow comparison of Events would each be as slow at the apiserver.
            ProveRequest::Probe { prove, .. }
                if prove.wants_entries && !prove.mirror.resource.kind_facts().has_watch_cache =>
            {
                CHECK_TIMEOUT
            }
            _ => PROVE_RPC_TIMEOUT,
        };
        let call = async { Some(self.feed().await.ok()?.prove(request.to_request()).await) };
        tokio::select! {
            biased;
            () = self.until_unheard() => None,
            result = tokio::time::timeout(limit, Box::pin(call)) => result.ok()?,
        }
    }

    fn log_invalid_proof(&self, error: &ProtocolError) {
        debug!(address = %self.address(), %error, "cannot decode a node's proof");
    }
}
