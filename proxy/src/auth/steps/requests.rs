//! The requests that the authorizer sends upstream for a caller: access reviews, and lookups of its identity.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use http::StatusCode;
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::{debug, warn};
use weir_core::request_info::RequestInfo;
use weir_upstream::ReviewResponse;

use crate::auth::caller::Caller;
use crate::auth::decisions::{CallerKey, DecisionKey, ReviewOutcome, ReviewResult};
use crate::auth::grants::RevocationCause;
use crate::auth::identity::{Authentication, IDENTITY_TTL, LookupFailed};
use crate::auth::local::WATCH_LIMIT;
use crate::auth::{Authorizer, Identity, review};

/// The minimum interval between warnings that weir may not create SubjectAccessReviews. Every request with a
/// client certificate would trigger one.
const FORBIDDEN_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The time of the last warning that weir may not review certificate users.
#[derive(Debug, Default)]
pub(in crate::auth) struct ForbiddenWarning(Mutex<Option<Instant>>);

impl ForbiddenWarning {
    /// Whether `caller` is a certificate user and upstream has recently forbidden such reviews.
    pub(in crate::auth) fn covers(&self, caller: &Caller) -> bool {
        let is_recent = |at: Instant| at.elapsed() < 2 * FORBIDDEN_WARNING_INTERVAL;
        matches!(caller, Caller::User(_)) && self.0.lock().is_some_and(is_recent)
    }

    /// Upstream has evaluated such a review.
    fn clear(&self) {
        *self.0.lock() = None;
    }

    fn log(&self, status: StatusCode) {
        let mut logged_at = self.0.lock();
        if logged_at.is_none_or(|at| at.elapsed() >= FORBIDDEN_WARNING_INTERVAL) {
            *logged_at = Some(Instant::now());
            warn!(%status, "weir may not create subjectaccessreviews, so reads with client certificates are passed through");
        }
    }
}

impl Authorizer {
    /// Sends an access review. A kubelet's permissions change with its pods, so its denials are not cached.
    pub(in crate::auth) async fn review(
        &self,
        key: DecisionKey,
        caller: &Caller,
        info: &RequestInfo,
    ) -> ReviewResult {
        let response = match self.decisions.has(key) {
            true => self.send_review_unless_hung(caller, caller.review(info)).await,
            false => self.send_review(caller, caller.review(info)).await,
        };
        let response = match response {
            Ok(response) => response,
            Err(outcome) => return ReviewResult { reviewed: outcome, reason: None },
        };
        let outcome = review::outcome(&response);
        if outcome != ReviewOutcome::Denied || !response.status.is_success() {
            let needs_reason = self.audit_policy.names(&info.group_version_resource());
            return ReviewResult {
                reviewed: outcome,
                reason: needs_reason.then(|| review::reason(&response)).flatten(),
            };
        }
        let identity = self.lookup_identity(self.decisions.caller_key(caller), caller).await;
        let is_node = identity.is_some_and(|identity| identity.is_node());
        ReviewResult { reviewed: if is_node { ReviewOutcome::DeniedNow } else { outcome }, reason: None }
    }

    pub(in crate::auth) async fn send_review(
        &self,
        caller: &Caller,
        review: Bytes,
    ) -> Result<ReviewResponse, ReviewOutcome> {
        let response = match caller {
            Caller::Token(token) => self.upstream.review(token, review, caller.affinity()).await,
            // Upstream sees only the user name, and would keep allowing an invalid certificate.
            Caller::User(user) if !user.is_verified() => return Err(ReviewOutcome::Denied),
            Caller::User(user) => self.upstream.review_subject(review, user.affinity()).await,
        };
        let response = response.map_err(|error| {
            debug!(error = &error as &dyn std::error::Error, "access review failed");
            if self.upstream.is_outage(&error) {
                ReviewOutcome::Unreachable
            } else {
                ReviewOutcome::Undecided
            }
        })?;
        let uses_own_credentials = matches!(caller, Caller::User(_));
        if uses_own_credentials
            && [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&response.status)
        {
            self.forbidden_warning.log(response.status);
            return Err(ReviewOutcome::Undecided);
        }
        if uses_own_credentials && response.status.is_success() {
            self.forbidden_warning.clear();
        }
        if review::is_from_gateway(&response) {
            return Err(ReviewOutcome::Unreachable);
        }
        self.on_status(caller, response.status).await;
        Ok(response)
    }

