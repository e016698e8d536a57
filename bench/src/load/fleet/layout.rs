//! The names of a fleet's objects. They do not depend on its size, so a larger fleet reuses those of a smaller one.

use weir_core::ObjectKey;

use crate::load::collection::{PREFIX, ResourceKind};
use crate::load::fill::namespace;

pub(super) const NAMESPACES: usize = 20;
/// Number of services, and of endpoint slices.
pub(super) const SERVICES: usize = 50;
/// Config maps, and Secrets, that a kubelet watches all the time. A starting pod mounts one more of each.
pub(super) const MOUNTS: usize = 5;
const MOUNTABLE_PER_NAMESPACE: usize = 50;
pub(super) const MOUNTED_KINDS: [ResourceKind; 2] = [ResourceKind::ConfigMaps, ResourceKind::Secrets];

/// The service account of each client on a node.
pub(super) const ACCOUNTS: [&str; 3] = ["kubelet", "network", "logs"];
pub(super) const MEMBERS_PER_NODE: usize = ACCOUNTS.len();
const AGENT_WATCHES: usize = 5;
const KUBELET_WATCHES: usize = 5 + 2 * MOUNTS;

/// A kubelet or an agent.
#[derive(Clone, Copy)]
pub(super) struct Member {
    pub(super) node: usize,
    /// An index of `ACCOUNTS`.
    role: usize,
}

impl Member {
    pub(super) fn nth(number: usize) -> Self {
        Self { node: number / MEMBERS_PER_NODE, role: number % MEMBERS_PER_NODE }
    }

    pub(super) fn is_kubelet(self) -> bool {
        self.role == 0
    }

    pub(super) fn account(self) -> &'static str {
        ACCOUNTS[self.role]
    }

    /// The pod that its token is bound to. A kubelet's pod has the mounts. The agents' pods share a namespace, like those
    /// of DaemonSets.
    pub(super) fn pod(self) -> ObjectKey {
        let name = format!("{}{}-{:05}", ResourceKind::Pods.name_prefix(), self.account(), self.node);
        ObjectKey::new(&node_namespace(if self.is_kubelet() { self.node } else { 0 }), &name)
    }

    /// Number of watches of all earlier members.
    pub(super) fn first_watch(self) -> usize {
        let counts = [KUBELET_WATCHES, AGENT_WATCHES, AGENT_WATCHES];
        self.node * counts.iter().sum::<usize>() + counts[..self.role].iter().sum::<usize>()
    }
}

/// The namespace of a node's mounts.
pub(super) fn node_namespace(node: usize) -> String {
    namespace(node % NAMESPACES)
}

/// The number that a fill gives to one of a node's mounted objects.
pub(super) fn mount_number(node: usize, mount: usize) -> usize {
    (node / NAMESPACES + mount) % MOUNTABLE_PER_NAMESPACE * NAMESPACES + node % NAMESPACES
}

pub(super) fn mount_key(kind: ResourceKind, node: usize, mount: usize) -> ObjectKey {
    ObjectKey::new(&node_namespace(node), &format!("{}{:07}", kind.name_prefix(), mount_number(node, mount)))
}

pub(super) fn slice_key(number: usize) -> ObjectKey {
    ObjectKey::new(&namespace(0), &format!("{PREFIX}slice-{number:02}"))
}
