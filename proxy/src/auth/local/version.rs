//! Tells whether the evaluation of a user's open watches would have the same result as before.

use std::sync::atomic::Ordering;

use tokio::time::Instant;

use super::{LocalAuthorizer, WATCH_LIMIT, node};
use crate::auth::grants::inputs_version::InputsVersion;
use crate::auth::identity::Identity;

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
