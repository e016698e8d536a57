//! Client certificate authentication, with kube-apiserver's rules: the common name is the user and the
//! organizations are the groups. Upstream trusts weir as a front proxy for these users.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use http::HeaderMap;
use http::header::{AUTHORIZATION, SEC_WEBSOCKET_PROTOCOL, UPGRADE};
use http::request::Parts;
use parking_lot::Mutex;
use weir_core::{Status, bearer_token, fnv1a64};
use weir_daemon::clients::{ChainVerification, ClientCertificate, PresentedChain};
use weir_upstream::{Affinity, InvalidRemoteUser, RemoteUser};

use super::identity::Identity;
use crate::passthrough::asks_for_upgrade;

/// DER-encoded OIDs of subject attributes.
const COMMON_NAME: &[u8] = &[0x55, 4, 3];
const ORGANIZATION: &[u8] = &[0x55, 4, 10];
/// 1.3.6.1.4.1.57683.2, Kubernetes' OID for a user's UID.
const UID: &[u8] = &[0x2b, 6, 1, 4, 1, 0x83, 0xc2, 0x53, 2];

const CREDENTIAL_ID: &str = "authentication.kubernetes.io/credential-id";
const ANONYMOUS: &str = "system:anonymous";
const AUTHENTICATED: &str = "system:authenticated";
const UNAUTHENTICATED: &str = "system:unauthenticated";
/// The prefix of a bearer token sent as a WebSocket subprotocol, by browsers that cannot set headers.
const TOKEN_PROTOCOL: &str = "base64url.bearer.authorization.k8s.io.";

/// A user authenticated by client certificate. It is stored in the request's extensions, along with the front
/// proxy identity for passthrough.
#[derive(Clone, Debug)]
pub(crate) struct CertificateUser {
    certificate: Arc<ClientCertificate>,
    identity: Arc<Identity>,
    remote: Arc<RemoteUser>,
    /// The presented chain, kept for verifying it again.
    presented: Option<Arc<PresentedChain>>,
}

/// The user of a connection's last request, which all its requests and watches share. Clones share the state.
#[derive(Clone, Debug, Default)]
pub(crate) struct ConnectionUser(Arc<Mutex<Option<Arc<CertificateUser>>>>);

/// The reason why a certificate does not authenticate a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CertificateUserError {
    /// It is untrusted or malformed.
    #[error("the certificate is not trusted")]
    Unknown,
    /// It has no common name.
    #[error("the certificate has no common name")]
    Nameless,
    /// It has several UIDs or an empty one.
    #[error("the certificate has several UIDs or an empty one")]
    Uid,
    /// Its user or group cannot be passed unchanged in front proxy headers.
    #[error(transparent)]
    NotCarried(#[from] InvalidRemoteUser),
}

/// Authenticates a request by its connection's client certificate, if any.
///
/// A valid certificate takes precedence over a token, which is removed. An invalid certificate is ignored if
/// there is a token, and otherwise returns 401.
pub(crate) fn identify(parts: &mut Parts) -> Result<(), Status> {
    let Some(presented) = parts.extensions.remove::<Arc<PresentedChain>>() else { return Ok(()) };
    let user = match presented.verify() {
        ChainVerification::Verified(certificate) => {
            parts.extensions.remove::<ConnectionUser>().unwrap_or_default().of(certificate, presented)
        }
        ChainVerification::Unknown => Err(CertificateUserError::Unknown),
    };
    match user {
        Ok(user) => {
            parts.headers.remove(AUTHORIZATION);
            parts.extensions.insert(user.remote.clone());
            parts.extensions.insert(user);
            Ok(())
        }
        Err(_) if has_token(parts) => Ok(()),
        Err(error) => {
            tracing::debug!(%error, "client certificate does not authenticate a user");
            Err(Status::new(401, "Unauthorized", "Unauthorized"))
        }
    }
}

/// Whether upstream would try a bearer token, and so cannot take the request for an anonymous one.
fn has_token(parts: &Parts) -> bool {
    let headers = &parts.headers;
    let is_bearer = headers.get(AUTHORIZATION).and_then(|value| bearer_token(value.as_bytes())).is_some();
    let is_websocket =
        headers.get(UPGRADE).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"websocket"))
            && asks_for_upgrade(parts);
    is_bearer || (is_websocket && has_protocol_token(headers))
}

