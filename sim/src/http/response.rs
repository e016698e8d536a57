//! Builds HTTP responses: common headers, error encoding and injected errors.

use std::sync::atomic::{AtomicU64, Ordering};

use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName, HeaderValue, RETRY_AFTER, WARNING};
use http::request::Parts;
use http::{Response, StatusCode};
use weir_core::Status;
use weir_core::query::Query;
use weir_core::status::Details;

use super::body::{self, Body, BodyFaults};
use super::format::ResponseFormat;
use crate::fault::Effect;

/// A handler's result, before the common headers are added.
pub(super) enum Reply {
    /// Status code, media type and body.
    Text(u16, &'static str, String),
    /// An error.
    Failure(Status),
    /// A watch.
    Stream(Body),
}

/// Per-request data needed to build any response.
pub(super) struct ResponseContext {
    errors: ResponseFormat,
    audit_id: HeaderValue,
    warning: Option<HeaderValue>,
}

/// The media type of plain text bodies.
pub(super) const PLAIN: &str = "text/plain; charset=utf-8";

const JSON: &str = "application/json";
const AUDIT_ID: HeaderName = HeaderName::from_static("audit-id");

impl Reply {
    /// A JSON response.
    pub(super) fn json(code: u16, text: String) -> Self {
        Self::Text(code, JSON, text)
    }

    /// The plain text 404 for an unknown path.
    pub(super) fn not_found() -> Self {
        Self::Text(404, PLAIN, "404 page not found\n".to_owned())
    }
}

impl ResponseContext {
    /// Extracts the error format and audit ID from a request.
    pub(super) fn new(parts: &Parts, query: &Query, warning: Option<String>) -> Self {
        let warning = warning.map(|text| format!("299 - \"{text}\""));
        Self {
            errors: ResponseFormat::plain(&parts.headers, query),
            audit_id: audit_id(parts),
            warning: warning.and_then(|text| HeaderValue::from_str(&text).ok()),
        }
    }

    /// Builds the response.
    pub(super) fn respond(
        self,
        reply: Reply,
        faults: BodyFaults,
        is_throttled: impl Fn() -> bool + Send + 'static,
    ) -> Response<Body> {
        let Self { errors, audit_id, warning } = self;
        let (code, content_type, body, retry_after) = match reply {
            Reply::Text(code, content_type, text) => {
                (code, content_type, body::complete(text, faults, is_throttled), u32::from(code == 429))
            }
            Reply::Stream(body) => (200, JSON, body, 0),
            Reply::Failure(status) => {
                let retry_after = status.retry_after_seconds().unwrap_or(0);
                (status.code, JSON, body::complete(errors.error(&status), faults, is_throttled), retry_after)
            }
        };
        let mut response = Response::new(body);
        *response.status_mut() = StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let headers = response.headers_mut();
        headers.insert(AUDIT_ID, audit_id);
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        if retry_after > 0 {
            headers.insert(RETRY_AFTER, HeaderValue::from(retry_after));
        }
        if let Some(warning) = warning.filter(|_| code != 401 && code != 403) {
            headers.insert(WARNING, warning);
        }
        response
    }
}

/// A gateway's own error, which has no `Audit-Id`. It is a `Status`, as Teleport's are.
pub(super) fn gateway_page(status: StatusCode) -> Response<Body> {
    let code = status.as_u16();
    let page = format!(r#"{{"kind":"Status","apiVersion":"v1","status":"Failure","code":{code}}}"#);
    let mut response = Response::new(body::lines(page + "\n"));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(JSON));
    response
}

/// The response for an injected error: kube-apiserver's message for 429 and 401, an internal error for other
/// codes.
pub(super) fn injected_error(effect: Effect) -> Option<Reply> {
    match effect {
        Effect::Refuse(429) => {
            Some(Reply::Text(429, PLAIN, "Too many requests, please try again later.\n".to_owned()))
        }
        Effect::Refuse(401) => Some(Reply::Failure(Status::new(401, "Unauthorized", "Unauthorized"))),
        Effect::Refuse(code) => {
            let message = "Internal error occurred: a simulated fault";
            Some(Reply::Failure(Status::new(code, "InternalError", message)))
        }
        Effect::NotReady => {
            let status = Status::new(429, "TooManyRequests", "storage is (re)initializing");
            let details = Details { retry_after_seconds: 1, ..Details::default() };
            Some(Reply::Failure(status.with_details(details)))
        }
        _ => None,
    }
}

/// The byte offset of an injected truncation.
pub(super) fn truncation(effect: Effect) -> Option<usize> {
    match effect {
        Effect::TruncateAt(bytes) => Some(bytes),
        _ => None,
    }
}

/// The client's `Audit-ID`, or a new one that is unique in this process.
fn audit_id(parts: &Parts) -> HeaderValue {
    static NEXT_AUDIT_ID: AtomicU64 = AtomicU64::new(0);
    parts.headers.get(AUDIT_ID).cloned().unwrap_or_else(|| {
        let number = NEXT_AUDIT_ID.fetch_add(1, Ordering::Relaxed);
        let text = format!("00000000-0000-4000-8000-{number:012x}");
        HeaderValue::from_str(&text).unwrap_or_else(|_| HeaderValue::from_static("0"))
    })
}
