//! Puts new requests and open watches to the local authorizer, with the identities that upstream has given.

use std::sync::Arc;

use http::request::Parts;
use tokio::time::Instant;
use weir_core::GroupVersionResource;
use weir_core::request_info::{RequestInfo, Verb};

use crate::auth::caller::Caller;
use crate::auth::chain::UpstreamAuthorizers;
use crate::auth::decisions::{CallerKey, DecisionKey};
use crate::auth::grants::{Credential, Evaluation, LocalGrant, RbacChange};
use crate::auth::identity::{Authentication, IDENTITY_TTL};
use crate::auth::local::{REQUEST_LIMIT, Readiness, WATCH_LIMIT};
use crate::auth::review::attributes::Attributes;
use crate::auth::tasks::cross_check::Sample;
use crate::auth::{Authorizer, NoPermit, Permit, SlowReview};

impl Authorizer {
    /// Records that a mirror of this resource is running. Some of upstream's rules exist only with their resource.
    pub(crate) fn record_served(&self, resource: &GroupVersionResource) {
        self.local.record_served(resource);
    }

    /// The attributes of a read that may be decided locally. An audit event needs upstream's reason.
    pub(in crate::auth) fn local_attributes(&self, info: &RequestInfo) -> Option<Attributes> {
        if self.local.configured() == UpstreamAuthorizers::None
            || self.audit_policy.names(&info.group_version_resource())
        {
            return None;
        }
        Attributes::of(info)
    }

    /// Authorizes a request without any request to upstream, so a token must be known already.
    pub(crate) async fn authorize_without_review(&self, parts: &Parts, info: &RequestInfo) -> Option<Permit> {
        let caller = Caller::of(parts).ok().filter(|_| !self.local.chain().is_none())?;
        let caller_key = self.decisions.caller_key(&caller);
        if let Caller::Token(_) = caller {
            let known = self.identities.last(caller_key).await?;
            if !self.is_current(&known, Instant::now()) {
                // Frequent requests make the inputs current, on which a pod-bound token rests.
                self.local.on_request(Instant::now());
                return None;
            }
        }
        let key = self.decision_key(caller_key, info);
        self.authorize_locally(key, caller_key, &caller, parts, info, &SlowReview::never()).await.ok()?
    }

    /// Authorizes a request without an access review. `None` if it needs one.
    pub(in crate::auth) async fn authorize_locally(
        &self,
        key: DecisionKey,
        caller_key: CallerKey,
        caller: &Caller,
        parts: &Parts,
        info: &RequestInfo,
        slow: &SlowReview,
    ) -> Result<Option<Permit>, NoPermit> {
        let Some(read) = self.local_attributes(info) else { return Ok(None) };
        let readiness = self.local.on_request(Instant::now());
        let authentication = match readiness {
            Readiness::Outdated => None,
            _ => match self.known_authentication(caller_key, caller, &read, readiness).await {
                None => Box::pin(self.authenticate_request(key, caller_key, caller, parts, slow)).await?,
                known => known,
            },
        };
        let Some(authentication) = authentication else {
            self.local.metrics.unavailable.inc();
            return Ok(None);
        };
        let now = Instant::now();
        let is_valid = self.is_current(&authentication, now)
            && !self.decisions.is_revoked_since(caller_key, authentication.sent_at);
        let user = authentication.identity.clone().filter(|_| is_valid);
        let allowed = user.and_then(|user| Some((self.local.allows_request(&user, &read, now)?, user)));
        let Some((basis, user)) = allowed else {
            match readiness {
                Readiness::Current => self.local.metrics.not_allowed.inc(),
                Readiness::CatchingUp | Readiness::Outdated => self.local.metrics.unavailable.inc(),
            };
            return Ok(None);
        };
        self.local.metrics.allowed.inc();
        self.decisions.record_local_allow(key, now).await;
        self.cross_checks.offer(|| Sample {
            caller: caller.to_stored(),
            review: caller.review(info),
            user,
            read: read.clone(),
            basis,
        });
        let authentication = Some(authentication);
        Ok(Some(Permit {
            key,
            allowed_at: now,
            caller: caller.clone(),
            caller_key,
            reason: None,
            authentication,
            read: Some(read),
            changes_allowed_until: None,
        }))
    }

