//! Caller identities, and the cache of SelfSubjectReviews.
//!
//! The local authorizer decides by a current identity. An older one still determines which watches an RBAC
//! change affects, whose denials are not cached, and the user in the audit log.

pub(super) mod bound_token;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::future::BoxFuture;
use http::HeaderValue;
use moka::future::Cache;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use self::bound_token::BoundToken;
use super::decisions::CallerKey;

/// The cache's capacity: 50,000 pod-bound tokens of about 2 KB. An evicted caller is looked up again.
const MAX_BYTES: u64 = 100 << 20;
/// The estimated overhead of an entry, and of each text in it.
const ENTRY_BYTES: usize = 1_000;
const TEXT_BYTES: usize = 40;
/// The age up to which an identity is used where it does not decide access, other than by the audit.
pub(super) const IDENTITY_TTL: Duration = Duration::from_secs(60);
/// How long an identity is kept after its last use. It outlasts the time between two reviews of an open watch and the grace of an
/// outage after that, so that the user of every allow is known.
const IDLE_TTL: Duration = Duration::from_secs(900);
/// How long a lookup that its callers have abandoned can still be shared.
const SHARING_TTL: Duration = Duration::from_secs(1);
const POD_UID: &str = "authentication.kubernetes.io/pod-uid";
/// The extra attributes that are known not to restrict a user.
const KNOWN_EXTRA: [&str; 5] = [
    "authentication.kubernetes.io/credential-id",
    "authentication.kubernetes.io/node-name",
    "authentication.kubernetes.io/node-uid",
    "authentication.kubernetes.io/pod-name",
    POD_UID,
];
/// The group of kubelets, whose permissions change with the pods bound to them.
const NODES_GROUP: &str = "system:nodes";

/// A user, as in Kubernetes' `UserInfo`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Identity {
    /// The user name.
    pub(crate) username: String,
    /// The user's UID.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) uid: String,
    /// The groups.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) groups: Vec<String>,
    /// Extra attributes from the authenticator.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) extra: BTreeMap<String, Vec<String>>,
}

/// The result of authenticating a credential.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Authentication {
    /// `None` if upstream refused to name the caller.
    pub(super) identity: Option<Arc<Identity>>,
    /// When the SelfSubjectReview was sent, or the certificate verified.
    pub(super) sent_at: Instant,
    /// The token's bindings, if it is pod-bound.
    pub(super) bound: Option<BoundToken>,
}

/// The SelfSubjectReview failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LookupFailed;

