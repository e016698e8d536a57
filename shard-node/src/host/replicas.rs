//! The replicas that a feed of this node compares with upstream: the node's own shard, and every other node.

use std::sync::{Arc, Weak};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::sleep;
use weir_core::SlotSet;
use weir_core::interest::Scope;
use weir_daemon::members::NodeAddress;
use weir_proto::read::{Count, CountResponse};
use weir_proto::{MirrorRange, NamedInterest, extensions, wire};

use super::Host;
use crate::feed::consistency::{ChecksumQuery, REPLICA_POLL_INTERVAL, ReplicaChecksum, Replicas};
use crate::follower::local::LocalReplica;
use crate::peers::PeerNodes;

/// The replicas on all nodes.
#[derive(Debug)]
pub(super) struct NodeReplicas(pub(super) Weak<Host>);

/// A request for the checksum of another node.
struct ChecksumRequest {
    nodes: Arc<PeerNodes>,
    address: NodeAddress,
    query: ChecksumQuery,
}

// === impl NodeReplicas ===

impl Replicas for NodeReplicas {
    fn checksums(&self, query: &ChecksumQuery) -> Vec<BoxFuture<'static, Option<ReplicaChecksum>>> {
        let Some(host) = self.0.upgrade() else { return Vec::new() };
        let own = host.hosted(&query.mirror).map(|hosted| LocalReplica(hosted.cell.clone()));
        let mut requests = own.map(|own| own.checksums(query)).unwrap_or_default();
        for address in host.nodes.others() {
            let request = ChecksumRequest { nodes: host.nodes.clone(), address, query: query.clone() };
            requests.push(request.send().boxed());
        }
        requests
    }
}

// === impl ChecksumRequest ===

impl ChecksumRequest {
    async fn send(self) -> Option<ReplicaChecksum> {
        let slots = self.wait_for_revision().await?;
        let count = Count {
            range: MirrorRange { mirror: self.query.mirror.clone(), slots },
            interest: NamedInterest::all_of(Scope::default()),
            at: self.query.revision,
            from: None,
            at_most: 1,
            history: self.query.history,
        };
        let request = extensions::checksum_request(wire::Count::from(&count));
        let response = self.nodes.shard_client(&self.address).await.ok()?.count(request).await.ok()?;
        let checksum = extensions::checksum_of(&response);
        match CountResponse::try_from(response.into_inner()).ok()? {
            CountResponse::Counted(_) => Some(ReplicaChecksum { slots, checksum }),
            CountResponse::Unanswered(_) => None,
        }
    }

    /// Waits until the node has reached the revision, and returns its slots.
    async fn wait_for_revision(&self) -> Option<SlotSet> {
        loop {
            let windows =
                self.nodes.windows(&self.address, std::slice::from_ref(&self.query.mirror)).await.ok()?;
            let replica = windows.mirrors.iter().find(|replica| replica.mirror == self.query.mirror)?;
            if replica.window?.frontier >= self.query.revision {
                return Some(windows.slots);
            }
            sleep(REPLICA_POLL_INTERVAL).await;
        }
    }
}
