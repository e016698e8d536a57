//! The audit policy: the reads that are audited. The authorizer learns their users, and their reasons if they are named.
//!
//! There is no policy file. weir records at one level, `Metadata`, so the file would hold only a list of
//! resources.

use std::collections::BTreeSet;

use weir_core::{GroupResource, GroupVersionResource};

use super::Identity;

/// kube-proxy's user with a certificate, and with kubeadm's service account.
const KUBE_PROXY_USERS: [&str; 2] = ["system:kube-proxy", "system:serviceaccount:kube-system:kube-proxy"];

/// The reads that are audited. By default there are none.
#[derive(Clone, Debug, Default)]
pub struct AuditPolicy {
    /// The resources of `--audit`, whose events have the reason of a review.
    pub named: NamedResources,
    /// The audit of all other resources.
    pub default: DefaultAudit,
}

/// The resources that the operator has named.
#[derive(Clone, Debug, Default)]
pub enum NamedResources {
    /// No resource.
    #[default]
    None,
    /// Only these resources.
    Only(BTreeSet<GroupResource>),
    /// All resources.
    All,
}

/// The resources that are audited without being named.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DefaultAudit {
    /// None.
    #[default]
    Off,
    /// Secrets.
    Secrets,
    /// Secrets, and all other resources unless a kubelet or kube-proxy reads them.
    All,
}

impl AuditPolicy {
    /// Whether a resource is named, so that its events need the reason of a review.
    pub(crate) fn names(&self, resource: &GroupVersionResource) -> bool {
        match &self.named {
            NamedResources::None => false,
            NamedResources::Only(names) => names.contains(&resource.group_resource()),
            NamedResources::All => true,
        }
    }

    /// Whether any resource is named.
    pub(super) fn names_any(&self) -> bool {
        !matches!(self.named, NamedResources::None)
    }

    /// Whether the reads of a resource are audited, for some users at least.
    pub(crate) fn covers(&self, resource: &GroupVersionResource) -> bool {
        self.default == DefaultAudit::All || self.covers_all_users(resource)
    }

    /// Whether a user's reads of a covered resource get no event. The agents of the nodes send most of a cluster's reads.
    pub(crate) fn leaves_out(&self, resource: &GroupVersionResource, user: &Identity) -> bool {
        let is_node_agent = user.is_node() || KUBE_PROXY_USERS.contains(&user.username.as_str());
        is_node_agent && !self.covers_all_users(resource)
    }

    fn covers_all_users(&self, resource: &GroupVersionResource) -> bool {
        let is_secrets = resource.group.is_empty() && &*resource.resource == "secrets";
        (is_secrets && self.default != DefaultAudit::Off) || self.names(resource)
    }
}
