//! The part of the Node authorizer that covers a kubelet's informers and pods. All its other reads are reviewed.

use crate::auth::identity::Identity;
use crate::auth::local::pods::Related;
use crate::auth::review::attributes::Attributes;

/// The Node authorizer's result for a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NodeAccess {
    Allowed,
    /// Allowed if the object is a pod on the node, or one of them refers to it.
    IfRelated(Related),
    /// Allowed if upstream serves PodCertificateRequests, since one feature gate enables both them and the rule.
    IfPodCertificates,
    NoOpinion,
}

/// The name of a kubelet's node.
pub(super) fn name(user: &Identity) -> Option<&str> {
    user.username.strip_prefix("system:node:").filter(|node| !node.is_empty() && user.is_node())
}

/// The access of the kubelet of `node`.
pub(super) fn access(node: &str, read: &Attributes) -> NodeAccess {
    let is_named = !read.namespace().is_empty() && !read.name().is_empty();
    let selects_node = read.selected_node() == node;
    match (read.group(), read.resource()) {
        ("", "services") | ("storage.k8s.io", "csidrivers") | ("node.k8s.io", "runtimeclasses") => {
            NodeAccess::Allowed
        }
        ("", "nodes") if read.name() == node => NodeAccess::Allowed,
        ("", "pods") | ("resource.k8s.io", "resourceslices") if selects_node => NodeAccess::Allowed,
        ("certificates.k8s.io", "podcertificaterequests") if selects_node => NodeAccess::IfPodCertificates,
        ("", "pods") if is_named => NodeAccess::IfRelated(Related::Pod),
        ("", "configmaps") if is_named => NodeAccess::IfRelated(Related::ConfigMap),
        ("", "secrets") if is_named => NodeAccess::IfRelated(Related::Secret),
        _ => NodeAccess::NoOpinion,
    }
}