    /// The authentication that a request goes on with. It may be outdated, if a new one would only add a request to
    /// the review that follows. A new token is authenticated during a catch-up too, for the caller's next requests
    /// and its watches.
    async fn known_authentication(
        &self,
        caller_key: CallerKey,
        caller: &Caller,
        read: &Attributes,
        readiness: Readiness,
    ) -> Option<Arc<Authentication>> {
        let now = Instant::now();
        if let Caller::User(user) = caller {
            return Some(Authentication::of_certificate(user.identity(), now));
        }
        let known = self.identities.last(caller_key).await?;
        let may_be_allowed =
            || known.identity.as_ref().is_some_and(|user| self.local.evaluate(user, read, now).is_some());
        let is_worth_renewing =
            || readiness == Readiness::Current && (known.is_outdated() || may_be_allowed());
        (self.is_current(&known, now) || !is_worth_renewing()).then_some(known)
    }

    /// Authenticates a request's token, unless a recent decision or an outage makes that pointless.
    async fn authenticate_request(
        &self,
        key: DecisionKey,
        caller_key: CallerKey,
        caller: &Caller,
        parts: &Parts,
        slow: &SlowReview,
    ) -> Result<Option<Arc<Authentication>>, NoPermit> {
        let now = Instant::now();
        if self.upstream.is_suspect() || self.decisions.has_verdict(key).await {
            return Ok(None);
        }
        let Some(permit) = self.acquire_review_permit(key, parts, slow).await? else { return Ok(None) };
        let (this, caller) = (self.clone(), caller.to_stored());
        let review = async move {
            tokio::select! {
                biased;
                result = this.authenticate(caller_key, &caller, this.decisions.limits().allowed) => result.ok(),
                () = this.upstream.unresponsive(), if this.decisions.has(key) => None,
            }
        };
        let authentication = self.run_review(key, Some(permit), slow, Box::pin(review)).await.flatten();
        if self.decisions.is_revoked_since(caller_key, now) {
            return Err(NoPermit::Denied);
        }
        Ok(authentication)
    }

    /// The known authentication of a reviewed watch. Inputs that are too old for a new request may still keep
    /// the watch out of the periodic round from its start.
    pub(in crate::auth) async fn known_for_watch(
        &self,
        caller: &Caller,
        info: &RequestInfo,
    ) -> Option<Arc<Authentication>> {
        if info.verb != Verb::Watch || self.local.chain().is_none() {
            return None;
        }
        if let Caller::User(user) = caller {
            return Some(Authentication::of_certificate(user.identity(), Instant::now()));
        }
        let caller_key = self.decisions.caller_key(caller);
        self.identities.last(caller_key).await.filter(|known| self.is_usable(caller_key, known, IDENTITY_TTL))
    }

    /// Whether an authentication still counts for a new request.
    fn is_current(&self, authentication: &Authentication, now: Instant) -> bool {
        // The binding is checked first, so that the pod index loads while the authentication is young.
        self.local.is_still_bound(authentication, REQUEST_LIMIT, now)
            || now < authentication.sent_at + self.decisions.limits().allowed
    }

    /// Evaluates a caller's open watches, or `only` one of them. Returns those that need no review.
    pub(in crate::auth) fn reevaluate(
        &self,
        caller_key: CallerKey,
        only: Option<DecisionKey>,
    ) -> Vec<LocalGrant> {
        let now = Instant::now();
        self.grants.reevaluate(
            caller_key,
            only,
            now,
            |user, reads| Evaluation {
                inputs: self.local.version_for(user, now),
                allowed: self.local.allows_watches(user, reads, now),
            },
            |caller, authentication| self.check_credential(caller, authentication, now),
        )
    }

    /// Confirms a caller's open watches if its credential is valid and their inputs are unchanged. Returns
    /// false if they have to be evaluated.
    pub(in crate::auth) fn confirm_unchanged(&self, caller_key: CallerKey) -> bool {
        let now = Instant::now();
        self.grants.confirm_unchanged(caller_key, now, |caller, authentication| {
            self.local.probe_for_watches(now);
            let is_valid = self.check_credential(caller, authentication, now) == Credential::Watched;
            self.local.version_for(authentication.identity.as_deref().filter(|_| is_valid)?, now)
        })
    }

    fn check_credential(&self, caller: &Caller, authentication: &Authentication, now: Instant) -> Credential {
        match caller {
            Caller::User(user) if user.is_verified() => Credential::Watched,
            Caller::User(_) => Credential::Invalid,
            Caller::Token(_) if self.local.is_still_bound(authentication, WATCH_LIMIT, now) => {
                Credential::Watched
            }
            Caller::Token(_) => Credential::Unwatched,
        }
    }

    /// Handles an RBAC change that the inputs already hold. Returns the number of reviews that became urgent.
    pub(in crate::auth) fn on_rbac_change(&self, change: &RbacChange) -> usize {
        for caller_key in self.grants.callers(change.namespace.as_deref(), |user| change.affects(user)) {
            self.reevaluate(caller_key, None);
        }
        self.grants.on_rbac_change(change, Instant::now())
    }
}
