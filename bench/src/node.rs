//! The requests of the programs on a node, as those of Kubernetes 1.37 send them. `weir bench fleet` runs all of them, and
//! the long job `whole-fleet` compares it with hollow nodes. `weir bench kubelets` runs the kubelet's informers, and sends the
//! same patches on a schedule.
//!
//! It differs where a real request would harm a cluster, or need a right that cannot be limited to the fleet's objects:
//!
//! * Services and slices are watched without selectors. The real selectors exclude the fleet's inert objects.
//! * A kubelet never creates its Node, and its events go to one of the generator's namespaces.
//! * Writes are merge patches in JSON ([`Patch`](super::writer::Patch)).

mod client;
mod informers;
mod kubelet;

pub(crate) use self::client::NodeClient;
pub(crate) use self::informers::{AgentInformers, KubeletInformers, mounted_object};
pub(crate) use self::kubelet::{Kubelet, Mount, Pod};
