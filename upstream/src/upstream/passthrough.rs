//! Tells whether the requests of a kind of client can be passed through, from what happens to such requests.
//!
//! Thousands of forwarders ask, so no call waits for upstream. If no such request has had a response lately, a call starts a
//! probe whose result serves later calls. A failed request only starts probes too, so that one client cannot fail the check.

use std::sync::Arc;

use super::Upstream;
use super::probe::{spawn_front_proxy_probe, spawn_probe};
use crate::health::{ClientKind, LOST_AFTER, Passthrough, Snapshot};
use crate::instance::Instance;

/// The reason why requests cannot be passed through.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PassthroughError {
    /// weir is cut off, or all apiservers are down.
    #[error("no apiserver responds to weir")]
    Silent,
    /// An apiserver responds on open connections, but those do not carry the requests.
    #[error("weir gets no connection to an apiserver for the requests of these clients")]
    NoConnection,
    /// Every apiserver that weir reaches has last rejected the certificate.
    #[error("the apiserver rejects weir's front-proxy certificate")]
    FrontProxyRejected,
}

impl Upstream {
    /// Fails once the requests of `kind` have reached no apiserver for 10 s, or are rejected for weir's certificate. Needs
    /// [`Self::follow_readiness`].
    pub fn check_passthrough(&self, kind: ClientKind) -> Result<(), PassthroughError> {
        // A weir that is no front proxy ignores client certificates.
        let kind = if self.is_front_proxy() { kind } else { ClientKind::Tokens };
        self.probe_unless_confirmed(kind);
        if self.silent_for() >= LOST_AFTER {
            return Err(PassthroughError::Silent);
        }
        let mut reached: Vec<Snapshot> = self.instances().iter().map(|instance| instance.health()).collect();
        reached.retain(|health| health.passthrough(kind) != Passthrough::Lost);
        if reached.is_empty() {
            return Err(PassthroughError::NoConnection);
        }
        // An instance that is down has an old verdict.
        reached.retain(|health| health.has_responded_within(LOST_AFTER));
        let is_rejected = !reached.is_empty() && reached.iter().all(|health| health.rejects_front_proxy);
        if kind == ClientKind::Certificates && is_rejected {
            return Err(PassthroughError::FrontProxyRejected);
        }
        Ok(())
    }

    /// Probes a failing instance until it responds. Otherwise the next check, which may be far off, would fail for an old fault.
    pub(super) fn probe_if_failing(&self) {
        for kind in [ClientKind::Tokens, ClientKind::Certificates] {
            let is_failing = |instance: &Arc<Instance>| {
                matches!(instance.health().passthrough(kind), Passthrough::Failing | Passthrough::Lost)
            };
            if self.instances().iter().any(is_failing) {
                self.probe_unless_confirmed(kind);
            }
        }
    }

    fn probe_unless_confirmed(&self, kind: ClientKind) {
        let instances = self.instances();
        if instances.iter().any(|instance| instance.health().passthrough(kind) == Passthrough::Works) {
            return;
        }
        let is_due = |instance: &&Arc<Instance>| instance.endpoint.start_probe(Some(kind));
        instances.iter().filter(is_due).for_each(match kind {
            ClientKind::Tokens => spawn_probe,
            ClientKind::Certificates => spawn_front_proxy_probe,
        });
    }
}
