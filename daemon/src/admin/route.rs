//! The documents that a process adds to its admin server, and the rule for who may read them.

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use http::{HeaderMap, header, uri::Authority};

use crate::listener::is_loopback;

/// A read-only document on the admin server.
#[derive(Clone)]
pub struct AdminRoute {
    pub(super) path: &'static str,
    pub(super) content_type: &'static str,
    pub(super) render: Arc<dyn Fn() -> String + Send + Sync>,
    is_loopback_only: bool,
}

impl AdminRoute {
    /// Serves the output of `render` at `path` to every peer. `render` runs on a blocking thread.
    pub fn new(
        path: &'static str,
        content_type: &'static str,
        render: impl Fn() -> String + Send + Sync + 'static,
    ) -> Self {
        Self { path, content_type, render: Arc::new(render), is_loopback_only: false }
    }

    /// Responds with 403 unless both the peer's address and the `Host` header are loopback.
    #[must_use]
    pub fn loopback_only(self) -> Self {
        Self { is_loopback_only: true, ..self }
    }

    /// Whether a request may read the document.
    pub(super) fn admits(&self, peer: SocketAddr, headers: &HeaderMap) -> bool {
        !self.is_loopback_only || (is_loopback(peer) && has_loopback_host(headers))
    }
}

impl fmt::Debug for AdminRoute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.path)
    }
}

/// A web site that points its own name at 127.0.0.1 reaches this port from the operator's browser, which is a
/// loopback peer. Only the `Host` header gives it away.
fn has_loopback_host(headers: &HeaderMap) -> bool {
    let mut hosts = headers.get_all(header::HOST).iter();
    let (Some(host), None) = (hosts.next(), hosts.next()) else { return false };
    let Ok(authority) = Authority::try_from(host.as_bytes()) else { return false };
    let name = authority.host();
    let address = name.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>();
    name.eq_ignore_ascii_case("localhost") || address.is_ok_and(|ip| ip.to_canonical().is_loopback())
}
