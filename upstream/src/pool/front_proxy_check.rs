//! Verifies that upstream treats a connection as a front proxy's. TLS does not show this: upstream may treat
//! the certificate as a user's, or ignore it. So weir sends a SelfSubjectReview as a random user, and the
//! response must contain that name. A 403 for that user will do, which is all that a starting apiserver gives. A 429 or 5xx
//! shows nothing either way, so the check is repeated.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use http_body_util::{BodyExt, Limited};
use serde_json::Value;
use tracing::warn;
use weir_daemon::backoff::Backoff;

use crate::{
    credentials::TlsIdentity,
    endpoint::Endpoint,
    error::ConnectError,
    front_proxy::RemoteUser,
    metrics::Purpose,
    request::{SELF_SUBJECT_REVIEWS, json_post},
    transport::{self, ConnectOptions, Transport},
};

const REVIEW: &[u8] = br#"{"kind":"SelfSubjectReview","apiVersion":"authentication.k8s.io/v1"}"#;
/// The group of the random user. The FlowSchema in `deploy/` selects the check by it.
const GROUP: &str = "weir:front-proxy-check";
/// The timeout of all attempts together, which are part of opening a connection.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The most attempts on one connection. Their backoffs add up to at most 700 ms, after which the request
/// moves on to the next instance.
const MAX_ATTEMPTS: usize = 4;
const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_millis(400);
const MAX_RESPONSE_BYTES: usize = 64 << 10;

/// The result of one attempt.
enum Verdict {
    Trusted,
    NotTrusted,
    /// Upstream is overloaded or failing.
    Unknown(StatusCode),
}

/// Verifies that upstream accepts a new connection as a front proxy's. A check that stays inconclusive counts
/// as a timeout.
pub(crate) async fn verify(endpoint: &Endpoint, transport: &mut Transport) -> Result<(), ConnectError> {
    let instance = endpoint.name();
    let timed_out = || ConnectError::Timeout { instance: instance.to_owned() };
    let result = tokio::time::timeout(TIMEOUT, review_with_retries(endpoint, transport)).await;
    match result.map_err(|_| timed_out())?? {
        Verdict::Trusted => {
            endpoint.record_front_proxy_verdict(false);
            Ok(())
        }
        Verdict::NotTrusted => {
            endpoint.record_front_proxy_verdict(true);
            Err(ConnectError::NotFrontProxy { instance: instance.to_owned() })
        }
        Verdict::Unknown(status) => {
            warn!(instance, %status, "cannot verify a front-proxy connection: upstream is overloaded or failing");
            Err(timed_out())
        }
    }
}

/// Repeats the check on a connection of its own, only for the instance's verdict.
pub(crate) async fn renew_verdict(endpoint: &Endpoint) -> Result<(), ConnectError> {
    let mut transport = transport::open(endpoint, ConnectOptions::pooled(TlsIdentity::FrontProxy)).await?;
    verify(endpoint, &mut transport).await
}

async fn review_with_retries(
    endpoint: &Endpoint,
    transport: &mut Transport,
) -> Result<Verdict, ConnectError> {
    let mut backoff = Backoff::with_jitter(MIN_BACKOFF, MAX_BACKOFF);
    for _ in 1..MAX_ATTEMPTS {
        match review_random_user(endpoint, transport).await? {
            Verdict::Unknown(_) => tokio::time::sleep(backoff.next_delay()).await,
            verdict => return Ok(verdict),
        }
    }
    review_random_user(endpoint, transport).await
}

/// Makes a request that of a new random user, and returns the name. `None` if weir is no front proxy.
pub(crate) fn set_random_user(endpoint: &Endpoint, headers: &mut HeaderMap) -> Option<String> {
    let name = format!("weir:nobody:{:016x}", rand::random::<u64>());
    let user = RemoteUser::new(&name).and_then(|user| user.in_groups([GROUP])).ok()?;
    user.apply(endpoint.credentials.front_proxy()?.headers(), headers);
    Some(name)
}

async fn review_random_user(endpoint: &Endpoint, transport: &mut Transport) -> Result<Verdict, ConnectError> {
    let not_trusted = || ConnectError::NotFrontProxy { instance: endpoint.name().to_owned() };
    let failed = |source| ConnectError::Http { instance: endpoint.name().to_owned(), source };
    let mut request = json_post(SELF_SUBJECT_REVIEWS, HeaderMap::new(), Bytes::from_static(REVIEW));
    let random_name = set_random_user(endpoint, request.headers_mut()).ok_or_else(not_trusted)?;
    transport.set_uri(endpoint, &SELF_SUBJECT_REVIEWS, &mut request).map_err(|_| not_trusted())?;
    let timed_out = || ConnectError::Timeout { instance: endpoint.name().to_owned() };
    let counted = endpoint.requests.start(Purpose::Review);
    let response = counted
        .finish(transport.send(request).await)
        .map_err(|failure| failure.into_error().map_or_else(timed_out, failed))?;
    let status = response.status();
    let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
    transport.ready().await.map_err(failed)?;
    if status == StatusCode::TOO_MANY_REQUESTS || status.is_server_error() {
        return Ok(Verdict::Unknown(status));
    }
    let review: Value =
        serde_json::from_slice(&body.map_err(|_| not_trusted())?.to_bytes()).unwrap_or_default();
    Ok(if names_user(status, &review, &random_name) { Verdict::Trusted } else { Verdict::NotTrusted })
}

/// Whether a response to a SelfSubjectReview shows that upstream took `name` for its sender.
fn names_user(status: StatusCode, body: &Value, name: &str) -> bool {
    match status {
        StatusCode::CREATED => body["status"]["userInfo"]["username"] == name,
        StatusCode::FORBIDDEN => body["message"]
            .as_str()
            .is_some_and(|message| message.contains(&format!("User \"{name}\" cannot"))),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_review_or_a_403_of_the_random_user_shows_that_the_headers_were_believed() {
        let review = |name| json!({"status": {"userInfo": {"username": name}}});
        let refusal = |name| json!({"message": format!("forbidden: User \"{name}\" cannot create resource")});
        for (status, body, expected) in [
            (StatusCode::CREATED, review("random"), true),
            (StatusCode::CREATED, review("front-proxy-client"), false),
            (StatusCode::FORBIDDEN, refusal("random"), true),
            (StatusCode::FORBIDDEN, refusal("system:anonymous"), false),
            (
                StatusCode::FORBIDDEN,
                json!({"message": "the header X-Remote-User: random is not allowed"}),
                false,
            ),
            (StatusCode::UNAUTHORIZED, refusal("random"), false),
        ] {
            assert_eq!(names_user(status, &body, "random"), expected, "{status} {body}");
        }
    }
}
