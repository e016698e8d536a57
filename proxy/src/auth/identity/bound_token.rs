//! The objects and the time that a pod-bound service account token depends on.
//!
//! weir checks no signature. It reads a token's claims only after upstream has authenticated that token.

#[cfg(test)]
mod check;

use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::HeaderValue;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;
use weir_core::{ObjectKey, bearer_token};

/// The longest time for which one authentication counts. It bounds the delay for causes that weir cannot
/// see, such as a removed signing key.
pub(crate) const MAX_LIFETIME: Duration = Duration::from_secs(600);

/// A token that stays valid while its service account and its pod exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BoundToken {
    pub(crate) account: ObjectKey,
    pub(crate) account_uid: String,
    pub(crate) pod: ObjectKey,
    pub(crate) pod_uid: String,
    /// When upstream has to authenticate the token again.
    pub(crate) expires_at: Instant,
}

#[derive(Deserialize)]
struct Claims {
    exp: u64,
    #[serde(rename = "kubernetes.io")]
    private: PrivateClaims,
}

/// An unknown claim may bind the token to a further object.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PrivateClaims {
    namespace: String,
    serviceaccount: Reference,
    pod: Reference,
    /// Upstream does not check the node of a pod-bound token.
    #[serde(rename = "node")]
    _node: Option<serde::de::IgnoredAny>,
    #[serde(rename = "warnafter")]
    _warn_after: Option<serde::de::IgnoredAny>,
}

#[derive(Deserialize)]
struct Reference {
    name: String,
    uid: String,
}

impl BoundToken {
    /// Reads the token in an `Authorization` header that was sent upstream at `sent_at`, which is `wall_time`
    /// on the system clock. `None` unless it is an unexpired JWT that is bound to a pod.
    pub(crate) fn parse(header: &HeaderValue, sent_at: Instant, wall_time: SystemTime) -> Option<Self> {
        let Claims { exp, private } = claims(header)?;
        let since_epoch = wall_time.duration_since(SystemTime::UNIX_EPOCH).ok()?;
        let remaining = Duration::from_secs(exp).checked_sub(since_epoch)?;
        let PrivateClaims { namespace, serviceaccount, pod, .. } = private;
        Some(Self {
            account: ObjectKey::new(&namespace, &serviceaccount.name),
            account_uid: serviceaccount.uid,
            pod: ObjectKey::new(&namespace, &pod.name),
            pod_uid: pod.uid,
            expires_at: sent_at + remaining.min(MAX_LIFETIME),
        })
    }

    /// The user name of the token's service account.
    pub(crate) fn username(&self) -> String {
        format!("system:serviceaccount:{}:{}", self.account.namespace(), self.account.name())
    }
}

/// The claims of the JWT in an `Authorization` header.
pub(crate) fn claims<T: DeserializeOwned>(header: &HeaderValue) -> Option<T> {
    let token = bearer_token(header.as_bytes())?;
    let [_, payload, _] = token.splitn(4, |byte| *byte == b'.').collect::<Vec<_>>()[..] else { return None };
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(payload).ok()?).ok()
}

/// The header of a token for the account `harbor/agent` and the pod `harbor/crane`, with `more` private claims.
#[cfg(test)]
pub(crate) fn test_header(exp: u64, more: &str) -> HeaderValue {
    let claims = format!(
        r#"{{"exp":{exp},"kubernetes.io":{{"namespace":"harbor","serviceaccount":{{"name":"agent","uid":"a1"}},
        "pod":{{"name":"crane","uid":"p1"}}{more}}}}}"#
    );
    format!("Bearer e30.{}.c2ln", URL_SAFE_NO_PAD.encode(claims)).parse().unwrap()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lifetime(header: &HeaderValue) -> Option<Duration> {
        let now = Instant::now();
        let token = BoundToken::parse(header, now, SystemTime::UNIX_EPOCH + Duration::from_secs(1_000))?;
        Some(token.expires_at - now)
    }

    #[test]
    fn a_token_counts_until_it_expires_and_for_ten_minutes_at_most() {
        assert_eq!(lifetime(&test_header(1_030, "")), Some(Duration::from_secs(30)));
        let projected = r#","node":{"name":"n1","uid":"7"},"warnafter":4600"#;
        assert_eq!(lifetime(&test_header(u64::MAX, projected)), Some(MAX_LIFETIME));
        assert_eq!(lifetime(&test_header(999, "")), None);
    }

    #[test]
    fn other_tokens_and_further_bindings_are_not_pod_bound() {
        assert_eq!(lifetime(&test_header(2_000, r#","secret":{"name":"s","uid":"1"}"#)), None);
        for other in ["Bearer opaque", "Bearer a.b.c", "Bearer e30.e30.e30", "Bearer"] {
            assert_eq!(lifetime(&HeaderValue::from_static(other)), None, "{other}");
        }
    }

    #[test]
    fn seeds_are_parsed() {
        crate::seeds::check("token", check::check);
    }
}
