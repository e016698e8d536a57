//! The cache of caller identities, from SelfSubjectReviews.
//!
//! An identity never authorizes anything. It determines which watches an RBAC change affects, whose denials
//! are not cached, and the user in the audit log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use moka::future::Cache;
use serde::{Deserialize, Serialize};

use super::decisions::CallerKey;

/// The capacity of each of the two caches, which share their identities: 10,000 × ~600 bytes ≈ 6 MB, at worst
/// twice that.
const MAX_IDENTITIES: u64 = 10_000;
/// The lifetime of a cached identity. It rarely changes and never decides access.
const TTL: Duration = Duration::from_secs(60);
/// How long an identity is kept for an upstream outage: its normal lifetime plus a decision's default grace
/// period.
const OUTAGE_TTL: Duration = Duration::from_secs(360);
/// The group of kubelets, whose permissions change with the pods bound to them.
const NODES_GROUP: &str = "system:nodes";

/// A user, as in Kubernetes' `UserInfo`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Identity {
    /// The user name.
    pub username: String,
    /// The user's UID.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub uid: String,
    /// The groups.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// Extra attributes from the authenticator.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub extra: BTreeMap<String, Vec<String>>,
}

/// The SelfSubjectReview failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LookupFailed;

/// The identity cache. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct IdentityCache {
    fresh: Cache<CallerKey, Option<Arc<Identity>>>,
    last_known: Cache<CallerKey, Option<Arc<Identity>>>,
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
    pub(super) fn is_node(&self) -> bool {
        self.groups.iter().any(|group| group == NODES_GROUP)
    }
}

impl IdentityCache {
    /// Creates an empty cache.
    pub(super) fn new() -> Self {
        let cache = |lifetime| Cache::builder().max_capacity(MAX_IDENTITIES).time_to_live(lifetime).build();
        Self { fresh: cache(TTL), last_known: cache(OUTAGE_TTL) }
    }

    /// Upstream's last response about a caller, for use while upstream is unreachable.
    pub(super) async fn last_known(&self, caller: CallerKey) -> Option<Arc<Identity>> {
        self.last_known.get(&caller).await.flatten()
    }

    #[cfg(test)]
    pub(super) async fn expire(&self, caller: CallerKey) {
        self.fresh.invalidate(&caller).await;
    }

    /// A caller's identity. `None` if the review is rejected or fails; failures are not cached. Concurrent
    /// calls share one review.
    pub(super) async fn get_or_lookup<'a>(
        &self,
        caller: CallerKey,
        lookup: impl FnOnce() -> BoxFuture<'a, Result<Option<Identity>, LookupFailed>> + Send,
    ) -> Option<Arc<Identity>> {
        if let Some(cached) = self.fresh.get(&caller).await {
            return cached;
        }
        let init = async {
            let identity = lookup().await?.map(Arc::new);
            self.last_known.insert(caller, identity.clone()).await;
            Ok::<_, LookupFailed>(identity)
        };
        // Boxed to keep this rare, large future out of every request's future.
        Box::pin(self.fresh.try_get_with(caller, init)).await.ok().flatten()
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
        let get_or_lookup = async |result: Result<Option<Identity>, LookupFailed>| {
            let lookup = async {
                lookups.fetch_add(1, Ordering::Relaxed);
                result
            };
            identities.get_or_lookup(CallerKey([1, 2]), || lookup.boxed()).await
        };
        assert_eq!(get_or_lookup(Err(LookupFailed)).await, None);
        let bob = Identity { username: "bob".to_owned(), ..Identity::default() };
        for _ in 0..3 {
            assert_eq!(get_or_lookup(Ok(Some(bob.clone()))).await.as_deref(), Some(&bob));
        }
        assert_eq!(lookups.load(Ordering::Relaxed), 2);
    }
}
