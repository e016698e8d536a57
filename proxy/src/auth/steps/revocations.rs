//! Finds the open watches whose review should not wait for the next round: weir has seen the end of something that they may
//! rest on, or it cannot see such ends.

use std::time::Duration;

use tokio::time::Instant;

use super::grace::Claims;
use crate::auth::Authorizer;
use crate::auth::caller::Caller;
use crate::auth::decisions::CallerKey;

/// An allow that comes this soon after a revocation proves nothing, since it may be from an apiserver that lags.
const UPSTREAM_LAG: Duration = Duration::from_secs(30);

impl Authorizer {
    /// Brings forward a caller's reviews and authentication, where its credential or a permission may have ended.
    pub(in crate::auth) fn hasten_possibly_revoked(&self, caller_key: CallerKey, caller: &Caller) {
        self.follow_pod_of(caller);
        let claims = Claims::of(caller);
        let is_certificate_invalid = matches!(caller, Caller::User(user) if !user.is_verified());
        let known_upstream = |at: Instant| at.checked_sub(UPSTREAM_LAG).unwrap_or(at);
        let has_credential_ended =
            |allowed_at| is_certificate_invalid || self.has_token_ended(&claims, known_upstream(allowed_at));
        self.grants.hasten_authentication_if(caller_key, has_credential_ended);
        self.grants.hasten_reviews_if(caller_key, Instant::now(), |user, read, namespace, allowed_at| {
            has_credential_ended(allowed_at)
                || self.local.may_have_lost(user, read, namespace, known_upstream(allowed_at))
        });
    }

    /// Brings forward all of a caller's reviews, and its authentication.
    pub(in crate::auth) fn hasten_all(&self, caller_key: CallerKey) {
        self.grants.hasten_authentication_if(caller_key, |_| true);
        self.grants.hasten_reviews_if(caller_key, Instant::now(), |_, _, _, _| true);
    }
}
