//! Answers "does the apiserver respond?" for the whole process. Any response of its own counts, whatever its health checks say.
//! A hung process keeps its connections open, so other requests to it fail only after long timeouts.
//!
//! Each instance's [health](crate::health) has the answer, and probes of `/livez` keep it current. The monitor of
//! `/readyz` starts those probes when no instance has responded for `QUIET_TIME`. A caller that cannot wait so long starts
//! them earlier. All share the probes, and differ only in the silence that they accept:
//!
//! | Caller | Asks | Gives up after |
//! |---|---|---|
//! | a review with a decision to fall back on | [`Upstream::unresponsive`] | 1.5 s |
//! | a mirror without a working watch | [`Upstream::responds`] | 2 s |
//! | a read that waits for a reload | [`Upstream::is_suspect`] | 5 to 6 s |
//! | a forwarder's check | [`Upstream::silent_for`] | 10 s |
//! | `/readyz?serving` | [`Upstream::silent_for`] | 20 s |

use std::{sync::Arc, time::Duration};

use http::{Request, header, uri::PathAndQuery};
use tokio::time::{Instant, timeout};

use super::Upstream;
use crate::{
    connection::Role,
    credentials::TlsIdentity,
    endpoint::Endpoint,
    error::ConnectError,
    gateway::is_from_apiserver,
    health::{ClientKind, Event, PROBE_DELAY, PROBE_INTERVAL, State},
    instance::Instance,
    metrics::Purpose,
    pool::front_proxy_check,
    request::RequestBody,
    transport::{self, ConnectOptions},
};

/// With one probe a second, at most five are in flight to an instance. It also suffices for `/readyz`, each of whose two
/// checks of an etcd that is down takes 2 s.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// A little longer than the time between two responses to `/readyz`, so that a healthy apiserver is not probed.
const QUIET_TIME: Duration = Duration::from_secs(4);

/// By default this path bypasses the authorizers and API Priority and Fairness. The check of an etcd that is down takes
/// seconds.
const PROBE_PATH: PathAndQuery = PathAndQuery::from_static("/livez?exclude=etcd&exclude=etcd-override-0");

impl Upstream {
    /// Resolves when no instance responds to anything, and stays pending while one does. It is meant to race a request:
    /// against a hung upstream it takes 1.5 s, or 0.5 s if the silence is known already.
    pub async fn unresponsive(&self) {
        loop {
            tokio::time::sleep(PROBE_DELAY).await;
            self.probe_all();
            if self.instances().iter().all(|instance| instance.health().state.is_silent()) {
                return;
            }
        }
    }

    /// Waits for `delay`, and further until each instance has responded to something or counts as down.
    /// Returns whether any has responded. Requests that follow therefore avoid an instance that hangs.
    pub async fn responds_after(&self, delay: Duration) -> bool {
        let started = Instant::now();
        let has_responded = |instance: &Arc<Instance>| instance.health().last_response >= Some(started);
        loop {
            tokio::time::sleep(PROBE_DELAY).await;
            self.probe_all();
            let is_known =
                self.instances().iter().all(|instance| instance.is_suspect() || has_responded(instance));
            if is_known && started.elapsed() >= delay {
                return !self.is_suspect();
            }
        }
    }

    /// Whether an apiserver responds and is past its start; `None` until a probe has shown that. It does not wait, and is meant
    /// to be called several times a second.
    pub fn responds(&self) -> Option<bool> {
        self.probe_unless_responded_within(PROBE_INTERVAL);
        // An instance that restarts without responding may only be ignoring weir's credentials.
        let is_starting = |instance: &Arc<Instance>| instance.health().state == State::Starting;
        if self.is_suspect() || (self.is_restarting() && self.instances().iter().any(is_starting)) {
            return Some(false);
        }
        self.has_responded_within(2 * PROBE_INTERVAL).then_some(true)
    }

    /// The time since any instance has last responded, if all are silent, and otherwise zero. Needs
    /// [`Self::follow_readiness`].
    pub fn silent_for(&self) -> Duration {
        let silent_for = |instance: &Arc<Instance>| match instance.health().state {
            State::Silent { since } => since.elapsed(),
            State::Up | State::Starting | State::Unreachable => Duration::ZERO,
        };
        self.instances().iter().map(silent_for).min().unwrap_or_default()
    }

