//! The user of a request, where no permit rests on it: for logs and for the names in a shard prefix.
//!
//! A token's user comes only from a SelfSubjectReview of that token. Neither its claims nor the success of a
//! request show who sent it: upstream answers `OPTIONS *` to anyone, and a request can have a second token.

use std::sync::Arc;

use http::HeaderMap;
use http::header::SEC_WEBSOCKET_PROTOCOL;
use http::request::Parts;

use super::caller::Caller;
use super::{Authorizer, Identity};

/// The credential of a request, kept until its response.
#[derive(Debug)]
pub(crate) struct Credential(Caller);

impl Credential {
    /// `None` if the request is anonymous, or if upstream may authenticate it by another token.
    pub(crate) fn of(parts: &Parts) -> Option<Self> {
        let caller = Caller::of_credential(parts).ok()?;
        (matches!(caller, Caller::User(_)) || !has_protocol_token(&parts.headers)).then_some(Self(caller))
    }
}

/// Whether the request may have a token among its WebSocket subprotocols. Upstream tries that token if the one
/// in `Authorization` fails.
pub(crate) fn has_protocol_token(headers: &HeaderMap) -> bool {
    const PREFIX: &[u8] = b"base64url.bearer.authorization.k8s.io.";
    let mut values = headers.get_all(SEC_WEBSOCKET_PROTOCOL).iter();
    values.any(|value| value.as_bytes().windows(PREFIX.len()).any(|text| text == PREFIX))
}

impl Authorizer {
    /// The user of a certificate, or the one that upstream has last named for a token. Sends no request.
    pub(crate) async fn known_user(&self, Credential(caller): &Credential) -> Option<Arc<Identity>> {
        match caller {
            Caller::User(user) => Some(user.identity()),
            Caller::Token(_) => {
                self.identities.last(self.decisions.caller_key(caller)).await?.identity.clone()
            }
        }
    }
}