    /// Sends a review whose caller has an earlier decision to fall back on, and gives up early if upstream
    /// hangs.
    pub(in crate::auth) async fn send_review_unless_hung(
        &self,
        caller: &Caller,
        review: Bytes,
    ) -> Result<ReviewResponse, ReviewOutcome> {
        tokio::select! {
            biased;
            response = self.send_review(caller, review) => response,
            () = self.upstream.unresponsive() => Err(ReviewOutcome::Unreachable),
        }
    }

    /// Handles upstream's status for a credential. A 401 evicts its identity and decisions, and revokes all
    /// its watch grants.
    async fn on_status(&self, caller: &Caller, status: StatusCode) {
        if status == StatusCode::UNAUTHORIZED {
            let caller_key = self.decisions.caller_key(caller);
            // Evict before ending watches, so that a client that reconnects immediately gets no cached allow.
            self.decisions.revoke(caller_key);
            self.record_revoked(self.grants.revoke_caller(caller_key), RevocationCause::Denied);
            self.identities.evict(caller_key).await;
        }
    }

    /// The caller's identity, cached for longer than a decision may rest on it.
    async fn lookup_identity(&self, caller_key: CallerKey, caller: &Caller) -> Option<Arc<Identity>> {
        self.authenticate(caller_key, caller, IDENTITY_TTL).await.ok()?.identity.clone()
    }

    /// Authenticates a caller, unless that was done within `max_age` or its token is still bound to its pod.
    pub(in crate::auth) async fn authenticate(
        &self,
        caller_key: CallerKey,
        caller: &Caller,
        max_age: Duration,
    ) -> Result<Arc<Authentication>, LookupFailed> {
        let is_usable = |known: &Authentication| self.is_usable(caller_key, known, max_age);
        self.authenticate_unless(caller_key, caller, is_usable).await
    }

    /// Authenticates a caller, unless `is_usable` accepts its last authentication.
    pub(in crate::auth) async fn authenticate_unless(
        &self,
        caller_key: CallerKey,
        caller: &Caller,
        is_usable: impl FnOnce(&Authentication) -> bool + Send,
    ) -> Result<Arc<Authentication>, LookupFailed> {
        let token = match caller {
            Caller::Token(token) => token,
            Caller::User(user) => return Ok(Authentication::of_certificate(user.identity(), Instant::now())),
        };
        let lookup = async {
            let sent_at = Instant::now();
            let response = self.upstream.self_subject_review(token, caller.affinity()).await;
            let response = response.map_err(|_| LookupFailed)?;
            self.on_status(caller, response.status).await;
            let identity = match response.status {
                status if status.is_success() => Identity::of_review(&response.body),
                StatusCode::TOO_MANY_REQUESTS => return Err(LookupFailed),
                status if status.is_client_error() => None,
                _ => return Err(LookupFailed),
            };
            Ok(Authentication::of_token(token, identity, sent_at))
        };
        self.identities.get_or_lookup(caller_key, is_usable, || lookup.boxed()).await
    }

    /// Whether an authentication is younger than `max_age` or still bound to its pod, and no 401 has followed.
    pub(in crate::auth) fn is_usable(
        &self,
        caller_key: CallerKey,
        known: &Authentication,
        max_age: Duration,
    ) -> bool {
        let is_revoked =
            known.identity.is_some() && self.decisions.is_revoked_since(caller_key, known.sent_at);
        !is_revoked
            && (known.sent_at.elapsed() < max_age
                || self.local.is_still_bound(known, WATCH_LIMIT, Instant::now()))
    }
}
