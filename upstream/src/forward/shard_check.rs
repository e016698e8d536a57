//! Checks that the apiserver behind one connection honours `shardSelector`. Behind a load balancer, another connection
//! may reach another release.
//!
//! The check is a list that matches no object, with the caller's credentials. Every deletecollection has its
//! own check. Lists and watches share one result for each HTTP/2 connection and API group version. If the
//! apiserver ignores the selector or denies the check, weir does not send the read, and handles it as it would
//! if an instance lacked the feature. An error that the read itself would have got, such as 429, goes to the
//! caller, and the next caller checks again.
//!
//! Before Kubernetes 1.38, a list of custom resources lacks `shardInfo` even if the selector was applied. So
//! if the connection's check gets no `shardInfo`, weir repeats it with a malformed selector. Only a server
//! with the feature rejects that selector, which adds a 500 to its metrics. Neither the check of the
//! instances nor the check of the connection is reliable behind a load balancer that routes each request of a
//! connection separately.

use std::time::Duration;

use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header, uri::PathAndQuery};
use http_body::Body;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use serde_json::Value;
use tokio::time::timeout;
use weir_core::RequestTarget;

use crate::{
    error::{BoxError, ForwardError},
    gateway::has_audit_id,
    instance::Instance,
    metrics::Purpose,
    pool::PooledConnection,
    request::RequestBody,
    upstream::Upstream,
};

/// A check selects this name, which no object has, so that its list is empty and cheap.
const NAME: &str = "weir-shard-check";
pub(super) const SELECTOR: &str =
    "shardRange(object.metadata.uid, '0x0000000000000000', '0x8000000000000000')";
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RESPONSE_BYTES: usize = 4 << 20;

/// The result of a check with the caller's credentials.
pub(super) enum Checked {
    Honoured,
    Ignored,
    /// Upstream's error for the list, such as 401 or 403.
    Failed(Response<Incoming>),
}

/// A check without a result.
enum Undecided {
    Response(Box<Response<Incoming>>),
    Error(BoxError),
}

/// The extension of a list or watch that may be sent only where its shard selector is honoured.
#[derive(Clone, Debug)]
pub struct MustBeFiltered {
    /// The escaped path of the request's collection.
    pub collection: String,
}

/// The source of [`ForwardError::Response`] for such a request if it was not sent.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the apiserver behind the connection has not shown that it honours shardSelector")]
pub struct SelectorIgnored {
    /// The status with which the apiserver has refused the check. Without one, it ignores the selector.
    pub refusal: Option<StatusCode>,
}

impl Upstream {
    /// Fails unless the connection has shown the feature. The first request for an API group on an HTTP/2 connection checks
    /// for all. It uses its own `headers`, because a client's connection never carries weir's credentials.
    ///
    /// Returns the check's response if that is an error which the read itself would have got: 401, 404, 429, 5xx, or
    /// one of a gateway.
    pub(super) async fn require_filter(
        &self,
        instance: &Instance,
        connection: &mut PooledConnection,
        read: &MustBeFiltered,
        headers: &HeaderMap,
    ) -> Result<Option<Response<Incoming>>, ForwardError> {
        let known = connection.transport.shard_checks().of(&read.collection);
        let check = async {
            match self.check_as_caller(instance, connection, &read.collection, headers).await {
                Ok(Checked::Honoured) => Ok(true),
                Ok(Checked::Ignored) => Ok(false),
                // These say nothing about the connection, so the next caller checks again.
                Ok(Checked::Failed(response)) => Err(Undecided::Response(Box::new(response))),
                Err(error) => Err(Undecided::Error(error)),
            }
        };
        let checked = timeout(TIMEOUT, known.get_or_try_init(|| check)).await;
        let refusal = match checked.map_err(|_| ForwardError::Timeout)? {
            Ok(true) => return Ok(None),
            Ok(false) => None,
            Err(Undecided::Response(response)) => match response.status().as_u16() {
                401 | 404 | 429 | 500.. => return Ok(Some(*response)),
                _ if !has_audit_id(response.headers()) => return Ok(Some(*response)),
                _ => Some(response.status()),
            },
            Err(Undecided::Error(error)) => {
                return Err(error.downcast().map_or_else(ForwardError::Response, |error| *error));
            }
        };
        Err(ForwardError::Response(SelectorIgnored { refusal }.into()))
    }

    /// Before Kubernetes 1.38, a list of custom resources has no `shardInfo`. Their server shows the feature by
    /// rejecting a malformed selector.
    pub(super) async fn check_as_caller(
        &self,
        instance: &Instance,
        connection: &mut PooledConnection,
        path: &str,
        headers: &HeaderMap,
    ) -> Result<Checked, BoxError> {
        for selector in [SELECTOR, "malformed"] {
            let list = check_request(path, selector, headers)?;
            let counted = self.requests().start(Purpose::Discovery);
            let response = counted.finish(connection.send_once(&instance.endpoint, list).await)?;
            let is_list = response.status().is_success();
            let is_about_selector = selector != SELECTOR && matches!(response.status().as_u16(), 400 | 500);
            if !is_list && !is_about_selector {
                return Ok(Checked::Failed(response));
            }
            let status = response.status();
            let body = read_json(response.into_body()).await?;
            connection.transport.ready().await?;
            let message = body["message"].as_str().unwrap_or_default();
            if has_shard_info(&body) || message.starts_with("invalid shard selector") {
                return Ok(Checked::Honoured);
            }
            if status.is_server_error() {
                return Err(format!("the check got {status}: {message}").into());
            }
        }
        Ok(Checked::Ignored)
    }
}

/// An empty list of the collection at `path`, with the credentials in `headers`.
pub(super) fn check_request(
    path: &str,
    selector: &str,
    headers: &HeaderMap,
) -> Result<Request<RequestBody>, BoxError> {
    let target = RequestTarget::from_escaped_path(path).with_name_selector(NAME);
    let target = target.with_param("resourceVersion", 0).with_param("shardSelector", selector);
    let mut request = Request::new(RequestBody::default());
    *request.uri_mut() = target.to_string().parse::<PathAndQuery>()?.into();
    *request.headers_mut() = headers.clone();
    for name in ["content-length", "content-type", "accept-encoding", "audit-id"] {
        request.headers_mut().remove(name);
    }
    request.headers_mut().insert(header::ACCEPT, HeaderValue::from_static("application/json"));
    Ok(request)
}

pub(super) async fn read_json(body: impl Body<Error = hyper::Error>) -> Result<Value, BoxError> {
    let bytes = Limited::new(body, MAX_RESPONSE_BYTES).collect().await?.to_bytes();
    Ok(serde_json::from_slice(&bytes).unwrap_or_default())
}

pub(super) fn has_shard_info(list: &Value) -> bool {
    list["metadata"]["shardInfo"]["selector"].is_string()
}
