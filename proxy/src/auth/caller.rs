//! A caller, identified by its credential. Only upstream can map a token to a user.
//!
//! A credential is kept only while reviews need it and is never logged: maps are keyed by a keyed hash, and
//! `Debug` omits it.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use http::HeaderValue;
use http::header::AUTHORIZATION;
use http::request::Parts;
use weir_core::request_info::RequestInfo;
use weir_core::{bearer_token, fnv1a64};
use weir_upstream::{Affinity, is_respelled_jwt};

use super::NoPermit;
use super::certificate::CertificateUser;
use super::review::{AccessReview, ResourceAttributes};

/// A caller that upstream can authorize. A token never equals a certificate user, whatever its bytes.
#[derive(Clone, Hash)]
pub(super) enum Caller {
    /// A bearer token, as the header `Bearer TOKEN`, so that all spellings of it are one caller.
    Token(HeaderValue),
    /// A user whose client certificate weir has verified. weir reviews it with its own credentials.
    User(Arc<CertificateUser>),
}

impl Caller {
    /// The caller of a request. Fails for impersonation and for requests without a token or certificate.
    pub(super) fn of(parts: &Parts) -> Result<Self, NoPermit> {
        if parts.headers.keys().any(|name| name.as_str().starts_with("impersonate-")) {
            return Err(NoPermit::Impersonation);
        }
        Self::of_credential(parts)
    }

    /// The owner of a request's token or certificate, whoever the request impersonates.
    pub(super) fn of_credential(parts: &Parts) -> Result<Self, NoPermit> {
        if let Some(user) = parts.extensions.get::<Arc<CertificateUser>>() {
            return Ok(Self::User(user.clone()));
        }
        parts.headers.get(AUTHORIZATION).and_then(canonical).map(Self::Token).ok_or(NoPermit::NoToken)
    }

    /// The body of the access review for a request.
    pub(super) fn review(&self, info: &RequestInfo) -> Bytes {
        self.review_of(ResourceAttributes::of(info))
    }

    pub(super) fn review_of(&self, attributes: ResourceAttributes<'_>) -> Bytes {
        match self {
            Self::Token(_) => AccessReview::body(attributes, None),
            Self::User(user) => AccessReview::body(attributes, Some(&user.identity())),
        }
    }

    /// A copy for long-term storage. A request's header may be a slice of the connection's whole read buffer.
    pub(super) fn to_stored(&self) -> Self {
        let Self::Token(header) = self else { return self.clone() };
        let mut copy = HeaderValue::from_bytes(header.as_bytes()).unwrap_or_else(|_| header.clone());
        copy.set_sensitive(true);
        Self::Token(copy)
    }

    /// Pins a caller's reviews to one apiserver instance, and spreads callers across instances.
    pub(super) fn affinity(&self) -> Affinity {
        match self {
            Self::Token(header) => Affinity(fnv1a64(header.as_bytes())),
            Self::User(user) => user.affinity(),
        }
    }
}

/// The header `Bearer TOKEN` for the token in `header`. `None` if there is none, or if it ends in white space:
/// upstream would trim that from the new header, and authenticate another token than the request's.
/// Also `None` for a respelled JWT, whose claims weir could not read and whose revocation it would miss.
fn canonical(header: &HeaderValue) -> Option<HeaderValue> {
    const SCHEME: &[u8] = b"Bearer ";
    let token = bearer_token(header.as_bytes()).filter(|token| !is_respelled_jwt(token))?;
    if header.as_bytes().strip_prefix(SCHEME) == Some(token) {
        return Some(header.clone());
    }
    let header = HeaderValue::from_bytes(&[SCHEME, token].concat()).ok()?;
    (bearer_token(header.as_bytes()) == Some(token)).then_some(header)
}

impl fmt::Debug for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Caller")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn caller(name: &'static str, value: &'static str) -> Result<Caller, NoPermit> {
        let request = http::Request::builder().header(name, value).body(()).unwrap();
        Caller::of(&request.into_parts().0)
    }

    fn header(caller: &Caller) -> &HeaderValue {
        let Caller::Token(header) = caller else { panic!("a user") };
        header
    }

    #[test]
    fn only_bearer_tokens_without_impersonation_are_reviewed() {
        for spelling in ["Bearer t", "bEARER t", "Bearer t 1", "Bearer t\t"] {
            assert_eq!(header(&caller("authorization", spelling).unwrap()), "Bearer t", "{spelling:?}");
        }
        for other in
            ["Basic Ym9i", "Bearer ", "Bearer", "Bearer  t", "Bearer t\t 1", "", "Bearer eyJhIjoxfQ.e31.c2ln"]
        {
            assert_eq!(caller("authorization", other).unwrap_err(), NoPermit::NoToken, "{other:?}");
        }
        assert_eq!(caller("accept", "*/*").unwrap_err(), NoPermit::NoToken);
        assert_eq!(caller("impersonate-uid", "7").unwrap_err(), NoPermit::Impersonation);
    }

    #[test]
    fn debug_output_omits_the_credential() {
        let caller = caller("authorization", "Bearer canary").unwrap();
        let stored = caller.to_stored();
        assert_eq!(header(&stored), header(&caller));
        assert!(!format!("{caller:?} {stored:?} {:?}", header(&stored)).contains("canary"));
    }
}
