//! Has pod-bound tokens authenticated again after an apiserver has restarted, since it may have lost a signing key.
//!
//! A token works until its check, so that a restart sends no herd of reviews upstream. weir keeps a token only while it
//! has an open watch, so any other token is checked after its next request.

use tokio::time::Instant;

use super::requests::OnRefusal;
use crate::auth::Authorizer;
use crate::auth::caller::Caller;
use crate::auth::decisions::CallerKey;
use crate::auth::identity::Authentication;

impl Authorizer {
    /// Queues the check of a request's token, if it needs one.
    pub(in crate::auth) fn check_token_after_restart(
        &self,
        caller_key: CallerKey,
        caller: &Caller,
        known: &Authentication,
    ) {
        if known.bound.is_some() && self.last_restart().is_some_and(|at| known.sent_at < at) {
            self.grants.queue_token(caller_key, caller);
        }
    }

    /// Queues the checks that the tokens of open watches need.
    pub(in crate::auth) fn check_watchers_after_restart(&self) {
        if let Some(restarted_at) = self.last_restart() {
            self.grants.queue_tokens_from_before(restarted_at);
        }
    }

    /// Authenticates a token, unless that was done since the last restart. A 401 ends its watches. Any other
    /// error says nothing about the token, which stays due for a check.
    pub(in crate::auth) async fn check_token(&self, caller_key: CallerKey, caller: &Caller) {
        let restarted_at = self.upstream.restarted_at();
        let is_usable = |known: &Authentication| Some(known.sent_at) >= restarted_at;
        let checked = self.authenticate_unless(caller_key, caller, is_usable, OnRefusal::Fail).await;
        if let Ok(authentication) = checked {
            self.grants.set_authentication(caller_key, authentication);
            self.reevaluate(caller_key, None);
        }
        self.grants.on_token_checked(caller_key);
    }

    /// `None` during an outage, in which no check could succeed.
    fn last_restart(&self) -> Option<Instant> {
        self.upstream.restarted_at().filter(|_| !self.upstream.is_suspect() && !self.upstream.is_restarting())
    }
}