/// Whether the request has a token among its WebSocket subprotocols. On an upgrade, upstream tries that token if
/// the one in `Authorization` fails.
pub(crate) fn has_protocol_token(headers: &HeaderMap) -> bool {
    let is_token =
        |protocol: &str| protocol.trim().strip_prefix(TOKEN_PROTOCOL).is_some_and(|token| !token.is_empty());
    let mut values = headers.get_all(SEC_WEBSOCKET_PROTOCOL).iter();
    // The other protocols need not be UTF-8.
    values.any(|value| String::from_utf8_lossy(value.as_bytes()).split(',').any(is_token))
}

impl ConnectionUser {
    /// The user of a certificate that has just been verified.
    fn of(
        &self,
        certificate: Arc<ClientCertificate>,
        presented: Arc<PresentedChain>,
    ) -> Result<Arc<CertificateUser>, CertificateUserError> {
        let mut last = self.0.lock();
        if let Some(user) = last.as_ref().filter(|user| Arc::ptr_eq(&user.certificate, &certificate)) {
            return Ok(user.clone());
        }
        let user = CertificateUser { presented: Some(presented), ..CertificateUser::of(certificate)? };
        Ok(last.insert(Arc::new(user)).clone())
    }
}

impl CertificateUser {
    /// The user that a certificate names. An unusable certificate is an error rather than anonymous, as
    /// upstream, where its failure as a front proxy certificate counts as an error.
    fn of(certificate: Arc<ClientCertificate>) -> Result<Self, CertificateUserError> {
        let subject = &certificate.subject;
        // Go's parser keeps the last common name.
        let name = subject.values(COMMON_NAME).next_back().filter(|name| !name.is_empty());
        let name = name.ok_or(CertificateUserError::Nameless)?;
        let organizations: Vec<&str> = subject.values(ORGANIZATION).filter(|name| !name.is_empty()).collect();
        let uid = match subject.values(UID).collect::<Vec<_>>()[..] {
            [] => None,
            [uid] if !uid.is_empty() => Some(uid),
            _ => return Err(CertificateUserError::Uid),
        };
        let credential = format!("X509SHA256={}", certificate.sha256);
        let remote = RemoteUser::new(name)?.in_groups(organizations.iter().copied())?;
        let remote = remote.with_extra(CREDENTIAL_ID, &credential)?;
        let remote = match uid {
            Some(uid) => Arc::new(remote.with_uid(uid)?),
            None => Arc::new(remote),
        };
        let is_classified = name == ANONYMOUS
            || organizations.iter().any(|group| [AUTHENTICATED, UNAUTHENTICATED].contains(group));
        let implicit_group = (!is_classified).then_some(AUTHENTICATED);
        let identity = Identity {
            username: name.to_owned(),
            uid: uid.map_or_default(str::to_owned),
            groups: organizations.into_iter().chain(implicit_group).map(str::to_owned).collect(),
            extra: BTreeMap::from([(CREDENTIAL_ID.to_owned(), vec![credential])]),
        };
        Ok(Self { certificate, identity: Arc::new(identity), remote, presented: None })
    }

    /// Pins a user's reviews to one apiserver instance.
    pub(super) fn affinity(&self) -> Affinity {
        Affinity(fnv1a64(self.certificate.sha256.as_bytes()))
    }

    /// Whether the certificate is still valid. It may have expired, or its CA may have been removed.
    pub(super) fn is_verified(&self) -> bool {
        let is_same = |verification| matches!(verification, ChainVerification::Verified(current) if current.sha256 == self.certificate.sha256);
        self.presented.as_ref().is_none_or(|presented| is_same(presented.verify()))
    }

    /// The user's identity, as a SelfSubjectReview would report it.
    pub(super) fn identity(&self) -> Arc<Identity> {
        self.identity.clone()
    }
}

impl PartialEq for CertificateUser {
    fn eq(&self, other: &Self) -> bool {
        self.certificate == other.certificate
    }
}

impl Eq for CertificateUser {}

impl Hash for CertificateUser {
    /// The certificate determines the identity.
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.certificate.sha256.hash(state);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use weir_core::query::Query;
    use weir_core::request_info::RequestInfo;
    use weir_daemon::clients::Subject;

    use super::*;
    use crate::auth::caller::Caller;

    fn user(attributes: &[(&[u8], &str)]) -> Result<CertificateUser, CertificateUserError> {
        let attributes = attributes.iter().map(|(name, value)| (name.to_vec(), (*value).to_owned()));
        let subject = Subject::from_iter(attributes);
        CertificateUser::of(Arc::new(ClientCertificate { sha256: "ff".to_owned(), subject }))
    }

