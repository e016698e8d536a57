//! Ends an allow's outage grace early, once its token has expired or weir has seen a revocation.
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

use std::time::SystemTime;

use serde::Deserialize;
use tokio::time::Instant;
use weir_core::request_info::RequestInfo;

use crate::auth::Authorizer;
use crate::auth::caller::Caller;
use crate::auth::decisions::CallerKey;
use crate::auth::grants::RevocationCause;
use crate::auth::identity::bound_token;
use crate::auth::local::Revoked;
use crate::auth::review::attributes::Attributes;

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

    /// Whether weir knows a reason why upstream might not repeat an allow.
    pub(in crate::auth) async fn has_grace_ended(
        &self,
        caller: &Caller,
        info: &RequestInfo,
        allowed_at: Instant,
    ) -> bool {
        let user = match caller {
            Caller::User(user) => Some(user.identity()),
            Caller::Token(_) => {
                let known = self.identities.last(self.decisions.caller_key(caller)).await;
                known.and_then(|known| known.identity.clone())
            }
        };
        let read = Attributes::of(info);
        self.has_token_ended(&Claims::of(caller), allowed_at)
            || (matches!(caller, Caller::Token(_)) && self.decisions.may_have_forgotten_401(allowed_at))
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
