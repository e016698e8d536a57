//! Limits an earlier allow. It leaves the cache once weir has seen a revocation. Its outage grace ends then too, or
//! when its token expires, and shows a new request nothing that is much newer than the allow.
//!
//! These are the revocations:
//!
//! * A review of the token got 401, or the token's pod or service account is terminating. weir sees pods and
//!   service accounts only with local authorization.
//! * An RBAC change affected the caller, or the caller is a kubelet and a pod in the read's namespace has
//!   left its node. In both cases the grace continues if weir can show that a remaining rule allows the read.
//!
//! If weir cannot tell whether a revocation affects a read, the grace of that read ends. For example, if weir
//! does not know a token's user, it cannot tell whether a deleted `RoleBinding` named that user. So any
//! removal of RBAC permissions in the read's namespace, or cluster-wide, ends the grace of that read. When
//! weir reloads its index of pods, it may have missed a pod's removal, so it treats every kubelet as if it
//! had lost a pod in every namespace.
//!
//! weir remembers the last 401 of a bounded number of credentials. Once it has forgotten a 401, no token
//! keeps its grace for an allow from before that 401.
//!
//! weir cannot see every revocation, and a proxy that has lost the apiserver may still get changes from its shard
//! nodes. So a permit in the grace covers only the changes of the 15 s after the caller was last allowed, as long as a
//! revocation can take to reach the local authorizer. Three things count as an allow: a review, current local rules, and
//! an open watch of the read that one of these has allowed, since that watch gets the changes anyway. A watch that opens in
//! the grace is no allow, or each renewal would earn the next. In a real outage no mirror advances, so every watch can be
//! renewed.

use std::time::SystemTime;

use http::request::Parts;
use serde::Deserialize;
use tokio::time::Instant;
use weir_core::request_info::{RequestInfo, Verb};

use crate::auth::caller::Caller;
use crate::auth::decisions::{CallerKey, DecisionKey, ReviewOutcome, Verdict};
use crate::auth::grants::RevocationCause;
use crate::auth::identity::bound_token;
use crate::auth::local::{REQUEST_LIMIT, Revoked};
use crate::auth::review::attributes::Attributes;
use crate::auth::{Authorizer, NoPermit, SlowReview};

/// The claims of a JWT that can end it. They are only ever a reason to refuse, so no signature is needed.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Claims {
    exp: Option<f64>,
    #[serde(rename = "kubernetes.io")]
    bindings: Bindings,
    #[serde(rename = "kubernetes.io/serviceaccount/service-account.uid")]
    legacy_account_uid: Option<String>,
}

#[derive(Default, Deserialize)]
struct Bindings {
    serviceaccount: Option<Reference>,
    pod: Option<Reference>,
}

#[derive(Deserialize)]
struct Reference {
    uid: String,
}

impl Claims {
    pub(super) fn of(caller: &Caller) -> Self {
        let Caller::Token(token) = caller else { return Self::default() };
        bound_token::claims(token).unwrap_or_default()
    }
}

impl Authorizer {
    /// Whether a cached allow stands in for a review that upstream cannot give.
    pub(in crate::auth) fn is_in_grace(&self, allowed_at: Instant) -> bool {
        allowed_at.elapsed() >= self.decisions.limits().allowed || self.upstream.is_suspect()
    }

    /// The cached decision on a read, unless it is an allow that needs a new review because of a revocation.
    pub(in crate::auth) async fn cached_verdict(
        &self,
        key: DecisionKey,
        caller_key: CallerKey,
        caller: &Caller,
        info: &RequestInfo,
    ) -> Option<Verdict> {
        let verdict = self.decisions.cached(key, || caller_key).await?;
        let may_be_revoked = verdict.reviewed == ReviewOutcome::Allowed
            && self.local.revocations().any_follows(verdict.at)
            && !self.is_in_grace(verdict.at);
        if may_be_revoked && Box::pin(self.has_seen_revocation(caller, info, verdict.at)).await {
            Box::pin(self.decisions.evict(key)).await;
            return None;
        }
        Some(verdict)
    }

