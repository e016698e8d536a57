//! The shape of a fleet, and the names of its objects.
//!
//! Each pod belongs to an *app*, which has a config map and a Secret. A pod's name has its node and its app, so a pod that
//! is left from a fleet of another shape mounts the same objects as a new pod of that name would.

use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use weir_core::ObjectKey;

use crate::collection::ResourceKind;
use crate::fill::namespace;
use crate::node::Mount;

/// ClusterLoader2's load test has 3.2 config maps for every 30 pods.
const APPS_PER_300_PODS: usize = 32;
/// The config map that every pod mounts beside its token.
pub(super) const ROOT_CA: &str = "kube-root-ca.crt";
pub(super) const MOUNTED_KINDS: [ResourceKind; 2] = [ResourceKind::ConfigMaps, ResourceKind::Secrets];

/// The numbers of a fleet's clients and objects.
#[derive(Clone, Copy, Debug)]
pub struct FleetShape {
    /// Number of nodes.
    pub nodes: usize,
    /// Pods on each node, besides those that the clients' tokens are bound to.
    pub pods_per_node: usize,
    /// Agents on each node, besides its kubelet and its kube-proxy.
    pub agents: usize,
    /// Number of Services, and of endpoint slices. At least one.
    pub services: usize,
    /// Number of namespaces. At least one.
    pub namespaces: usize,
    /// The share of the config maps and Secrets that are immutable.
    pub immutable_percent: usize,
}

/// A program on a node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Program {
    Kubelet,
    KubeProxy,
    Agent(usize),
}

/// A client of the fleet.
#[derive(Clone, Copy)]
pub(super) struct Member {
    pub(super) node: usize,
    pub(super) program: Program,
}

impl FleetShape {
    pub(super) fn programs(self) -> impl Iterator<Item = Program> {
        [Program::Kubelet, Program::KubeProxy].into_iter().chain((0..self.agents).map(Program::Agent))
    }

    /// All clients, node by node.
    pub(super) fn members(self) -> impl Iterator<Item = Member> {
        (0..self.nodes).flat_map(move |node| self.programs().map(move |program| Member { node, program }))
    }

    pub(super) fn apps(self) -> usize {
        (self.nodes * self.pods_per_node * APPS_PER_300_PODS / 300).max(self.pods_per_node).max(1)
    }

    /// The apps that have a pod on a node. They are spread at random, as by a scheduler.
    pub(super) fn apps_on(self, node: usize) -> Vec<usize> {
        let mut random = SmallRng::seed_from_u64(node as u64);
        rand::seq::index::sample(&mut random, self.apps(), self.pods_per_node).into_vec()
    }

    /// The namespace of an app or a Service.
    pub(super) fn namespace_of(self, number: usize) -> String {
        namespace(number % self.namespaces)
    }

    pub(super) fn pod_key(self, node: usize, app: usize) -> ObjectKey {
        ObjectKey::new(
            &self.namespace_of(app),
            &format!("{}{node:05}-{app:07}", ResourceKind::Pods.name_prefix()),
        )
    }

    /// The key of a Service, and of its endpoint slice.
    pub(super) fn service_key(self, number: usize) -> ObjectKey {
        let name = format!("{}fleet-{number:05}", ResourceKind::Services.name_prefix());
        ObjectKey::new(&self.namespace_of(number), &name)
    }

    /// An app's config map or Secret.
    pub(super) fn mount(self, kind: ResourceKind, app: usize) -> Mount {
        const STRIDE: usize = 37; // coprime to 100
        let key = ObjectKey::new(&self.namespace_of(app), &format!("{}{app:07}", kind.name_prefix()));
        Mount { kind, key, is_immutable: app * STRIDE % 100 < self.immutable_percent }
    }

    /// The distinct objects that the pods of these apps mount.
    pub(super) fn mounts(self, apps: &[usize]) -> Vec<Mount> {
        let mut mounts = Vec::new();
        for &app in apps {
            mounts.extend(MOUNTED_KINDS.map(|kind| self.mount(kind, app)));
            let key = ObjectKey::new(&self.namespace_of(app), ROOT_CA);
            let root_ca = Mount { kind: ResourceKind::ConfigMaps, key, is_immutable: false };
            if !mounts.contains(&root_ca) {
                mounts.push(root_ca);
            }
        }
        mounts
    }
}

impl Program {
    /// Its service account, in the first namespace.
    pub(super) fn account(self) -> String {
        match self {
            Self::Kubelet => "kubelet".to_owned(),
            Self::KubeProxy => "kube-proxy".to_owned(),
            Self::Agent(number) => format!("agent-{number}"),
        }
    }
}

impl Member {
    /// The pod that its token is bound to.
    pub(super) fn pod(self) -> ObjectKey {
        let name = format!("{}{}-{:05}", ResourceKind::Pods.name_prefix(), self.program.account(), self.node);
        ObjectKey::new(&namespace(0), &name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thousand_nodes_have_the_objects_of_clusterloader2() {
        let shape = FleetShape {
            nodes: 1_000,
            pods_per_node: 30,
            agents: 2,
            services: 1_600,
            namespaces: 10,
            immutable_percent: 90,
        };
        assert_eq!(shape.apps(), 3_200);
        let immutable =
            (0..3_200).filter(|app| shape.mount(ResourceKind::Secrets, *app).is_immutable).count();
        assert_eq!(immutable, 2_880);
        // Thirty different apps, and one root CA for each of their namespaces.
        assert!((61..=70).contains(&shape.mounts(&shape.apps_on(7)).len()));
    }
}
