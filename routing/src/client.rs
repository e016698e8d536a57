//! The requests of routing to the apiserver. Each has a timeout, and its response a size limit.

use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use serde_json::Value;
use weir_upstream::{BoxError, ConnectError, Connection, Role, Upstream};

const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RESPONSE_BYTES: usize = 4 << 20;

/// A failed request.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The request got no usable response.
    #[error("{method} {path} failed")]
    Failed {
        /// The method of the request.
        method: Method,
        /// The path of the request.
        path: String,
        /// The cause.
        #[source]
        source: BoxError,
    },
    /// The apiserver responded with an error.
    #[error("{method} {path} got {status}: {message}")]
    Status {
        /// The method of the request.
        method: Method,
        /// The path of the request.
        path: String,
        /// The status of the response.
        status: StatusCode,
        /// The message of the apiserver's `Status`.
        message: String,
    },
}

impl RequestError {
    /// Whether the apiserver responded with 404.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Status { status: StatusCode::NOT_FOUND, .. })
    }
}

/// Connects to the first instance that accepts, and tries suspect ones last.
pub async fn connect(upstream: &Upstream) -> Result<Connection, ConnectError> {
    let mut instances = upstream.instances().to_vec();
    instances.sort_by_cached_key(|instance| instance.is_suspect());
    let (last, others) = instances.split_last().expect("an upstream has an instance");
    for instance in others {
        if let Ok(connection) = Box::pin(instance.connect(Role::Feed)).await {
            return Ok(connection);
        }
    }
    Box::pin(last.connect(Role::Feed)).await
}

/// Reads an object or a list as JSON.
pub async fn get(connection: &Connection, path: &str) -> Result<Value, RequestError> {
    send(connection, Method::GET, path, Bytes::new()).await
}

/// Creates or updates an object by server-side apply, and takes over the fields that others have changed.
pub(super) async fn apply(connection: &Connection, path: &str, object: &Value) -> Result<(), RequestError> {
    let path = format!("{path}?fieldManager=weir&force=true");
    send(connection, Method::PATCH, &path, object.to_string().into()).await.map(drop)
}

async fn send(
    connection: &Connection,
    method: Method,
    path: &str,
    body: Bytes,
) -> Result<Value, RequestError> {
    let mut request = Request::builder().method(&method).uri(path).header(header::ACCEPT, "application/json");
    if method == Method::PATCH {
        request = request.header(header::CONTENT_TYPE, "application/apply-patch+yaml");
    }
    let exchange = async {
        let (parts, body) = connection.send(request.body(body)?).await?.into_parts();
        let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await?.to_bytes();
        let document = serde_json::from_slice::<Value>(&body);
        let document = if parts.status.is_success() { document? } else { document.unwrap_or_default() };
        Ok::<_, BoxError>((parts.status, document))
    };
    let result = tokio::time::timeout(TIMEOUT, Box::pin(exchange)).await;
    let path = path.to_owned();
    match result.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok((status, document)) if status.is_success() => Ok(document),
        Ok((status, document)) => {
            let message = document["message"].as_str().unwrap_or("no message").to_owned();
            Err(RequestError::Status { method, path, status, message })
        }
        Err(source) => Err(RequestError::Failed { method, path, source }),
    }
}
