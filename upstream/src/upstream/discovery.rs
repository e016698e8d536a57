//! Takes the instances from the EndpointSlices of the Service `default/kubernetes`.
//!
//! A listed address becomes an instance once it responds with a certificate that weir trusts. The origin's server
//! stands in while none does.

#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use rustls_pki_types::ServerName;
use serde::Deserialize;
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;
use weir_daemon::{Lifecycle, Retried};

use super::probe::responds;
use super::{Affinity, Shared, Upstream, UpstreamOptions};
use crate::connection::Role;
use crate::error::{BoxError, ConnectError, LoadError, SendError};
use crate::instance::Instance;
use crate::resolve::{Target, servers};

const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices\
                      ?labelSelector=kubernetes.io%2Fservice-name%3Dkubernetes";
/// The name of the Service, which the apiservers of all common installers have in their certificates.
const SERVICE_NAME: &str = "kubernetes.default.svc";

/// The interval at which the slices are read.
const INTERVAL: Duration = Duration::from_secs(10);
/// The interval while no instance can be reached, since they may all have moved.
const OUTAGE_INTERVAL: Duration = Duration::from_secs(1);
/// How long one instance may take to return the slices.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// A slice with 1,000 endpoints, the most that it may have, takes about 60 KB.
const MAX_BODY_BYTES: usize = 1 << 20;
/// Further addresses are ignored.
const MAX_ADDRESSES: usize = 32;

#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Malformed(#[from] http::Error),
    #[error(transparent)]
    Send(#[from] SendError),
    #[error("no response within {READ_TIMEOUT:?}")]
    Timeout,
    #[error("weir may not list endpointslices in the namespace default")]
    Forbidden,
    #[error("the apiserver responded with {0}")]
    Status(StatusCode),
    #[error("the response is not a list of EndpointSlices")]
    Body(#[source] BoxError),
}

#[derive(Deserialize)]
struct SliceList {
    items: Vec<EndpointSlice>,
}

struct Discovery {
    /// The origin's server.
    server: Arc<Instance>,
    /// The addresses of the last successful read.
    candidates: Vec<Candidate>,
    /// Whether the last read failed. Only the first failure in a row is logged.
    is_failing: bool,
}

struct Candidate {
    address: SocketAddr,
    /// The address under each name that its certificate may have. Once one has responded, it is the only one.
    names: Vec<Arc<Instance>>,
    has_responded: bool,
}

impl Upstream {
    /// Like [`Upstream::load`], but looks for the apiservers before it returns, and follows them until
    /// shutdown. Explicit URLs take precedence.
    pub async fn load_and_discover(
        options: UpstreamOptions,
        lifecycle: &Lifecycle,
    ) -> Result<Self, LoadError> {
        let (upstream, server) = Self::load_unresolved(options, lifecycle).await?;
        let Some(server) = server else { return Ok(upstream) };
        if !server.can_be_bypassed() {
            warn!(
                "cannot discover apiservers over plain HTTP, through a proxy or below a path; using the server"
            );
            upstream.follow_addresses(server).await;
            return Ok(upstream);
        }
        let mut discovery = Discovery::new(&upstream, server);
        Box::pin(discovery.update(&upstream)).await;
        lifecycle.spawn_until_shutdown(
            "apiserver discovery",
            Box::pin(discovery.run(Arc::downgrade(&upstream.0))),
        );
        Ok(upstream)
    }

    /// Completes a TLS handshake with `address`, whose certificate must have the name
    /// `kubernetes.default.svc`.
    pub async fn connect_by_service_name(&self, address: SocketAddr) -> Result<(), ConnectError> {
        let target = self.instances().first().ok_or(ConnectError::NoInstance)?.endpoint.target.at(address);
        let target = Target { server_name: Some(service_name()), proxy: None, ..target };
        Box::pin(self.0.new_instance(target).connect(Role::Feed)).await.map(drop)
    }
}

impl Discovery {
    fn new(upstream: &Upstream, server: Target) -> Self {
        Self { server: upstream.0.new_instance(server), candidates: Vec::new(), is_failing: false }
    }

    /// Ends when the last clone of the upstream is dropped.
    async fn run(mut self, shared: Weak<Shared>) {
        let mut updated_at = Instant::now();
        loop {
            sleep(OUTAGE_INTERVAL).await;
            let Some(upstream) = shared.upgrade().map(Upstream) else { return };
            if updated_at.elapsed() >= INTERVAL || upstream.is_suspect() {
                Box::pin(self.update(&upstream)).await;
                updated_at = Instant::now();
            }
        }
    }

    /// An address that has responded stays while it is listed, so that its restart is noticed as that of any instance.
    async fn update(&mut self, upstream: &Upstream) {
        match Box::pin(self.read(upstream)).await {
            Ok(addresses) => {
                self.is_failing = false;
                Retried::Dns.succeeded("default/kubernetes");
                self.set_candidates(upstream, addresses);
            }
            // A starting apiserver forbids everything until it has loaded its RBAC rules.
            Err(ReadError::Forbidden) if upstream.is_restarting() => {}
            Err(error) => self.record_failure(&error),
        }
        let probes = join_all(self.candidates.iter_mut().map(|candidate| Box::pin(candidate.probe()))).await;
        if probes.contains(&true) {
            let usable = self.candidates.iter().filter(|candidate| candidate.has_responded);
            upstream.0.replace(usable.map(|candidate| candidate.names[0].endpoint.target.clone()).collect());
        } else if self.candidates.is_empty() || Box::pin(responds(&self.server)).await {
            upstream.0.replace(vec![self.server.endpoint.target.clone()]);
        }
    }

    /// Asks the instances, and then the server.
    async fn read(&self, upstream: &Upstream) -> Result<Vec<SocketAddr>, ReadError> {
        let instances = upstream.instances_by_preference(Affinity::default());
        for instance in instances.iter().filter(|instance| instance.name() != self.server.name()) {
            if let Ok(addresses) = Box::pin(read_addresses(instance)).await {
                return Ok(addresses);
            }
        }
        Box::pin(read_addresses(&self.server)).await
    }

    fn set_candidates(&mut self, upstream: &Upstream, addresses: Vec<SocketAddr>) {
        let mut known = std::mem::take(&mut self.candidates);
        for address in addresses {
            self.candidates.push(match known.iter().position(|candidate| candidate.address == address) {
                Some(index) => known.swap_remove(index),
                None => Candidate::new(upstream, &self.server.endpoint.target, address),
            });
        }
    }

    fn record_failure(&mut self, error: &ReadError) {
        Retried::Dns.failed("default/kubernetes", error);
        if !std::mem::replace(&mut self.is_failing, true) {
            let error = error as &dyn std::error::Error;
            warn!(error, "cannot discover apiservers; using the known ones, or the kubeconfig's server");
        }
    }
}

impl Candidate {
    /// In a pod the server is the Service's cluster IP, for which every listed address must have a certificate.
    fn new(upstream: &Upstream, server: &Target, address: SocketAddr) -> Self {
        let by_service = Target { server_name: Some(service_name()), ..server.at(address) };
        let mut targets = vec![server.at(address), by_service];
        targets.dedup();
        let names = targets.into_iter().map(|target| upstream.0.new_instance(target)).collect();
        Self { address, names, has_responded: false }
    }

    /// Whether the address responds under one of its names.
    async fn probe(&mut self) -> bool {
        for index in 0..self.names.len() {
            if Box::pin(responds(&self.names[index])).await {
                self.names = vec![self.names.swap_remove(index)];
                self.has_responded = true;
                return true;
            }
        }
        false
    }
}

fn service_name() -> ServerName<'static> {
    ServerName::try_from(SERVICE_NAME).expect("the constant is a DNS name")
}

