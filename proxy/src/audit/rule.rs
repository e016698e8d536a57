//! The rules by which reads are audited, and the reads that the default audit covers.

use weir_core::GroupVersionResource;

use crate::auth::Identity;

/// kube-proxy's user with a certificate, and with kubeadm's service account.
const KUBE_PROXY_USERS: [&str; 2] = ["system:kube-proxy", "system:serviceaccount:kube-system:kube-proxy"];

/// The resources that are audited without being named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefaultAudit {
    /// None.
    Off,
    /// Secrets.
    Secrets,
    /// Secrets, and all other resources unless a kubelet or kube-proxy reads them.
    All,
}

/// The reason why a resource is audited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    Named,
    DefaultSecrets,
    DefaultOthers,
}

impl DefaultAudit {
    pub(super) fn rule(self, resource: &GroupVersionResource) -> Option<Rule> {
        let is_secrets = resource.group.is_empty() && &*resource.resource == "secrets";
        match self {
            Self::Secrets | Self::All if is_secrets => Some(Rule::DefaultSecrets),
            Self::All => Some(Rule::DefaultOthers),
            Self::Secrets | Self::Off => None,
        }
    }
}

impl Rule {
    /// Whether a user's reads get no event. The agents of the nodes send most of a cluster's reads.
    pub(crate) fn leaves_out(self, user: &Identity) -> bool {
        self == Self::DefaultOthers && (user.is_node() || KUBE_PROXY_USERS.contains(&user.username.as_str()))
    }
}
