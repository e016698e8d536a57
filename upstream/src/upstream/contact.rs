//! Tells whether requests can be passed through, from the responses that weir has had anyway.
//!
//! Thousands of forwarders ask, so no call waits for upstream. If what weir knows is getting old, a call starts a probe whose
//! result serves later calls.

use std::sync::Arc;
use std::time::Duration;

use super::Upstream;
use super::probe::spawn_probe;
use crate::endpoint::RESPONSE_INTERVAL;
use crate::pool::front_proxy_check;

/// An instance that has responded to nothing for this long is out of reach. Any status is a response, so an overload does not
/// count.
const MAX_SILENCE: Duration = Duration::from_secs(10);

impl Upstream {
    /// Whether any instance has responded to anything in the last 10 s.
    pub fn is_in_contact(&self) -> bool {
        let instances = self.instances();
        if !instances.iter().any(|instance| instance.endpoint.has_responded_within(RESPONSE_INTERVAL)) {
            instances.iter().filter(|instance| instance.endpoint.start_probe()).for_each(spawn_probe);
        }
        instances.iter().any(|instance| instance.endpoint.has_responded_within(MAX_SILENCE))
    }

    /// Whether every instance that responds has last rejected the front-proxy certificate. Calls keep that verdict current,
    /// since no request with a client certificate does once the kubelets have left.
    pub fn rejects_front_proxy(&self) -> bool {
        let instances = self.instances();
        let responding: Vec<_> =
            instances.iter().filter(|instance| instance.endpoint.has_responded_within(MAX_SILENCE)).collect();
        if !self.is_front_proxy() || responding.is_empty() {
            return false;
        }
        for instance in responding.iter().filter(|instance| instance.endpoint.start_front_proxy_renewal()) {
            let endpoint = Arc::clone(&instance.endpoint);
            let renewal = async move { front_proxy_check::renew_verdict(&endpoint).await };
            self.lifecycle().spawn_until_shutdown("front-proxy check", Box::pin(renewal));
        }
        responding.iter().all(|instance| instance.endpoint.rejects_front_proxy())
    }
}