    /// Whether any of the instances has ever responded.
    pub fn has_responded(&self) -> bool {
        self.has_responded_within(Duration::MAX)
    }

    pub(super) fn probe_if_quiet(&self) {
        self.probe_unless_responded_within(QUIET_TIME);
    }

    fn probe_unless_responded_within(&self, period: Duration) {
        if !self.has_responded_within(period) {
            self.probe_all();
        }
    }

    /// Probes the instances for which a probe is due.
    fn probe_all(&self) {
        self.instances().iter().filter(|instance| instance.endpoint.start_probe(None)).for_each(spawn_probe);
    }

    fn has_responded_within(&self, period: Duration) -> bool {
        self.instances().iter().any(|instance| instance.health().has_responded_within(period))
    }
}

/// Whether an apiserver responds at the instance in time.
pub(super) async fn responds(instance: &Instance) -> bool {
    probe(&instance.endpoint, ClientKind::Tokens, Role::Feed).await
}

pub(super) fn spawn_probe(instance: &Arc<Instance>) {
    let endpoint = Arc::clone(&instance.endpoint);
    let probe = async move { probe(&endpoint, ClientKind::Tokens, Role::Review).await };
    instance.endpoint.lifecycle.spawn_until_shutdown("upstream probe", probe);
}

/// Renews the verdict on the front-proxy certificate. An overload can keep the review for that from getting a response, and then
/// `/livez` shows whether the connection works.
pub(super) fn spawn_front_proxy_probe(instance: &Arc<Instance>) {
    let endpoint = Arc::clone(&instance.endpoint);
    let probe = async move {
        let renewed = front_proxy_check::renew_verdict(&endpoint).await;
        if matches!(renewed, Err(ConnectError::Timeout { .. })) && endpoint.health().dial_failures.is_none() {
            probe(&endpoint, ClientKind::Certificates, Role::Review).await;
        }
    };
    instance.endpoint.lifecycle.spawn_until_shutdown("front-proxy probe", Box::pin(probe));
}

/// Whether an apiserver responds in time on a new connection, of the sort that carries the requests of `kind`.
async fn probe(endpoint: &Endpoint, kind: ClientKind, role: Role) -> bool {
    let has_responded = timeout(PROBE_TIMEOUT, ask_livez(endpoint, kind, role)).await == Ok(Some(()));
    if has_responded {
        endpoint.record(Event::Reached(kind));
    }
    has_responded
}

/// Carries no token, since a 401 is a response too. The apiserver ends the connection of an anonymous request, so the probe has
/// its own.
async fn ask_livez(endpoint: &Endpoint, kind: ClientKind, role: Role) -> Option<()> {
    let mut request = Request::new(RequestBody::default());
    request.headers_mut().insert(header::USER_AGENT, role.user_agent());
    let identity = match kind {
        ClientKind::Tokens => TlsIdentity::Anonymous,
        ClientKind::Certificates => {
            front_proxy_check::set_random_user(endpoint, request.headers_mut())?;
            TlsIdentity::FrontProxy
        }
    };
    let mut transport = transport::open(endpoint, ConnectOptions::pooled(identity)).await.ok()?;
    transport.set_uri(endpoint, &PROBE_PATH, &mut request).ok()?;
    let counted = endpoint.requests.start(Purpose::Health);
    let response = counted.finish(transport.send(request).await).ok()?;
    endpoint.record_response(None, &response);
    is_from_apiserver(&response).then_some(())
}

#[cfg(test)]
mod tests {
    use weir_daemon::Lifecycle;

    use crate::testing::{ServerProtocol, TestServer, anonymous_upstream, text};

    #[tokio::test]
    async fn any_response_of_an_apiserver_counts_and_no_error_of_a_load_balancer() {
        let lifecycle = Lifecycle::new();
        for (status, is_apiserver) in
            [(401_u16, true), (500, true), (503, true), (504, true), (502, false), (503, false)]
        {
            let respond = move |_| async move {
                let response = http::Response::builder()
                    .status(status)
                    .header(if is_apiserver { "audit-id" } else { "via" }, "1");
                Ok(response.body(text("").into_body()).unwrap())
            };
            let server = TestServer::start(&lifecycle, ServerProtocol::Plain, respond).await;
            let upstream = anonymous_upstream(&lifecycle, vec![server.url()]).await;
            assert_eq!(super::responds(&upstream.instances()[0]).await, is_apiserver, "{status}");
        }
    }
}
