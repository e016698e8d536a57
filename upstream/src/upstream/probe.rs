//! Distinguishes a hung apiserver from one that is slow to authorize. A hung process keeps its connections open, so a
//! request to it fails only after long timeouts. `/livez` is probed only while a caller waits in
//! [`Upstream::unresponsive`].

use std::{sync::Arc, time::Duration};

use http::{Request, header, uri::PathAndQuery};

use super::Upstream;
use crate::{
    connection::Role,
    credentials::TlsIdentity,
    endpoint::{Endpoint, PROBE_DELAY},
    instance::Instance,
    metrics::Purpose,
    request::RequestBody,
    transport::{self, ConnectOptions},
};

/// With one probe a second, at most five are in flight to an instance.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// By default this path bypasses the authorizers and API Priority and Fairness. An access review needs no etcd either.
const PROBE_PATH: PathAndQuery = PathAndQuery::from_static("/livez?exclude=etcd");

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
}

fn spawn_probe(instance: &Arc<Instance>) {
    let probed = Arc::clone(instance);
    let probe = async move { tokio::time::timeout(PROBE_TIMEOUT, probe(&probed.endpoint)).await };
    instance.endpoint.lifecycle.spawn_until_shutdown("upstream probe", probe);
}

/// Carries no credentials, since a 401 is a response too. The apiserver ends the connection of an anonymous request, so the
/// probe has its own.
async fn probe(endpoint: &Endpoint) -> Option<()> {
    let mut transport =
        transport::open(endpoint, ConnectOptions::pooled(TlsIdentity::Anonymous)).await.ok()?;
    let mut request = Request::new(RequestBody::default());
    request.headers_mut().insert(header::USER_AGENT, Role::Review.user_agent());
    transport.set_uri(endpoint, &PROBE_PATH, &mut request).ok()?;
    let counted = endpoint.requests.start(Purpose::Health);
    endpoint.record_response(counted.finish(transport.send(request).await).ok()?.status());
    Some(())
}
