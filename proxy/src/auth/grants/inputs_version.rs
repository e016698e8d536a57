//! The version of the local authorizer's inputs, which a caller's grants keep from their last evaluation.

use crate::auth::chain::Chain;

/// Stands for every input that the local authorizer reads for the open watches of one user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::auth) struct InputsVersion {
    pub(in crate::auth) chain: Chain,
    pub(in crate::auth) has_pod_certificates: bool,
    pub(in crate::auth) rbac: u64,
    /// For a kubelet, the version of its node's pods.
    pub(in crate::auth) pods: Option<u64>,
}
