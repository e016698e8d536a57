//! Tells whether the evaluation of a user's open watches would have the same result as before.

use std::sync::atomic::Ordering;

use tokio::time::Instant;

use super::{LocalAuthorizer, WATCH_LIMIT, node};
use crate::auth::chain::Chain;
use crate::auth::identity::Identity;

/// Stands for every input that [`LocalAuthorizer::allows_watches`] reads for one user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::auth) struct InputsVersion {
    chain: Chain,
    has_pod_certificates: bool,
    rbac: u64,
    /// For a kubelet, the version of its node's pods.
    pods: Option<u64>,
}

impl LocalAuthorizer {
    /// `None` if one of the user's inputs is not watched, or too old for open watches. Call it before
    /// evaluating, so that a change in between shows in the next version.
    pub(in crate::auth) fn version_for(&self, user: &Identity, now: Instant) -> Option<InputsVersion> {
        let rbac = {
            let inputs = self.inputs.read();
            (inputs.is_rbac_watched(now) && inputs.rbac_age(now) < WATCH_LIMIT)
                .then(|| inputs.rbac.version())?
        };
        let pods = match node::name(user) {
            Some(node) => {
                let pods = self.pods.read();
                let is_young = pods.is_current && pods.freshness.age(now) < WATCH_LIMIT;
                Some(is_young.then(|| pods.index.version_of(node))?)
            }
            None => None,
        };
        let has_pod_certificates = self.has_pod_certificates.load(Ordering::Relaxed);
        Some(InputsVersion { chain: self.chain(), has_pod_certificates, rbac, pods })
    }
}

#[cfg(test)]
impl InputsVersion {
    pub(in crate::auth) fn of_rbac(rbac: u64) -> Self {
        let chain = Chain::configured(crate::auth::UpstreamAuthorizers::NodeRbac);
        Self { chain, has_pod_certificates: false, rbac, pods: None }
    }
}