    /// The time after which a read in its grace may see no change.
    pub(in crate::auth) async fn changes_allowed_until(
        &self,
        caller_key: CallerKey,
        caller: &Caller,
        info: &RequestInfo,
        allowed_at: Instant,
    ) -> Instant {
        let watch = self.decision_key(caller_key, &RequestInfo { verb: Verb::Watch, ..info.clone() });
        let by_watch = self.grants.watched_until(watch, Instant::now());
        let by_rules = self.locally_allowed_until(caller_key, caller, info, allowed_at).await;
        by_watch.max(by_rules).map_or(allowed_at, |at| at.max(allowed_at)) + REQUEST_LIMIT
    }

    /// Authorizes anew a watch that has opened in the grace. Returns the time until which it may see changes, or `None` if it is
    /// now like any other watch.
    pub(crate) async fn reauthorize_watch(
        &self,
        parts: &Parts,
        info: &RequestInfo,
    ) -> Result<Option<Instant>, NoPermit> {
        let permit = self.authorize(parts, info, &SlowReview::never()).await?;
        if permit.changes_allowed_until.is_none() {
            self.grants.count_as_allow(permit.key, permit.allowed_at);
        }
        Ok(permit.changes_allowed_until)
    }

    /// Local rules count only for a credential whose end weir would have seen.
    async fn locally_allowed_until(
        &self,
        caller_key: CallerKey,
        caller: &Caller,
        info: &RequestInfo,
        allowed_at: Instant,
    ) -> Option<Instant> {
        let read = self.local_attributes(info)?;
        if let Caller::User(user) = caller {
            return self.local.allowed_until(&user.identity(), &read, allowed_at);
        }
        let known = self.identities.last(caller_key).await?;
        let by_rules = self.local.allowed_until(known.identity.as_deref()?, &read, allowed_at);
        by_rules.min(self.local.bound_until(&known, allowed_at))
    }

    /// Whether weir knows a reason why upstream might not repeat an allow.
    pub(in crate::auth) async fn has_grace_ended(
        &self,
        caller: &Caller,
        info: &RequestInfo,
        allowed_at: Instant,
    ) -> bool {
        (matches!(caller, Caller::Token(_)) && self.decisions.may_have_forgotten_401(allowed_at))
            || self.has_seen_revocation(caller, info, allowed_at).await
    }

    async fn has_seen_revocation(&self, caller: &Caller, info: &RequestInfo, allowed_at: Instant) -> bool {
        let user = self.last_user(caller).await;
        let read = Attributes::of(info);
        self.has_token_ended(&Claims::of(caller), allowed_at)
            || self.local.may_have_lost(user.as_deref(), read.as_ref(), &info.namespace, allowed_at)
    }

    /// Applies the same rule to a caller's open watches, which upstream cannot review. A 401 has ended them already.
    pub(in crate::auth) fn end_watches_without_grace(&self, caller_key: CallerKey, caller: &Caller) {
        let claims = Claims::of(caller);
        let ended = self.grants.revoke_if(caller_key, |user, read, namespace, allowed_at| {
            self.has_token_ended(&claims, allowed_at)
                || self.local.may_have_lost(user, read, namespace, allowed_at)
        });
        self.record_revoked(ended, RevocationCause::Denied);
    }

    /// Has the pod index loaded for a kubelet or a pod-bound token that is only ever reviewed, or the removal of its
    /// pod would go unseen.
    pub(in crate::auth) fn follow_pod_of(&self, caller: &Caller) {
        let depends_on_pods = || match caller {
            Caller::User(user) => user.identity().is_node(),
            Caller::Token(_) => Claims::of(caller).bindings.pod.is_some(),
        };
        if !self.local.chain().is_none() && depends_on_pods() {
            self.local.want_pods();
        }
    }

    pub(super) fn has_token_ended(&self, claims: &Claims, allowed_at: Instant) -> bool {
        let Claims { exp, bindings: Bindings { serviceaccount, pod }, legacy_account_uid } = claims;
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64();
        let mut uids = serviceaccount.iter().chain(pod).map(|object| &object.uid).chain(legacy_account_uid);
        exp.is_some_and(|exp| exp <= now)
            || pod
                .iter()
                .any(|pod| self.local.revocations().follows(&Revoked::TerminatingPod(&pod.uid), allowed_at))
            || uids.any(|uid| self.local.revocations().follows(&Revoked::Uid(uid), allowed_at))
    }
}
