//! Answers the health check of the forwarders, `deploy/chart/files/haproxy.cfg`.
//!
//! The check asks for a path of the apiserver, so that it also works before a weir that passes it through. That costs the
//! apiserver a TLS handshake for each check, since it closes the connection of an anonymous request. So weir answers from
//! what it knows of upstream. The check is no client's request, and is neither counted nor logged.
//!
//! | state | `Weir-Forwarder-Clients: tokens` | `certificates` | no such header |
//! |---|---|---|---|
//! | no apiserver responds | 503 | 503 | 503 |
//! | requests with tokens get no connection | 503 | 200 | 200 |
//! | requests with certificates get no connection | 200 | 503 | 503 |
//! | the front-proxy certificate is rejected | 200 | 502 | 503 |
//!
//! After a 503, a forwarder stays unless the apiserver answers the node itself; after a 502 it leaves. The forwarders that send
//! no header take both for a failure, and nothing updates their configuration on a kubelet's node.

use std::sync::Arc;

use http::header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use http::request::Parts;
use http::{HeaderValue, Method, Response};
use weir_core::Status;
use weir_daemon::clients::PresentedChain;
use weir_upstream::{ClientKind, PassthroughError, Upstream};

use crate::response::body::ProxyBody;
use crate::response::status;

const TARGET: &str = "/livez?exclude=etcd";
/// Names the credentials of the forwarder's clients.
const CLIENTS: &str = "weir-forwarder-clients";

/// The response to a forwarder's check. `None` for any other request.
pub(super) fn respond(parts: &Parts, upstream: &Upstream) -> Option<Response<ProxyBody>> {
    if !is_check(parts) {
        return None;
    }
    if let Some(failure) = failure(parts, upstream) {
        return Some(status::error_response(parts, &failure));
    }
    let mut response = Response::new(ProxyBody::full("ok"));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    Some(response)
}

/// Any other client that asks for this path has a credential or a `User-Agent`, and gets the apiserver's own checks.
fn is_check(parts: &Parts) -> bool {
    parts.uri.path_and_query().is_some_and(|target| target == TARGET)
        && parts.method == Method::GET
        && !parts.headers.contains_key(USER_AGENT)
        && !parts.headers.contains_key(AUTHORIZATION)
        && parts.extensions.get::<Arc<PresentedChain>>().is_none()
}

fn failure(parts: &Parts, upstream: &Upstream) -> Option<Status> {
    let clients = parts.headers.get(CLIENTS);
    let has_tokens = clients.is_some_and(|clients| clients == "tokens");
    let kind = if has_tokens { ClientKind::Tokens } else { ClientKind::Certificates };
    let error = upstream.check_passthrough(kind).err()?;
    let code = if error == PassthroughError::FrontProxyRejected && clients.is_some() { 502 } else { 503 };
    Some(Status::new(code, "ServiceUnavailable", error.to_string()))
}
