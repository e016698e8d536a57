//! The body type of requests to upstream, and helpers that build them.

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, header, uri::PathAndQuery};
use http_body_util::{BodyExt, Full, combinators::UnsyncBoxBody};

use crate::error::BoxError;

pub(crate) const SELF_SUBJECT_REVIEWS: PathAndQuery =
    PathAndQuery::from_static("/apis/authentication.k8s.io/v1/selfsubjectreviews");

/// The body of a request to upstream.
pub type RequestBody = UnsyncBoxBody<Bytes, BoxError>;

pub(crate) fn full(body: Bytes) -> RequestBody {
    Full::new(body).map_err(|never| match never {}).boxed_unsync()
}

pub(crate) fn path_of(request: &Request<RequestBody>) -> PathAndQuery {
    request.uri().path_and_query().cloned().unwrap_or(PathAndQuery::from_static("/"))
}

pub(crate) fn json_post(path: PathAndQuery, mut headers: HeaderMap, body: Bytes) -> Request<RequestBody> {
    let json = HeaderValue::from_static("application/json");
    headers.insert(header::CONTENT_TYPE, json.clone());
    headers.insert(header::ACCEPT, json);
    let mut request = Request::new(full(body));
    *request.method_mut() = Method::POST;
    *request.uri_mut() = path.into();
    *request.headers_mut() = headers;
    request
}
