//! A command's requests to the cluster. Each has a timeout, and its response a size limit.

use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Body;
use serde_json::{Value, json};
use weir_upstream::{Affinity, BoxError, Connection, ForwardError, RemoteUser, SendError, Upstream};

const TIMEOUT: Duration = Duration::from_secs(30);
/// A page of 200 pods may have 160 KiB for each.
const MAX_RESPONSE_BYTES: usize = 32 << 20;
const SELF_SUBJECT_REVIEWS: &str = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
const OWN_ACCESS_REVIEWS: &str = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
const ACCESS_REVIEWS: &str = "/apis/authorization.k8s.io/v1/subjectaccessreviews";

/// A connection whose credentials the apiserver accepts.
pub(crate) struct Session {
    pub(crate) connection: Connection,
    /// weir's user name.
    pub(crate) user: String,
}

#[derive(Clone, Copy)]
pub(crate) struct ServiceAccount<'a> {
    pub(crate) namespace: &'a str,
    pub(crate) name: &'a str,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error(transparent)]
    Malformed(#[from] http::Error),
    #[error(transparent)]
    Send(#[from] SendError),
    #[error(transparent)]
    Forward(#[from] ForwardError),
    #[error("no response within {TIMEOUT:?}")]
    Timeout,
    #[error("cannot read the response")]
    Body(#[source] BoxError),
    #[error("the server responded with {status}{message}")]
    Status { status: StatusCode, message: String },
    #[error("the response is not JSON, so the server is no apiserver")]
    NotJson,
}

impl Session {
    /// Fails unless the apiserver accepts the connection's credentials.
    pub(crate) async fn open(connection: Connection) -> Result<Self, RequestError> {
        let user = own_user(&connection).await?["username"].as_str().unwrap_or_default().to_owned();
        Ok(Self { connection, user })
    }
}

/// Gets a JSON document.
pub(crate) async fn get(connection: &Connection, path: &str) -> Result<Value, RequestError> {
    send(connection, Request::get(path).header(header::ACCEPT, "application/json").body(Bytes::new())?).await
}

/// The `userInfo` of weir's own identity.
pub(crate) async fn own_user(connection: &Connection) -> Result<Value, RequestError> {
    Ok(send(connection, user_review()?).await?["status"]["userInfo"].clone())
}

/// The `userInfo` that the apiserver derives from weir's front-proxy headers for `user`.
pub(crate) async fn forwarded_user(upstream: &Upstream, user: &RemoteUser) -> Result<Value, RequestError> {
    let request = user_review()?.map(|body| Full::new(body).map_err(BoxError::from).boxed_unsync());
    let response = Box::pin(upstream.forward_as(user, request, Affinity::default()));
    Ok(read(response).await?["status"]["userInfo"].clone())
}

/// Whether the apiserver allows an account, or else the doctor, what the spec of an access review describes.
pub(crate) async fn is_allowed(
    connection: &Connection,
    account: Option<ServiceAccount<'_>>,
    mut spec: Value,
) -> Result<bool, RequestError> {
    let (path, kind) = match account {
        None => (OWN_ACCESS_REVIEWS, "SelfSubjectAccessReview"),
        Some(ServiceAccount { namespace, name }) => {
            spec["user"] = json!(format!("system:serviceaccount:{namespace}:{name}"));
            let of_namespace = format!("system:serviceaccounts:{namespace}");
            spec["groups"] = json!(["system:authenticated", "system:serviceaccounts", of_namespace]);
            (ACCESS_REVIEWS, "SubjectAccessReview")
        }
    };
    let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": kind, "spec": spec});
    Ok(send(connection, post(path, &review)?).await?["status"]["allowed"] == true)
}

fn user_review() -> http::Result<Request<Bytes>> {
    post(
        SELF_SUBJECT_REVIEWS,
        &json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"}),
    )
}

fn post(path: &str, body: &Value) -> http::Result<Request<Bytes>> {
    let request = Request::post(path).header(header::ACCEPT, "application/json");
    request.header(header::CONTENT_TYPE, "application/json").body(Bytes::from(body.to_string()))
}

async fn send(connection: &Connection, request: Request<Bytes>) -> Result<Value, RequestError> {
    read(Box::pin(connection.send(request))).await
}

/// The JSON body of a successful response.
pub(crate) async fn read<B: Body<Error = hyper::Error>, E: Into<RequestError>>(
    response: impl Future<Output = Result<Response<B>, E>>,
) -> Result<Value, RequestError> {
    let exchange = async {
        let (parts, body) = response.await.map_err(Into::<RequestError>::into)?.into_parts();
        let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await.map_err(RequestError::Body)?;
        let document = serde_json::from_slice::<Value>(&body.to_bytes());
        if parts.status.is_success() {
            return document.map_err(|_| RequestError::NotJson);
        }
        let message = document.unwrap_or_default()["message"].as_str().map(|text| format!(" ({text})"));
        Err(RequestError::Status { status: parts.status, message: message.unwrap_or_default() })
    };
    tokio::time::timeout(TIMEOUT, Box::pin(exchange)).await.map_err(|_| RequestError::Timeout)?
}