/// The identity cache. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct IdentityCache {
    known: Cache<CallerKey, Arc<Authentication>>,
    /// Lets concurrent lookups share one review.
    in_flight: Cache<CallerKey, Arc<Authentication>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SelfSubjectReview {
    status: ReviewStatus,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ReviewStatus {
    user_info: Identity,
}

impl Identity {
    /// Parses a SelfSubjectReview response.
    pub(super) fn of_review(body: &[u8]) -> Option<Self> {
        let SelfSubjectReview { status: ReviewStatus { user_info } } = serde_json::from_slice(body).ok()?;
        Some(user_info)
    }

    /// Whether it is a kubelet.
    pub(crate) fn is_node(&self) -> bool {
        self.groups.iter().any(|group| group == NODES_GROUP)
    }

    /// Whether an authenticator has attached an attribute whose effect weir does not know.
    pub(super) fn has_unknown_extra(&self) -> bool {
        self.extra.keys().any(|key| !KNOWN_EXTRA.contains(&key.as_str()))
    }
}

impl Authentication {
    /// The estimated size in the cache. An authenticator may copy any amount of a token's text into a user.
    fn bytes(&self) -> u32 {
        let texts = self.identity.iter().flat_map(|user| {
            let extra = user.extra.iter().flat_map(|(key, values)| values.iter().chain([key]));
            user.groups.iter().chain([&user.username, &user.uid]).chain(extra)
        });
        let bytes = ENTRY_BYTES + texts.map(|text| TEXT_BYTES + text.len()).sum::<usize>();
        bytes.try_into().unwrap_or(u32::MAX)
    }

    /// Whether upstream should be asked again, even though no decision rests on the response. A user's groups can change, and a
    /// refusal can end.
    pub(super) fn is_outdated(&self) -> bool {
        self.sent_at.elapsed()
            >= if self.identity.is_some() { bound_token::MAX_LIFETIME } else { IDENTITY_TTL }
    }

    /// The authentication of a certificate that weir has just verified.
    pub(super) fn of_certificate(identity: Arc<Identity>, now: Instant) -> Arc<Self> {
        Arc::new(Self { identity: Some(identity), sent_at: now, bound: None })
    }

    /// Upstream's response about the token in `header`. The token counts as pod-bound only if that response
    /// names the account and the pod of its claims.
    pub(super) fn of_token(header: &HeaderValue, identity: Option<Identity>, sent_at: Instant) -> Self {
        let bound = identity.as_ref().and_then(|user| {
            let pod_uid = user.extra.get(POD_UID)?.first()?;
            let token = BoundToken::parse(header, sent_at, SystemTime::now())?;
            (token.pod_uid == *pod_uid && token.account_uid == user.uid && token.username() == user.username)
                .then_some(token)
        });
        Self { identity: identity.map(Arc::new), sent_at, bound }
    }
}

impl IdentityCache {
    /// Creates an empty cache.
    pub(super) fn new() -> Self {
        let builder = || {
            let weigh = |_: &CallerKey, known: &Arc<Authentication>| known.bytes();
            Cache::builder().weigher(weigh).max_capacity(MAX_BYTES)
        };
        Self {
            known: builder().time_to_idle(IDLE_TTL).build(),
            in_flight: builder().time_to_live(SHARING_TTL).build(),
        }
    }

    /// Upstream's last response about a caller, of any age.
    pub(super) async fn last(&self, caller: CallerKey) -> Option<Arc<Authentication>> {
        self.known.get(&caller).await
    }

    /// All cached authentications.
    pub(super) fn all(&self) -> impl Iterator<Item = Arc<Authentication>> {
        self.known.iter().map(|(_, known)| known)
    }

    /// Forgets a caller that got a 401.
    pub(super) async fn evict(&self, caller: CallerKey) {
        self.known.invalidate(&caller).await;
    }

    #[cfg(test)]
    pub(super) async fn expire(&self, caller: CallerKey) {
        let known = self.last(caller).await.unwrap();
        let sent_at = known.sent_at - bound_token::MAX_LIFETIME;
        self.known
            .insert(
                caller,
                Arc::new(Authentication { identity: known.identity.clone(), sent_at, bound: None }),
            )
            .await;
    }

    /// A caller's cached authentication if `is_usable` accepts it, and otherwise a new one. Failures are not
    /// cached. Concurrent calls share one review.
    pub(super) async fn get_or_lookup<'a>(
        &self,
        caller: CallerKey,
        is_usable: impl FnOnce(&Authentication) -> bool + Send,
        lookup: impl FnOnce() -> BoxFuture<'a, Result<Authentication, LookupFailed>> + Send,
    ) -> Result<Arc<Authentication>, LookupFailed> {
        if let Some(cached) = self.last(caller).await.filter(|cached| is_usable(cached)) {
            return Ok(cached);
        }
        let init = async {
            let authentication = Arc::new(lookup().await?);
            self.known.insert(caller, authentication.clone()).await;
            Ok::<_, LookupFailed>(authentication)
        };
        // Boxed to keep this rare, large future out of every request's future.
        let shared = Box::pin(async {
            let result = self.in_flight.try_get_with(caller, init).await;
            self.in_flight.invalidate(&caller).await;
            result
        });
        shared.await.map_err(|_| LookupFailed)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_self_subject_review_is_parsed() {
        let body = br#"{"kind":"SelfSubjectReview","apiVersion":"authentication.k8s.io/v1","metadata":{},"status":
            {"userInfo":{"username":"system:node:n1","uid":"7","groups":["system:nodes"],"extra":{"k":["v"]}}}}"#;
        let identity = Identity::of_review(body).unwrap();
        assert!(identity.is_node() && identity.username == "system:node:n1" && identity.extra["k"] == ["v"]);
        assert_eq!(Identity::of_review(br#"{"kind":"Status"}"#), None);
    }

    #[tokio::test]
    async fn identities_are_cached_and_failures_are_not() {
        let identities = IdentityCache::new();
        let lookups = AtomicUsize::new(0);
        let get_or_lookup = async |result: Result<Option<Identity>, LookupFailed>, is_usable: bool| {
            let lookup = async {
                lookups.fetch_add(1, Ordering::Relaxed);
                Ok(Authentication::of_token(&HeaderValue::from_static("Bearer bob"), result?, Instant::now()))
            };
            identities.get_or_lookup(CallerKey([1, 2]), |_| is_usable, || lookup.boxed()).await
        };
        assert_eq!(get_or_lookup(Err(LookupFailed), true).await, Err(LookupFailed));
        let bob = Identity { username: "bob".to_owned(), ..Identity::default() };
        for _ in 0..3 {
            assert_eq!(
                get_or_lookup(Ok(Some(bob.clone())), true).await.unwrap().identity.as_deref(),
                Some(&bob)
            );
        }
        assert_eq!(lookups.load(Ordering::Relaxed), 2);
        assert_eq!(get_or_lookup(Ok(None), false).await.unwrap().identity, None);
    }

    #[tokio::test]
    async fn large_identities_are_evicted_by_their_size() {
        let identities = IdentityCache::new();
        let user = Arc::new(Identity { groups: vec!["g".repeat(1 << 20)], ..Identity::default() });
        for number in 0..300 {
            let known = Authentication::of_certificate(user.clone(), Instant::now());
            identities.known.insert(CallerKey([number, 0]), known).await;
        }
        identities.known.run_pending_tasks().await;
        assert!((1..100).contains(&identities.known.iter().count()));
    }

    #[test]
    fn a_token_is_pod_bound_only_if_upstream_confirms_its_claims() {
        let is_bound = |username: &str, uid: &str, pod_uid: Option<&str>| {
            let extra = pod_uid.map(|uid| (POD_UID.to_owned(), vec![uid.to_owned()])).into_iter().collect();
            let user =
                Identity { username: username.to_owned(), uid: uid.to_owned(), groups: Vec::new(), extra };
            Authentication::of_token(&bound_token::test_header(u64::MAX, ""), Some(user), Instant::now())
                .bound
                .is_some()
        };
        let agent = "system:serviceaccount:harbor:agent";
        assert!(is_bound(agent, "a1", Some("p1")));
        assert!(!is_bound(agent, "a1", None) && !is_bound(agent, "a1", Some("p2")));
        assert!(!is_bound(agent, "a2", Some("p1")) && !is_bound("bob", "a1", Some("p1")));
    }
}