async fn read_addresses(instance: &Arc<Instance>) -> Result<Vec<SocketAddr>, ReadError> {
    let read = async {
        let request = Request::get(SLICES).header(header::ACCEPT, "application/json").body(Bytes::new())?;
        let connection = instance.connect(Role::Feed).await?;
        let response = connection.send(request).await?;
        match response.status() {
            StatusCode::OK => {}
            StatusCode::FORBIDDEN => return Err(ReadError::Forbidden),
            status => return Err(ReadError::Status(status)),
        }
        let body = Limited::new(response.into_body(), MAX_BODY_BYTES).collect().await;
        let list = serde_json::from_slice::<SliceList>(&body.map_err(ReadError::Body)?.to_bytes());
        Ok(ready_addresses(&list.map_err(|error| ReadError::Body(error.into()))?.items))
    };
    timeout(READ_TIMEOUT, Box::pin(read)).await.map_err(|_| ReadError::Timeout)?
}

/// Sorted, and of one IP family. As for kube-proxy, only an endpoint's first address counts.
fn ready_addresses(slices: &[EndpointSlice]) -> Vec<SocketAddr> {
    let mut addresses = Vec::new();
    for slice in slices {
        let https = slice.ports.iter().flatten().find(|port| port.name.as_deref() == Some("https"));
        let Some(port) = https.and_then(|port| u16::try_from(port.port?).ok()) else { continue };
        for endpoint in slice.endpoints.iter().flatten() {
            let is_ready =
                endpoint.conditions.as_ref().and_then(|conditions| conditions.ready) != Some(false);
            let ip = endpoint.addresses.first().and_then(|address| address.parse().ok());
            addresses.extend(ip.filter(|_| is_ready).map(|ip| SocketAddr::new(ip, port)));
        }
    }
    servers(&addresses).into_iter().take(MAX_ADDRESSES).collect()
}