    fn valid_user(attributes: &[(&[u8], &str)]) -> CertificateUser {
        user(attributes).unwrap()
    }

    #[test]
    fn the_common_name_is_the_user_and_organizations_are_groups() {
        let bob =
            valid_user(&[(ORGANIZATION, "devs"), (COMMON_NAME, "bob"), (ORGANIZATION, "a,b"), (UID, "7")]);
        let info = RequestInfo::parse("GET", "/api/v1/pods", &Query::default()).unwrap();
        let review: Value = serde_json::from_slice(&Caller::User(bob.into()).review(&info)).unwrap();
        assert_eq!(review["kind"], "SubjectAccessReview");
        assert_eq!(
            review["spec"],
            json!({
                "user": "bob",
                "groups": ["devs", "a,b", "system:authenticated"],
                "uid": "7",
                "extra": { "authentication.kubernetes.io/credential-id": ["X509SHA256=ff"] },
                "resourceAttributes": {
                    "verb": "list", "group": "", "version": "v1", "resource": "pods", "subresource": "",
                    "namespace": "", "name": "",
                },
            })
        );
        let last = valid_user(&[(COMMON_NAME, "bob"), (COMMON_NAME, "eve")]);
        assert_eq!((last.identity.username.as_str(), last.identity.uid.as_str()), ("eve", ""));
    }

    #[test]
    fn system_authenticated_is_added_where_upstream_adds_it() {
        for (attributes, groups) in [
            (&[(COMMON_NAME, "system:anonymous")][..], &[][..]),
            (&[(COMMON_NAME, "a"), (ORGANIZATION, "system:authenticated")], &["system:authenticated"]),
            (&[(COMMON_NAME, "a"), (ORGANIZATION, "system:unauthenticated")], &["system:unauthenticated"]),
            (&[(COMMON_NAME, "a"), (ORGANIZATION, "")], &["system:authenticated"]),
        ] {
            assert_eq!(valid_user(attributes).identity.groups, groups);
        }
    }

    #[test]
    fn a_missing_name_bad_uid_or_unsafe_value_is_rejected() {
        for nameless in [&[][..], &[(COMMON_NAME, "")], &[(ORGANIZATION, "devs")]] {
            assert_eq!(user(nameless), Err(CertificateUserError::Nameless));
        }
        for attributes in [&[(UID, "1"), (UID, "2")][..], &[(UID, "")]] {
            let attributes = [&[(COMMON_NAME, "bob")][..], attributes].concat();
            assert_eq!(user(&attributes), Err(CertificateUserError::Uid));
        }
        for attributes in [&[(COMMON_NAME, "bob ")][..], &[(COMMON_NAME, "bob"), (ORGANIZATION, "a\r\nb")]] {
            assert_eq!(user(attributes), Err(CertificateUserError::NotCarried(InvalidRemoteUser)));
        }
    }

    #[test]
    fn tokens_are_detected_like_upstream() {
        let has = |name: &'static str, value: &'static str| {
            has_token(&http::Request::builder().header(name, value).body(()).unwrap().into_parts().0)
        };
        assert!(has("authorization", "bEARER x"));
        assert!(!has("sec-websocket-protocol", "v4, base64url.bearer.authorization.k8s.io.eA"), "no upgrade");
        for other in ["Basic x", "Bearer ", "Bearer  x", "Bearer", ""] {
            assert!(!has("authorization", other), "{other:?}");
        }
        for (protocols, expected) in [
            ("v4, base64url.bearer.authorization.k8s.io.eA", true),
            ("\u{e9},\u{a0}base64url.bearer.authorization.k8s.io.eA", true),
            ("v4, base64url.bearer.authorization.k8s.io.", false),
            ("v4.channel.k8s.io", false),
        ] {
            let request = http::Request::builder().header("connection", "keep-alive, Upgrade");
            let request =
                request.header(UPGRADE, "WebSocket").header(SEC_WEBSOCKET_PROTOCOL, protocols.as_bytes());
            let mut parts = request.body(()).unwrap().into_parts().0;
            assert_eq!(has_token(&parts), expected, "{protocols}");
            parts.version = http::Version::HTTP_10;
            assert!(!has_token(&parts), "upstream would not see an upgrade");
        }
    }
}
