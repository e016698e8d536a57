//! A feed's upstream requests: turns responses other than 200 into errors.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use serde::Deserialize;
use weir_proto::limits::MAX_OBJECT_BYTES;
use weir_upstream::{Connection, Purpose, SendError};

/// The size limit of responses that are read whole: discovery, single objects and errors. After a reconnect a
/// feed reads its newest object in a list, so this is the largest object and 1 MiB for the list around it.
const MAX_SMALL_BODY_BYTES: usize = MAX_OBJECT_BYTES + (1 << 20);

/// The longest `Retry-After` that is obeyed in full. API Priority and Fairness asks for at most 32 s.
pub(super) const MAX_RETRY_AFTER: Duration = Duration::from_secs(60);

/// The `Accept` value for one object's metadata, in JSON.
pub(super) const ACCEPT_METADATA: &str = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1";

/// The reason why an upstream request failed.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// No response was received.
    #[error("request for {path} failed")]
    Send {
        /// The request path.
        path: String,
        /// The cause.
        #[source]
        source: SendError,
    },
    /// The status was not 200.
    #[error("upstream refused {path}: {code} {reason} {message}")]
    Refused {
        /// The request path.
        path: String,
        /// The HTTP status code.
        code: u16,
        /// The `reason` of the Status.
        reason: String,
        /// The `message` of the Status.
        message: String,
        /// The `Retry-After` delay, up to a minute; zero if there is none.
        retry_after: Duration,
    },
    /// The body was truncated or too large.
    #[error("cannot read the response to {path}")]
    Body {
        /// The request path.
        path: String,
        /// The cause.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The body is not the expected JSON.
    #[error("cannot decode the response to {path}")]
    Json {
        /// The request path.
        path: String,
        /// The cause.
        #[source]
        source: serde_json::Error,
    },
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct ErrorStatus {
    reason: String,
    message: String,
}

/// Sends a GET and returns the response if its status is 200.
pub(crate) async fn get(connection: &Connection, path: &str) -> Result<Response<Incoming>, RequestError> {
    get_as(connection, path, "application/json").await
}

/// Like [`get`], with the given `Accept` header.
pub async fn get_as(
    connection: &Connection,
    path: &str,
    accept: &str,
) -> Result<Response<Incoming>, RequestError> {
    get_for(Purpose::Discovery, connection, path, accept).await
}

/// Like [`get_as`], for a request that does not count as discovery.
pub(super) async fn get_for(
    purpose: Purpose,
    connection: &Connection,
    path: &str,
    accept: &str,
) -> Result<Response<Incoming>, RequestError> {
    let request = Request::get(path).header(header::ACCEPT, accept).extension(purpose);
    send(connection, path, request.body(Bytes::new())).await
}

/// Applies a JSON merge patch to an object, and decodes the metadata in the response.
pub(crate) async fn patch_metadata<T: for<'a> Deserialize<'a>>(
    connection: &Connection,
    path: &str,
    patch: String,
) -> Result<T, RequestError> {
    let request = Request::patch(path)
        .header(header::CONTENT_TYPE, "application/merge-patch+json")
        .header(header::ACCEPT, ACCEPT_METADATA)
        .extension(Purpose::Tick)
        .body(patch.into());
    decode_json(path, send(connection, path, request).await?).await
}

/// Sends a GET and decodes the JSON response.
pub async fn get_json<T: for<'a> Deserialize<'a>>(
    connection: &Connection,
    path: &str,
) -> Result<T, RequestError> {
    decode_json(path, get(connection, path).await?).await
}

/// Like [`get_json`], for a request that does not count as discovery.
pub(super) async fn get_json_for<T: for<'a> Deserialize<'a>>(
    purpose: Purpose,
    connection: &Connection,
    path: &str,
) -> Result<T, RequestError> {
    decode_json(path, get_for(purpose, connection, path, "application/json").await?).await
}

/// Maps a 404 to `None`.
pub(super) fn ignore_not_found<T>(result: Result<T, RequestError>) -> Result<Option<T>, RequestError> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.code() == Some(404) => Ok(None),
        Err(error) => Err(error),
    }
}

/// The `Warning` headers of a response.
pub(super) fn warnings(headers: &HeaderMap) -> Vec<Arc<str>> {
    let warnings =
        headers.get_all("warning").iter().filter_map(|value| str::from_utf8(value.as_bytes()).ok());
    warnings.map(Arc::from).collect()
}

async fn send(
    connection: &Connection,
    path: &str,
    request: http::Result<Request<Bytes>>,
) -> Result<Response<Incoming>, RequestError> {
    let request =
        request.map_err(|source| RequestError::Body { path: path.to_owned(), source: source.into() })?;
    let sent = connection.send(request).await;
    let response = sent.map_err(|source| RequestError::Send { path: path.to_owned(), source })?;
    if response.status() == StatusCode::OK {
        return Ok(response);
    }
    let status = response.status();
    let headers = response.headers().clone();
    let seconds = headers.get(header::RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
    let retry_after = Duration::from_secs(seconds.unwrap_or_default()).min(MAX_RETRY_AFTER);
    let body = collect_body(path, response).await.unwrap_or_default();
    let (status, ErrorStatus { reason, message }) = if connection.is_gateway_refusal(status, &headers, &body)
    {
        // It counts as a 502, so that nobody takes it to mean that the resource is gone or forbidden.
        let message = format!("something in front of the apiserver has responded with {status}");
        (StatusCode::BAD_GATEWAY, ErrorStatus { reason: "BadGateway".to_owned(), message })
    } else {
        (status, serde_json::from_slice(&body).unwrap_or_default())
    };
    Err(RequestError::Refused { path: path.to_owned(), code: status.as_u16(), reason, message, retry_after })
}

/// Decodes the JSON response to a request for `path`.
pub(super) async fn decode_json<T: for<'a> Deserialize<'a>>(
    path: &str,
    response: Response<Incoming>,
) -> Result<T, RequestError> {
    let body = collect_body(path, response).await?;
    serde_json::from_slice(&body).map_err(|source| RequestError::Json { path: path.to_owned(), source })
}

async fn collect_body(path: &str, response: Response<Incoming>) -> Result<Bytes, RequestError> {
    let body = Limited::new(response.into_body(), MAX_SMALL_BODY_BYTES).collect().await;
    body.map(http_body_util::Collected::to_bytes)
        .map_err(|source| RequestError::Body { path: path.to_owned(), source })
}

impl RequestError {
    /// The delay that upstream requested before a retry.
    pub(crate) fn retry_after(&self) -> Duration {
        match self {
            Self::Refused { retry_after, .. } => *retry_after,
            Self::Send { .. } | Self::Body { .. } | Self::Json { .. } => Duration::ZERO,
        }
    }

    /// The HTTP status code, if upstream returned an error status.
    pub fn code(&self) -> Option<u16> {
        match self {
            Self::Refused { code, .. } => Some(*code),
            Self::Send { .. } | Self::Body { .. } | Self::Json { .. } => None,
        }
    }
}

#[test]
fn a_warning_need_not_be_ascii() {
    let text = "299 - \"déprécié\"";
    let value = http::HeaderValue::from_bytes(text.as_bytes()).unwrap();
    assert_eq!(warnings(&HeaderMap::from_iter([(header::WARNING, value)])), [Arc::from(text)]);
}
