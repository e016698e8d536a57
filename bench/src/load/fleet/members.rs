//! The connections and the informers of a fleet's clients.

use std::sync::Arc;

use weir_core::ObjectKey;

use super::layout::{self, MEMBERS_PER_NODE, MOUNTED_KINDS, MOUNTS, Member, NAMESPACES, SERVICES};
use crate::load::client::{ClientOptions, Encoding, LoadClient};
use crate::load::collection::{ResourceKind, Scope};
use crate::load::fill;
use crate::load::run::{Endpoint, RunError};
use crate::load::target::Target;
use crate::load::watchers::{FixedCollection, WatchSpec, WriteFlow, WriteMix};
use crate::load::writer::{Patch, Writer};

/// Concurrent requests of one client: its informers, and the reads for starting pods.
const MAX_STREAMS: usize = 90;

/// The expected state of everything that the fleet watches.
#[derive(Clone)]
pub(super) struct Collections {
    pub(super) pods: Writer,
    nodes: Writer,
    services: Writer,
    mounted: [Writer; 2],
    of_kubelets: [Writer; 2],
    of_agents: [Arc<FixedCollection>; 2],
}

/// A client with one connection, or with HTTP/1.1 one for each request.
pub(super) fn client(endpoint: &Endpoint, target: &Target) -> LoadClient {
    let wire = endpoint.manner.wire;
    let options =
        ClientOptions { wire, connections: wire.connections_for(MAX_STREAMS), encoding: Encoding::Gzip };
    LoadClient::new(target.clone(), options, endpoint.lifecycle.clone())
}

impl Collections {
    pub(super) async fn read(endpoint: &Endpoint) -> Result<Self, RunError> {
        let slices = FixedCollection {
            path: "/apis/discovery.k8s.io/v1/endpointslices",
            keys: (0..SERVICES).map(layout::slice_key).collect(),
        };
        let keys = (0..NAMESPACES).map(|number| ObjectKey::new("", &fill::namespace(number))).collect();
        Ok(Self {
            pods: endpoint.writer(ResourceKind::Pods).await?,
            nodes: endpoint.writer(ResourceKind::Nodes).await?,
            services: endpoint.writer(ResourceKind::Services).await?,
            mounted: [endpoint.writer(MOUNTED_KINDS[0]).await?, endpoint.writer(MOUNTED_KINDS[1]).await?],
            of_kubelets: [
                endpoint.writer(ResourceKind::CsiDrivers).await?,
                endpoint.writer(ResourceKind::RuntimeClasses).await?,
            ],
            of_agents: [slices, FixedCollection { path: "/api/v1/namespaces", keys }].map(Arc::new),
        })
    }

    /// Writes to the pod of one agent on each node in turn. Each reaches all clients of that node.
    pub(super) fn background_writes(&self, nodes: usize) -> Result<WriteMix, RunError> {
        let keys = (0..nodes).map(|node| Member::nth(node * MEMBERS_PER_NODE + 1).pod()).collect();
        WriteMix::new([WriteFlow { writer: self.pods.clone(), keys, patch: Patch::Annotations, weight: 1.0 }])
    }

    pub(super) fn watches(&self, member: Member, client: &LoadClient) -> Vec<WatchSpec> {
        let node = fill::node(member.node);
        let mut watches = vec![
            WatchSpec::new(client, &self.nodes, Scope::Name(ObjectKey::new("", &node))),
            WatchSpec::new(client, &self.pods, Scope::Node(node)),
            WatchSpec::new(client, &self.services, Scope::All),
        ];
        if member.is_kubelet() {
            watches.extend(self.of_kubelets.iter().map(|writer| WatchSpec::new(client, writer, Scope::All)));
            watches.extend((0..MOUNTS).flat_map(|mount| self.mount_watches(client, member.node, mount)));
        } else {
            watches.extend(self.of_agents.iter().map(|collection| WatchSpec::fixed(client, collection)));
        }
        watches
    }

    /// The watches of a config map and a Secret, by name.
    pub(super) fn mount_watches(&self, client: &LoadClient, node: usize, mount: usize) -> [WatchSpec; 2] {
        std::array::from_fn(|index| {
            WatchSpec::new(
                client,
                &self.mounted[index],
                Scope::Name(layout::mount_key(MOUNTED_KINDS[index], node, mount)),
            )
        })
    }
}
