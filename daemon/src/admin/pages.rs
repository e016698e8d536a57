//! The handlers of the admin endpoints.
//!
//! `/livez` shows only that the runtime is responsive. A failed critical task stops the process anyway, and a
//! process must not be restarted because upstream is unavailable.

use std::{fmt::Write, net::SocketAddr, sync::Arc};

use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use tokio::sync::OwnedSemaphorePermit;

use super::{AdminRoute, AdminState, metrics::Format};
use crate::{Readiness, readiness::Check};

const TEXT: &str = "text/plain; charset=utf-8";

/// Lets a page load its own script, style, icon and data, and nothing else. Trusted Types make every
/// assignment of a string to `innerHTML` fail.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'";

const FORBIDDEN: &str = "this page names weir's clients; read it from loopback, as with kubectl port-forward, and \
    address the port as localhost\n";

/// An admin endpoint.
#[derive(Clone, Copy, Debug)]
enum Page<'a> {
    Live,
    Ready,
    Metrics,
    Route(&'a AdminRoute),
}

/// A page, which counts against the limit until it is sent.
struct Rendered {
    text: String,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Rendered {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

pub(super) async fn handle(
    request: &Request<Incoming>,
    peer: SocketAddr,
    state: &AdminState,
) -> Response<Full<Bytes>> {
    let Some(page) = Page::parse(request.uri(), &state.routes) else {
        return text(StatusCode::NOT_FOUND, "not found\n".to_owned());
    };
    if request.method() != Method::GET && request.method() != Method::HEAD {
        let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "method not allowed\n".to_owned());
        response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET, HEAD"));
        return response;
    }
    match page {
        Page::Live => text(StatusCode::OK, "ok".to_owned()),
        Page::Ready => ready(&state.readiness, request.uri().query().unwrap_or_default()),
        Page::Metrics => metrics(state, Format::negotiate(request.headers())).await,
        Page::Route(route) => match route.admits(peer, request.headers()).await {
            true => document(state, route).await,
            false => text(StatusCode::FORBIDDEN, FORBIDDEN.to_owned()),
        },
    }
}

/// `ok` or the names of the failing checks; with `verbose`, every check in kube-apiserver's format.
fn ready(readiness: &Readiness, query: &str) -> Response<Full<Bytes>> {
    let has = |parameter: &str| query.split('&').any(|pair| pair.split('=').next() == Some(parameter));
    let mut checks = readiness.checks();
    if has("serving") {
        checks.extend(readiness.probe_serving());
    }
    let is_ready = checks.iter().all(|check| check.holds);
    let status = if is_ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    if has("verbose") {
        return text(status, verbose(&checks, is_ready));
    }
    text(status, if is_ready { "ok".to_owned() } else { failing_names(&checks) })
}

fn failing_names(checks: &[Check]) -> String {
    checks.iter().filter(|check| !check.holds).fold(String::new(), |page, check| page + &check.name + "\n")
}

fn verbose(checks: &[Check], is_ready: bool) -> String {
    let mut page = String::new();
    for Check { name, holds } in checks {
        let (sign, word) = if *holds { ('+', "ok") } else { ('-', "failed") };
        writeln!(page, "[{sign}]{name} {word}").expect("writing to a String cannot fail");
    }
    page + "readyz check " + if is_ready { "passed\n" } else { "failed\n" }
}

async fn metrics(state: &AdminState, format: Format) -> Response<Full<Bytes>> {
    let metrics = state.metrics.clone();
    // Encoding thousands of lines and listing file descriptors must not block an async worker.
    render(state, format.content_type(), move || metrics.encode_as(format)).await
}

async fn document(state: &AdminState, route: &AdminRoute) -> Response<Full<Bytes>> {
    let body = route.render.clone();
    let mut response = render(state, route.content_type, move || body()).await;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(CONTENT_SECURITY_POLICY));
    headers.insert("cross-origin-resource-policy", HeaderValue::from_static("same-origin"));
    response
}

/// Builds a response body on a blocking thread.
async fn render(
    state: &AdminState,
    content_type: &'static str,
    body: impl FnOnce() -> String + Send + 'static,
) -> Response<Full<Bytes>> {
    let permit = Arc::clone(&state.pages).acquire_owned().await.expect("the semaphore is never closed");
    // The permit goes with the work, which continues if the connection is closed.
    let work = move || Bytes::from_owner(Rendered { text: body(), _permit: permit });
    let page = match tokio::task::spawn_blocking(work).await {
        Ok(page) => page,
        Err(error) => match error.try_into_panic() {
            // Propagate the panic, so that it stops the process like a panic in any other task.
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(_) => return text(StatusCode::SERVICE_UNAVAILABLE, "shutting down\n".to_owned()),
        },
    };
    let mut response = text(StatusCode::OK, page);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

fn text(status: StatusCode, text: impl Into<Bytes>) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(text.into()));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(TEXT));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache, no-store"));
    response
}

impl<'a> Page<'a> {
    fn parse(uri: &http::Uri, routes: &'a [AdminRoute]) -> Option<Self> {
        match uri.path() {
            "/livez" => Some(Self::Live),
            "/readyz" => Some(Self::Ready),
            "/metrics" => Some(Self::Metrics),
            path => routes.iter().find(|route| route.path == path).map(Self::Route),
        }
    }
}
