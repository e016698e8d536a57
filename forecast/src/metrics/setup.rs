//! The ways to install weir, and the clients that each moves.
//!
//! Metrics do not name clients, so their parts of a resource's reads are inferred:
//!
//! * Kubelets are counted by their watches of RuntimeClasses. All watches of a single config map are theirs.
//! * Each node has one kube-proxy, or a network plugin that replaces it.
//! * All other clients move, except the [control plane](Interval::control_plane).

use super::counts::{Counter, Counts};
use super::interval::Interval;
use super::names::{RUNTIME_CLASSES, SLICES};

/// The API groups of well-known network plugins, whose agents the label cannot move.
const NETWORK_PLUGINS: [&str; 5] =
    [".cilium.io", ".projectcalico.org", ".antrea.io", ".ovn.org", ".kubeovn.io"];

pub(super) fn is_of_network_plugin(resource: &str) -> bool {
    NETWORK_PLUGINS.iter().any(|group| resource.ends_with(group))
}

/// A way to install weir.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Setup {
    /// As in the example `kubeadm.yaml`, with local authorization. Secrets are mirrored too.
    AllMoved,
    /// As in the example `managed.yaml`, if it cannot authorize locally, and with a forwarder for kube-proxy.
    KubeletsDirect,
    /// That example without forwarders, so that only pods with the routing label move.
    LabelOnly,
}

impl Setup {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::AllMoved => "all clients moved",
            Self::KubeletsDirect => "kubelets direct",
            Self::LabelOnly => "label only",
        }
    }

    pub(super) fn processes(self) -> f64 {
        if self == Self::AllMoved { 2.0 } else { 3.0 }
    }

    /// A node has one for kube-proxy and one for the kubelet, if they move.
    pub(super) fn forwarders_per_node(self) -> f64 {
        match self {
            Self::AllMoved => 2.0,
            Self::KubeletsDirect => 1.0,
            Self::LabelOnly => 0.0,
        }
    }

    /// The access reviews for so many authorizations.
    pub(super) fn reviews(self, authorizations: f64) -> f64 {
        if self == Self::AllMoved { 0.0 } else { authorizations }
    }

    pub(super) fn mirrors(self, resource: &str) -> bool {
        match resource {
            "" | "leases.coordination.k8s.io" => false,
            "secrets" => self == Self::AllMoved,
            _ => self != Self::LabelOnly || !is_of_network_plugin(resource),
        }
    }

    /// The share of a resource's watches or lists among `counts` that would go to weir.
    pub(super) fn moved_share(
        self,
        resource: &str,
        interval: &Interval,
        counts: &Counts,
        reads: Counter,
    ) -> f64 {
        if self == Self::AllMoved {
            return 1.0;
        }
        let of_kubelets = match resource {
            "configmaps" => return 1.0 - interval.open.share_of_watches(resource, Counter::NamedWatches),
            // Each kubelet reads each of these as often as RuntimeClasses.
            "pods"
            | "nodes"
            | "services"
            | "csidrivers.storage.k8s.io"
            | RUNTIME_CLASSES
            | "podcertificaterequests.certificates.k8s.io" => counts.get(RUNTIME_CLASSES, reads),
            _ => 0.0,
        };
        let of_kube_proxies = match (self, resource) {
            // Each has one watch of these, and may have restarted in the interval.
            (Self::LabelOnly, "services" | SLICES | "nodes" | "servicecidrs.networking.k8s.io") => {
                interval.nodes()
            }
            _ => 0.0,
        };
        1.0 - ((of_kubelets + of_kube_proxies) / counts.get(resource, reads).max(1.0)).min(1.0)
    }
}
