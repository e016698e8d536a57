//! The user of a request, where no permit rests on it: for logs, for flow control and for the names in a shard prefix.
//!
//! A token's user comes only from a SelfSubjectReview of that token. Neither its claims nor the success of a
//! request show who sent it: upstream answers `OPTIONS *` to anyone, and a request can have a second token.

use std::sync::Arc;

use http::request::Parts;

use crate::auth::caller::Caller;
use crate::auth::certificate::has_protocol_token;
use crate::auth::identity::IDENTITY_TTL;
use crate::auth::{Authorizer, Identity, NoPermit};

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

impl Authorizer {
    /// The user of a certificate, or the one that upstream has last named for a token. Sends no request.
    pub(crate) async fn known_user(&self, credential: Option<&Credential>) -> Option<Arc<Identity>> {
        let Credential(caller) = credential?;
        match caller {
            Caller::User(user) => Some(user.identity()),
            Caller::Token(_) => {
                self.identities.last(self.decisions.caller_key(caller)).await?.identity.clone()
            }
        }
    }

    /// Succeeds if the request has a verified certificate or a token that upstream accepts. If upstream cannot
    /// name the token's user, its last response to that token counts.
    pub(crate) async fn require_authentication(&self, parts: &Parts) -> Result<(), NoPermit> {
        let caller = Caller::of_credential(parts)?;
        let is_accepted = || matches!(caller, Caller::User(_)) || self.upstream.has_accepted(&parts.headers);
        let was_accepted = is_accepted();
        let lookup = async {
            let _permit = match was_accepted {
                true => None,
                false => Some(self.limiter.acquire(parts.extensions.get(), false).await?),
            };
            self.authenticate(self.decisions.caller_key(&caller), &caller, IDENTITY_TTL).await.ok()
        };
        let authentication = tokio::select! {
            biased;
            authentication = lookup => authentication,
            () = self.upstream.unresponsive(), if was_accepted => None,
        };
        match authentication {
            Some(authentication) if authentication.identity.is_some() => Ok(()),
            _ if is_accepted() => Ok(()),
            Some(_) => Err(NoPermit::Denied),
            None => Err(NoPermit::Undecided),
        }
    }
}
