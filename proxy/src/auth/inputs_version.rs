//! The version of the local authorizer's inputs, which a caller's grants keep from their last evaluation.

use super::chain::Chain;

/// Stands for every input that the local authorizer reads for the open watches of one user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct InputsVersion {
    pub(super) chain: Chain,
    pub(super) has_pod_certificates: bool,
    pub(super) rbac: u64,
    /// For a kubelet, the version of its node's pods.
    pub(super) pods: Option<u64>,
}
