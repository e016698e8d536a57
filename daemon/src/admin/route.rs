//! The documents that a process adds to its admin server, and the rule for who may read them.

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use http::{HeaderMap, header, uri::Authority};
use tokio::sync::Semaphore;

use crate::listener::is_loopback;

/// Further checks wait. They share no limit with the pages, so that a slow DNS server delays no scrape.
const MAX_SIBLING_CHECKS: usize = 4;

/// A read-only document on the admin server.
#[derive(Clone)]
pub struct AdminRoute {
    pub(super) path: &'static str,
    pub(super) content_type: &'static str,
    pub(super) render: Arc<dyn Fn() -> String + Send + Sync>,
    audience: Audience,
}

/// The peers that may read a document.
#[derive(Clone)]
enum Audience {
    Everybody,
    Loopback,
    LoopbackAndSiblings { is_sibling: Arc<dyn Fn(IpAddr) -> bool + Send + Sync>, threads: Arc<Semaphore> },
}

impl AdminRoute {
    /// Serves the output of `render` at `path` to every peer. `render` runs on a blocking thread.
    pub fn new(
        path: &'static str,
        content_type: &'static str,
        render: impl Fn() -> String + Send + Sync + 'static,
    ) -> Self {
        Self { path, content_type, render: Arc::new(render), audience: Audience::Everybody }
    }

    /// Responds with 403 unless both the peer's address and the `Host` header are loopback.
    #[must_use]
    pub fn loopback_only(self) -> Self {
        Self { audience: Audience::Loopback, ..self }
    }

    /// Like [`Self::loopback_only`], but a loopback peer may also have a pod's name as its `Host`, and another peer is
    /// served if `is_sibling` accepts its address. `is_sibling` runs on a blocking thread.
    #[must_use]
    pub fn loopback_and_siblings_only(
        self,
        is_sibling: impl Fn(IpAddr) -> bool + Send + Sync + 'static,
    ) -> Self {
        let threads = Arc::new(Semaphore::new(MAX_SIBLING_CHECKS));
        Self { audience: Audience::LoopbackAndSiblings { is_sibling: Arc::new(is_sibling), threads }, ..self }
    }

    /// Whether a request may read the document.
    pub(super) async fn admits(&self, peer: SocketAddr, headers: &HeaderMap) -> bool {
        match &self.audience {
            Audience::Everybody => true,
            Audience::Loopback => is_loopback(peer) && host(headers).as_ref().is_some_and(is_loopback_host),
            Audience::LoopbackAndSiblings { .. } if is_loopback(peer) => {
                host(headers).is_some_and(|host| is_loopback_host(&host) || is_pod_name(&host))
            }
            Audience::LoopbackAndSiblings { is_sibling, threads } => {
                let is_sibling = Arc::clone(is_sibling);
                let permit = Arc::clone(threads).acquire_owned().await;
                // The permit goes with the work, which continues if the connection is closed.
                let work = move || {
                    let _permit = permit;
                    is_sibling(peer.ip().to_canonical())
                };
                tokio::task::spawn_blocking(work).await.unwrap_or(false)
            }
        }
    }
}

impl fmt::Debug for AdminRoute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.path)
    }
}

fn host(headers: &HeaderMap) -> Option<Authority> {
    let mut hosts = headers.get_all(header::HOST).iter();
    let (Some(host), None) = (hosts.next(), hosts.next()) else { return None };
    Authority::try_from(host.as_bytes()).ok()
}

/// A web site that points its own name at 127.0.0.1 reaches this port from the operator's browser, which is a
/// loopback peer. Only the `Host` header gives it away.
fn is_loopback_host(host: &Authority) -> bool {
    let name = host.host();
    let address = name.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>();
    name.eq_ignore_ascii_case("localhost") || address.is_ok_and(|ip| ip.to_canonical().is_loopback())
}

/// `weir doctor` names the pod to which it forwards a port. A web site's name has a dot, and a browser adds the port.
fn is_pod_name(host: &Authority) -> bool {
    !host.as_str().contains(['.', ':'])
}
