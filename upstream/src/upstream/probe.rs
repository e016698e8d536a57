//! Tells an apiserver that hangs from one that is only slow to authorize. A hung process keeps its connections open, so a
//! request to it fails only after long timeouts. An instance is silent once it has responded to nothing, not even to a probe
//! of `/livez`, for a second. Probes are sent only while a caller waits in [`Upstream::unresponsive`].

use std::{sync::Arc, time::Duration};

use http::{Request, header, uri::PathAndQuery};
use tokio::time::Instant;

use crate::connection::Role;
use crate::credentials::Identity;
use crate::forward::RequestBody;
use crate::instance::Instance;
use crate::pool::SHARED;
use crate::transport::{self, Purpose};
use crate::upstream::Upstream;

/// A caller waits this long before the first probe, and an instance that has responded within this time is not probed.
const PROBE_AFTER: Duration = Duration::from_millis(500);

/// The time between two probes of an instance, and from the first one until the instance counts as silent.
const PROBE_PERIOD: Duration = Duration::from_secs(1);

/// With one probe a second, at most five are in flight to an instance.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// A probe without a response says nothing about the instance after this time.
const PROBE_EXPIRY: Duration = Duration::from_secs(10);

/// By default this path bypasses the authorizers and API Priority and Fairness. An access review needs no etcd either.
const PROBE_PATH: PathAndQuery = PathAndQuery::from_static("/livez?exclude=etcd");

/// The responses and probes of one instance.
#[derive(Debug, Default)]
pub(crate) struct Responsiveness {
    last_response: Option<Instant>,
    /// The probes since the last response.
    probes: Option<Probes>,
}

#[derive(Clone, Copy, Debug)]
struct Probes {
    first: Instant,
    last: Instant,
}

// === impl Responsiveness ===

impl Responsiveness {
    pub(crate) fn note_response(&mut self, now: Instant) {
        *self = Self { last_response: Some(now), probes: None };
    }

    /// Returns whether a probe is due, and if so counts it as sent.
    pub(crate) fn start_probe(&mut self, now: Instant) -> bool {
        let probes = self.unexpired_probes(now);
        let has_responded = self.last_response.is_some_and(|at| now - at < PROBE_AFTER);
        if has_responded || probes.is_some_and(|probes| now - probes.last < PROBE_PERIOD) {
            return false;
        }
        self.probes = Some(Probes { first: probes.map_or(now, |probes| probes.first), last: now });
        true
    }

    pub(crate) fn is_silent(&self, now: Instant) -> bool {
        self.unexpired_probes(now).is_some_and(|probes| now - probes.first >= PROBE_PERIOD)
    }

    fn unexpired_probes(&self, now: Instant) -> Option<Probes> {
        self.probes.filter(|probes| now - probes.last < PROBE_EXPIRY)
    }
}

// === impl Upstream ===

impl Upstream {
    /// Resolves when no instance responds to anything, and stays pending while one does. It is meant to race a request:
    /// against a hung upstream it takes 1.5 s, or 0.5 s if the silence is known already.
    pub async fn unresponsive(&self) {
        loop {
            tokio::time::sleep(PROBE_AFTER).await;
            let instances = self.instances();
            instances.iter().filter(|instance| instance.start_probe()).for_each(spawn_probe);
            if instances.iter().all(|instance| instance.is_silent()) {
                return;
            }
        }
    }
}

fn spawn_probe(instance: &Arc<Instance>) {
    let probed = Arc::clone(instance);
    instance.lifecycle.spawn("upstream probe", async move {
        let bounded = tokio::time::timeout(PROBE_TIMEOUT, probe(&probed));
        let _ = probed.lifecycle.token().run_until_cancelled(bounded).await;
    });
}

/// Carries no credentials, since a 401 is a response too. The apiserver ends the connection of an anonymous request, so the
/// probe has its own.
async fn probe(instance: &Instance) -> Option<()> {
    let purpose = Purpose { identity: Identity::Bare, windows: SHARED, pings: transport::Pings::DEFAULT };
    let mut wire = transport::open(instance, purpose).await.ok()?;
    let mut request = Request::new(RequestBody::default());
    request.headers_mut().insert(header::USER_AGENT, Role::Review.user_agent());
    wire.address(instance, &PROBE_PATH, &mut request).ok()?;
    instance.note_response(wire.send(request).await.ok()?.status());
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_instance_is_silent_from_a_second_after_its_probe_until_any_response() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut state = Responsiveness::default();
        state.note_response(at(0));
        assert!(!state.start_probe(at(499)), "it has just responded");
        assert!(!state.is_silent(at(5_000)), "an idle instance is not silent");
        assert!(state.start_probe(at(5_000)));
        assert!(!state.start_probe(at(5_999)) && !state.is_silent(at(5_999)));
        assert!(state.start_probe(at(6_000)) && state.is_silent(at(6_000)));
        state.note_response(at(6_100));
        assert!(!state.is_silent(at(6_100)));
    }

    #[test]
    fn an_old_probe_says_nothing_about_the_present() {
        let start = Instant::now();
        let mut state = Responsiveness::default();
        assert!(state.start_probe(start));
        let later = start + PROBE_EXPIRY;
        assert!(!state.is_silent(later));
        assert!(state.start_probe(later) && !state.is_silent(later));
    }
}
