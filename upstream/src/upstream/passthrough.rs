//! Tells whether the requests of a kind of client can be passed through, from what happens to such requests.
//!
//! Thousands of forwarders ask, so no call waits for upstream. If no such request has had a response lately, a call starts a
//! probe whose result serves later calls. A failed request only starts probes too, so that one client cannot fail the check.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::Upstream;
use super::probe::{spawn_front_proxy_probe, spawn_probe};
use crate::endpoint::ClientKind;
use crate::instance::Instance;

/// An instance that has responded to nothing for this long is out of reach. Any status is a response, so an overload does not
/// count.
const MAX_SILENCE: Duration = Duration::from_secs(10);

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
        if self.silent_for() >= MAX_SILENCE {
            return Err(PassthroughError::Silent);
        }
        let instances = self.instances();
        let endpoints = instances.iter().map(|instance| &instance.endpoint);
        let mut reached: Vec<_> =
            endpoints.filter(|endpoint| !endpoint.reachability(kind).is_lost(Instant::now())).collect();
        if reached.is_empty() {
            return Err(PassthroughError::NoConnection);
        }
        // An instance that is down has an old verdict.
        reached.retain(|endpoint| endpoint.has_responded_within(MAX_SILENCE));
        let is_rejected =
            !reached.is_empty() && reached.iter().all(|endpoint| endpoint.rejects_front_proxy());
        if kind == ClientKind::Certificates && is_rejected {
            return Err(PassthroughError::FrontProxyRejected);
        }
        Ok(())
    }

    /// Probes a failing instance until it responds. Otherwise the next check, which may be far off, would fail for an old fault.
    pub(super) fn probe_if_failing(&self) {
        for kind in [ClientKind::Tokens, ClientKind::Certificates] {
            if self.instances().iter().any(|instance| instance.endpoint.reachability(kind).is_failing()) {
                self.probe_unless_confirmed(kind);
            }
        }
    }

    fn probe_unless_confirmed(&self, kind: ClientKind) {
        let now = Instant::now();
        let instances = self.instances();
        if instances.iter().any(|instance| instance.endpoint.reachability(kind).is_confirmed(now)) {
            return;
        }
        let is_due = |instance: &&Arc<Instance>| instance.endpoint.reachability(kind).start_probe(now);
        instances.iter().filter(is_due).for_each(match kind {
            ClientKind::Tokens => spawn_probe,
            ClientKind::Certificates => spawn_front_proxy_probe,
        });
    }
}
