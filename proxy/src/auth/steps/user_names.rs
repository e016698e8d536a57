//! The user of a request, where no permit rests on it: for logs, for the default audit, for flow control and for the names in a shard prefix.
//!
//! A token's user comes only from a SelfSubjectReview of that token. Neither its claims nor the success of a
//! request show who sent it: upstream answers `OPTIONS *` to anyone, and a request can have a second token.

use std::sync::Arc;

use http::request::Parts;
use weir_daemon::Lifecycle;

use crate::auth::caller::Caller;
use crate::auth::certificate::has_protocol_token;
use crate::auth::decisions::CallerKey;
use crate::auth::identity::IDENTITY_TTL;
use crate::auth::{Authorizer, Identity, NoPermit, Permit};

/// The credential of a request, kept until its response.
#[derive(Debug)]
pub(crate) struct Credential(Caller);

/// The holder of a permit, as far as weir knows it without a request.
#[derive(Debug)]
pub(crate) enum PermitUser {
    Known(Arc<Identity>),
    /// Upstream has refused to name the token's user, as a starting apiserver does. An old refusal comes with a new lookup.
    Refused(Option<Box<UserLookup>>),
    Unknown(Box<UserLookup>),
}

/// A token whose user upstream has not named yet.
#[derive(Debug)]
pub(crate) struct UserLookup {
    authorizer: Authorizer,
    caller_key: CallerKey,
    caller: Caller,
}

impl UserLookup {
    pub(crate) fn key(&self) -> CallerKey {
        self.caller_key
    }

    pub(crate) fn lifecycle(&self) -> &Lifecycle {
        self.authorizer.upstream.lifecycle()
    }

    /// Asks upstream, unless another request has done so meanwhile. `None` after a failure, and `Some(None)` after a refusal.
    pub(crate) async fn send(&self) -> Option<Option<Arc<Identity>>> {
        let Self { authorizer, caller_key, caller } = self;
        if authorizer.upstream.is_restarting() {
            return None;
        }
        let authentication = authorizer.authenticate(*caller_key, caller, IDENTITY_TTL).await.ok()?;
        // Its open watches then need no lookup of their own.
        authorizer.grants.set_authentication(*caller_key, authentication.clone());
        Some(authentication.identity.clone())
    }
}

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

    /// Like [`Self::known_user`], for the holder of a permit.
    pub(crate) async fn user_of(&self, permit: &Permit) -> PermitUser {
        let Permit { caller, caller_key, authentication, .. } = permit;
        let known = match (caller, authentication) {
            (Caller::User(user), _) => return PermitUser::Known(user.identity()),
            (Caller::Token(_), Some(known)) => Some(known.clone()),
            (Caller::Token(_), None) => self.identities.last(*caller_key).await,
        };
        let lookup = || {
            Box::new(UserLookup {
                authorizer: self.clone(),
                caller_key: *caller_key,
                caller: caller.to_stored(),
            })
        };
        let Some(known) = known else { return PermitUser::Unknown(lookup()) };
        match &known.identity {
            Some(user) => PermitUser::Known(user.clone()),
            None => PermitUser::Refused((known.sent_at.elapsed() >= IDENTITY_TTL).then(lookup)),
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
