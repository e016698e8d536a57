//! weir's own errors for passed-through requests. `Retry-After` makes clients repeat a request, even a write,
//! so it is set only where that is safe.

use http::{
    HeaderName, HeaderValue, Request, Response, StatusCode,
    header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE, RETRY_AFTER, USER_AGENT},
};
use weir_core::{
    Status,
    accept::{self, Encoding, NegotiationRequest},
    query::Query,
};

use super::body::PassedBody;

/// 503: the request was not sent, or it was a read that failed.
pub(super) fn unreachable() -> Status {
    Status::service_unavailable("kube-apiserver cannot be reached", 1)
}

/// 503: upstream did not process the request, and the client's credentials are not at fault.
pub(super) fn own_credentials() -> Status {
    Status::service_unavailable("kube-apiserver does not accept weir's own credentials; see weir's log", 1)
}

/// 429 in place of a 503 for a watch. client-go then keeps trying to resume, as after a refused connection. After
/// any other error it lists again.
pub(super) fn watch_later(unavailable: Status) -> Status {
    Status::too_many_requests(unavailable.message, 1)
}

/// 429: the client is at its limit of upstream requests. The request was not sent.
pub(super) fn too_many_requests() -> Status {
    Status::too_many_requests("this client has too many requests in flight to kube-apiserver", 1)
}

/// 504: a write failed in flight and may have been applied. The apiserver reports its own unknown outcomes so, and
/// clients such as Patroni then read the object to find out.
pub(super) fn unknown_outcome() -> Status {
    Status::new(
        504,
        "Timeout",
        "the connection to kube-apiserver failed before a response arrived; the request may have been carried out",
    )
}

/// 502: an upgrade got no usable response, and may have started its process.
pub(super) fn failed_upgrade() -> Status {
    Status::new(502, "InternalError", unknown_outcome().message)
}

/// 400: a sharded deletecollection was not sent, because its server would have deleted everything.
pub(super) fn selector_ignored() -> Status {
    Status::bad_request(
        "shardSelector cannot be honoured here: the server of this resource ignores it and would delete everything; \
         enable its feature gate ShardedListAndWatch, or delete the objects by name",
    )
}

/// 508: the request looped back to this process.
pub(super) fn looped() -> Status {
    Status::new(508, "LoopDetected", "request loop detected: weir is its own upstream")
}

/// The encoding that upstream would use for this request's errors.
pub(super) fn encoding<B>(request: &Request<B>) -> Encoding {
    let text = |name: HeaderName| request.headers().get(name).and_then(|value| value.to_str().ok());
    let raw_query = request.uri().query().unwrap_or_default();
    let query = Query::parse(raw_query);
    let accept = text(ACCEPT);
    let user_agent = text(USER_AGENT);
    accept::negotiate_error(&NegotiationRequest { accept, user_agent, raw_query, query: &query })
}

pub(super) fn response(status: &Status, encoding: Encoding) -> Response<PassedBody> {
    let mut response = Response::new(PassedBody::full(status.encode(encoding)));
    *response.status_mut() = StatusCode::from_u16(status.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(encoding.content_type()));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));
    if let Some(seconds) = status.retry_after_seconds() {
        headers.insert(RETRY_AFTER, HeaderValue::from(seconds));
    }
    response
}
