//! The part of the Node authorizer that covers a kubelet's informers. All its other reads are reviewed.

use crate::auth::attributes::Attributes;
use crate::auth::identity::Identity;

/// The Node authorizer's result for a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NodeAccess<'a> {
    Allowed,
    /// Allowed if a pod on this node refers to the config map.
    IfReferencedOn(&'a str),
    NoOpinion,
}

/// The name of a kubelet's node.
pub(super) fn name(user: &Identity) -> Option<&str> {
    user.username.strip_prefix("system:node:").filter(|node| !node.is_empty() && user.is_node())
}

pub(super) fn access<'a>(user: &'a Identity, read: &Attributes) -> NodeAccess<'a> {
    let Some(node) = name(user) else { return NodeAccess::NoOpinion };
    match (&*read.group, &*read.resource) {
        ("", "services") | ("storage.k8s.io", "csidrivers") | ("node.k8s.io", "runtimeclasses") => {
            NodeAccess::Allowed
        }
        ("", "nodes") if *read.name == *node => NodeAccess::Allowed,
        ("", "pods") if *read.selected_node == *node => NodeAccess::Allowed,
        ("", "configmaps") if !read.namespace.is_empty() && !read.name.is_empty() => {
            NodeAccess::IfReferencedOn(node)
        }
        _ => NodeAccess::NoOpinion,
    }
}
