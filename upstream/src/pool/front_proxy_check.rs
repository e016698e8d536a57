//! Verifies that upstream treats a connection as a front proxy's. TLS does not show this: upstream may treat
//! the certificate as a user's, or ignore it. So weir sends a SelfSubjectReview as a random user, and the
//! response must contain that name.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use http_body_util::{BodyExt, Limited};
use serde_json::Value;
use tracing::warn;

use crate::{
    endpoint::Endpoint,
    error::ConnectError,
    front_proxy::RemoteUser,
    request::{SELF_SUBJECT_REVIEWS, json_post},
    transport::Transport,
};

const REVIEW: &[u8] = br#"{"kind":"SelfSubjectReview","apiVersion":"authentication.k8s.io/v1"}"#;
/// The timeout of the check, which is part of opening a connection.
const TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 64 << 10;

/// Verifies that upstream accepts a new connection as a front proxy's.
pub(crate) async fn verify(endpoint: &Endpoint, transport: &mut Transport) -> Result<(), ConnectError> {
    let name = || endpoint.name().to_owned();
    let result = tokio::time::timeout(TIMEOUT, echoes_random_user(endpoint, transport)).await;
    let is_trusted = result.map_err(|_| ConnectError::Timeout { instance: name() })??;
    if is_trusted {
        return Ok(());
    }
    warn!(
        instance = endpoint.name(),
        "upstream does not accept weir's certificate as a front-proxy certificate"
    );
    Err(ConnectError::NotFrontProxy { instance: name() })
}

async fn echoes_random_user(endpoint: &Endpoint, transport: &mut Transport) -> Result<bool, ConnectError> {
    let random_name = format!("weir:nobody:{:016x}", rand::random::<u64>());
    let not_trusted = || ConnectError::NotFrontProxy { instance: endpoint.name().to_owned() };
    let failed = |source| ConnectError::Http { instance: endpoint.name().to_owned(), source };
    let front_proxy = endpoint.credentials.front_proxy().ok_or_else(not_trusted)?;
    let mut request = json_post(SELF_SUBJECT_REVIEWS, HeaderMap::new(), Bytes::from_static(REVIEW));
    let user = RemoteUser::new(&random_name).map_err(|_| not_trusted())?;
    user.apply(front_proxy.headers(), request.headers_mut());
    transport.set_uri(endpoint, &SELF_SUBJECT_REVIEWS, &mut request).map_err(|_| not_trusted())?;
    let timed_out = || ConnectError::Timeout { instance: endpoint.name().to_owned() };
    let response = transport
        .send(request)
        .await
        .map_err(|failure| failure.into_error().map_or_else(timed_out, failed))?;
    let status = response.status();
    let body =
        Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await.map_err(|_| not_trusted())?;
    transport.ready().await.map_err(failed)?;
    let review: Value = serde_json::from_slice(&body.to_bytes()).unwrap_or_default();
    Ok(status == StatusCode::CREATED && review["status"]["userInfo"]["username"] == random_name)
}
