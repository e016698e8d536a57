//! The replicas that a feed of this node compares with upstream: the node's own shard, and every other node.

use std::sync::{Arc, Weak};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::sleep;
use weir_core::interest::Scope;
use weir_peer::members::NodeAddress;
use weir_proto::read::{ChecksumResponse, Count, CountCall};
use weir_proto::{FollowedReports, MirrorRange, NamedInterest};

use super::Host;
use crate::feed::consistency::{ChecksumQuery, REPLICA_POLL_INTERVAL, ReplicaChecksum, Replicas};
use crate::follower::local::LocalReplica;
use crate::peers::PeerNodes;

/// The replicas on all nodes.
#[derive(Debug)]
pub(super) struct NodeReplicas(pub(super) Weak<Host>);

impl Replicas for NodeReplicas {
    fn checksums(&self, query: &ChecksumQuery) -> Vec<BoxFuture<'static, Option<ReplicaChecksum>>> {
        let Some(host) = self.0.upgrade() else { return Vec::new() };
        let own = host.hosted(&query.mirror).map(|hosted| LocalReplica(hosted.cell.clone()));
        let mut requests = own.map_or_default(|own| own.checksums(query));
        for address in host.nodes.others() {
            requests.push(remote_checksum(host.nodes.clone(), address, query.clone()).boxed());
        }
        requests
    }

    fn followed_reports(&self) -> FollowedReports {
        self.0.upgrade().map_or_default(|host| host.followed_reports())
    }

    fn lacks_memory(&self, id: &weir_core::MirrorId) -> bool {
        self.0
            .upgrade()
            .is_some_and(|host| host.is_too_full_for(id) || host.mirrors.abandoned_until(id).is_some())
    }
}

/// Requests the checksum of another node, once it has reached the revision.
async fn remote_checksum(
    nodes: Arc<PeerNodes>,
    address: NodeAddress,
    query: ChecksumQuery,
) -> Option<ReplicaChecksum> {
    let slots = loop {
        let windows = nodes.windows(&address, std::slice::from_ref(&query.mirror)).await.ok()?;
        let replica = windows.mirrors.iter().find(|replica| replica.mirror == query.mirror)?;
        if replica.window?.frontier >= query.revision {
            break windows.slots;
        }
        sleep(REPLICA_POLL_INTERVAL).await;
    };
    let count = Count {
        range: MirrorRange { mirror: query.mirror.clone(), slots },
        interest: NamedInterest::all_of(Scope::default()),
        at: query.revision,
        from: None,
        at_most: 1,
        history: query.history,
    };
    let request = CountCall::Checksum(count).to_request();
    let response = nodes.shard_client(&address).await.ok()?.count(request).await.ok()?;
    let checksum = ChecksumResponse::from_response(response).ok()?.0.ok()?;
    Some(ReplicaChecksum { slots, checksum })
}
