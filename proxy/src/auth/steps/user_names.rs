//! The user of a request, where no permit rests on it: for logs, for the audit, for flow control and for the names in a shard prefix.
//!
//! A token's user comes only from a SelfSubjectReview of that token. Neither its claims nor the success of a
//! request show who sent it: upstream answers `OPTIONS *` to anyone, and a request can have a second token.

use std::sync::Arc;
use std::time::Duration;

use http::request::Parts;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::auth::caller::Caller;
use crate::auth::certificate::has_protocol_token;
use crate::auth::identity::{Authentication, IDENTITY_TTL};
use crate::auth::{Authorizer, Identity, NoPermit, Permit};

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
        self.last_user(&credential?.0).await
    }

    /// The user of a permit, for the audit. If the user is unknown, waits up to `wait` for the token's lookup.
    pub(crate) async fn user_of(&self, permit: &Permit, wait: Duration) -> Option<Arc<Identity>> {
        if let Some(user) = permit.authentication.as_ref().and_then(|known| known.identity.clone()) {
            return Some(user);
        }
        if let Some(user) = self.last_user(&permit.caller).await {
            return Some(user);
        }
        let lookup = async { self.start_user_lookup(&permit.caller).await?.await.ok()? };
        match Box::pin(timeout(wait, lookup)).await {
            Ok(Some(user)) => Some(user),
            // The lookup may have ended since the first look into the cache.
            Ok(None) | Err(_) => self.last_user(&permit.caller).await,
        }
    }

    pub(in crate::auth) async fn last_user(&self, caller: &Caller) -> Option<Arc<Identity>> {
        match caller {
            Caller::User(user) => Some(user.identity()),
            Caller::Token(_) => {
                self.identities.last(self.decisions.caller_key(caller)).await?.identity.clone()
            }
        }
    }

    /// Looks up a token's user, unless upstream has responded about it lately. The lookup has a task of its own and no place in the
    /// review limiter, so a slow lookup delays no review, and outlasts the reads that give up on it.
    pub(in crate::auth) async fn start_user_lookup(
        &self,
        caller: &Caller,
    ) -> Option<oneshot::Receiver<Option<Arc<Identity>>>> {
        let Caller::Token(_) = caller else { return None };
        let caller_key = self.decisions.caller_key(caller);
        // A refusal is kept only as long as a denial, since a starting apiserver refuses everybody.
        let refusal_ttl = self.decisions.limits().denied;
        let is_usable = move |known: &Authentication| match known.identity {
            Some(_) => !known.is_outdated(),
            None => known.sent_at.elapsed() < refusal_ttl,
        };
        if self.identities.last(caller_key).await.is_some_and(|known| is_usable(&known)) {
            return None;
        }
        let (sender, user) = oneshot::channel();
        let (this, caller) = (self.clone(), caller.to_stored());
        self.upstream.lifecycle().spawn_until_shutdown("user lookup", async move {
            let known = Box::pin(this.authenticate_unless(caller_key, &caller, is_usable)).await;
            // No read waits for a user who is known already.
            let _ = sender.send(known.ok().and_then(|known| known.identity.clone()));
        });
        Some(user)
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
