//! The method names of release 0.1 in `auth`.

use std::hash::Hash;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use http::request::Parts;
use weir_core::GroupResource;
use weir_core::request_info::RequestInfo;

use crate::audited::AuditPolicy;
use crate::auth::decisions::{CallerKey, DecisionCache, DecisionKey, ReviewResult, Verdict};
use crate::auth::{Authorizer, DecisionLimits, Identity, Permit, RecheckLimits, WatchGrant};

impl Authorizer {
    #[doc(hidden)]
    #[must_use]
    pub fn remembering(self, limits: DecisionLimits) -> Self {
        self.with_decision_limits(limits)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn explaining(self, policy: AuditPolicy) -> Self {
        self.with_audit_policy(policy)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn rechecked(self, limits: RecheckLimits) -> Self {
        self.with_recheck_limits(limits)
    }

    #[doc(hidden)]
    pub fn has_standing(&self, parts: &Parts) -> bool {
        self.has_watch_grant(parts)
    }

    #[doc(hidden)]
    pub fn standing(&self, permit: &Permit, info: &RequestInfo) -> WatchGrant {
        self.watch_grant(permit, info)
    }

    #[doc(hidden)]
    pub async fn holder(&self, permit: &Permit) -> Option<Arc<Identity>> {
        self.identity(permit).await
    }
}

impl WatchGrant {
    #[doc(hidden)]
    pub fn poll_lost(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.poll_revoked(context)
    }
}

impl DecisionCache {
    #[doc(hidden)]
    pub fn question(&self, request: &impl Hash) -> DecisionKey {
        self.key(request)
    }

    #[doc(hidden)]
    pub fn caller(&self, credential: &impl Hash) -> CallerKey {
        self.caller_key(credential)
    }

    #[doc(hidden)]
    pub async fn decide<'a>(
        &self,
        (key, caller): (DecisionKey, impl Fn() -> CallerKey + Send + Sync),
        review: impl FnOnce() -> BoxFuture<'a, ReviewResult> + Send,
    ) -> Verdict {
        self.get_or_review(key, caller, review).await
    }
}

impl AuditPolicy {
    #[doc(hidden)]
    pub fn names(&self, resource: &GroupResource) -> bool {
        self.covers_group_resource(resource)
    }
}
