//! Finds out whether an apiserver is reachable. Any response of its own counts, whatever its health checks say. A hung
//! process keeps its connections open, so other requests to it fail only after long timeouts.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use http::{Request, header, uri::PathAndQuery};

use super::Upstream;
use crate::{
    connection::Role,
    credentials::TlsIdentity,
    endpoint::{Endpoint, PROBE_DELAY},
    gateway::is_from_apiserver,
    instance::Instance,
    metrics::Purpose,
    request::RequestBody,
    transport::{self, ConnectOptions},
};

/// With one probe a second, at most five are in flight to an instance.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// By default this path bypasses the authorizers and API Priority and Fairness. The check of an etcd that is down takes
/// seconds.
const PROBE_PATH: PathAndQuery = PathAndQuery::from_static("/livez?exclude=etcd&exclude=etcd-override-0");

impl Upstream {
    /// Resolves when no instance responds to anything, and stays pending while one does. It is meant to race a request:
    /// against a hung upstream it takes 1.5 s, or 0.5 s if the silence is known already.
    pub async fn unresponsive(&self) {
        loop {
            tokio::time::sleep(PROBE_DELAY).await;
            let instances = self.instances();
            instances.iter().filter(|instance| instance.endpoint.start_probe()).for_each(spawn_probe);
            if instances.iter().all(|instance| instance.endpoint.is_silent()) {
                return;
            }
        }
    }

    /// Waits for `delay`, and further until each instance has responded to something or counts as down.
    /// Returns whether any has responded. Requests that follow therefore avoid an instance that hangs.
    pub async fn responds_after(&self, delay: Duration) -> bool {
        let started = tokio::time::Instant::now();
        let has_responded = |instance: &Arc<Instance>| instance.endpoint.last_response() >= Some(started);
        loop {
            tokio::time::sleep(PROBE_DELAY).await;
            let instances = self.instances();
            instances.iter().filter(|instance| instance.endpoint.start_probe()).for_each(spawn_probe);
            let is_known = instances.iter().all(|instance| instance.is_suspect() || has_responded(instance));
            if is_known && started.elapsed() >= delay {
                return !self.is_suspect();
            }
        }
    }

    /// Probes all instances, and returns whether any responds. The caller sets the timeout.
    pub async fn is_reachable(&self) -> bool {
        let instances = self.instances();
        let probes = FuturesUnordered::new();
        for instance in instances.iter() {
            probes.push(probe(&instance.endpoint, Role::Proof));
        }
        probes.any(|response| std::future::ready(response.is_some())).await
    }

    /// When any instance last responded to a request.
    pub fn last_response(&self) -> Option<tokio::time::Instant> {
        self.instances().iter().filter_map(|instance| instance.endpoint.last_response()).max()
    }
}

/// Whether an apiserver responds at the instance in time.
pub(super) async fn responds(instance: &Instance) -> bool {
    matches!(tokio::time::timeout(PROBE_TIMEOUT, probe(&instance.endpoint, Role::Feed)).await, Ok(Some(())))
}

pub(super) fn spawn_probe(instance: &Arc<Instance>) {
    let probed = Arc::clone(instance);
    let probe =
        async move { tokio::time::timeout(PROBE_TIMEOUT, probe(&probed.endpoint, Role::Review)).await };
    instance.endpoint.lifecycle.spawn_until_shutdown("upstream probe", probe);
}

/// Carries no credentials, since a 401 is a response too. The apiserver ends the connection of an anonymous request, so the
/// probe has its own.
async fn probe(endpoint: &Endpoint, role: Role) -> Option<()> {
    let mut transport =
        transport::open(endpoint, ConnectOptions::pooled(TlsIdentity::Anonymous)).await.ok()?;
    let mut request = Request::new(RequestBody::default());
    request.headers_mut().insert(header::USER_AGENT, role.user_agent());
    transport.set_uri(endpoint, &PROBE_PATH, &mut request).ok()?;
    let counted = endpoint.requests.start(Purpose::Health);
    let response = counted.finish(transport.send(request).await).ok()?;
    endpoint.record_response(&response);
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
            assert_eq!(upstream.is_reachable().await, is_apiserver, "{status}");
        }
    }
}
