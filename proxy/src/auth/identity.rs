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
const IDENTITIES: u64 = 10_000;
/// The lifetime of a cached identity. It rarely changes and never decides access.
const REMEMBERED: Duration = Duration::from_secs(60);
/// How long an identity is kept for an upstream outage: its normal lifetime plus a decision's default grace
/// period.
const KEPT_FOR_OUTAGE: Duration = Duration::from_secs(360);
/// The group of kubelets, whose permissions change with the pods bound to them.
const NODES: &str = "system:nodes";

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
pub(super) struct Unsaid;

/// The identity cache. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct Identities {
    fresh: Cache<CallerKey, Option<Arc<Identity>>>,
    last_known: Cache<CallerKey, Option<Arc<Identity>>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Answer {
    status: Status,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Status {
    user_info: Identity,
}

// === impl Identity ===

impl Identity {
    /// Parses a SelfSubjectReview response.
    pub(super) fn of_review(body: &[u8]) -> Option<Self> {
        let Answer { status: Status { user_info } } = serde_json::from_slice(body).ok()?;
        Some(user_info)
    }

    /// Whether it is a kubelet.
    pub(super) fn is_node(&self) -> bool {
        self.groups.iter().any(|group| group == NODES)
    }
}

// === impl Identities ===

impl Identities {
    /// Creates an empty cache.
    pub(super) fn new() -> Self {
        let cache = |lifetime| Cache::builder().max_capacity(IDENTITIES).time_to_live(lifetime).build();
        Self { fresh: cache(REMEMBERED), last_known: cache(KEPT_FOR_OUTAGE) }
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
    pub(super) async fn who<'a>(
        &self,
        caller: CallerKey,
        ask: impl FnOnce() -> BoxFuture<'a, Result<Option<Identity>, Unsaid>> + Send,
    ) -> Option<Arc<Identity>> {
        if let Some(known) = self.fresh.get(&caller).await {
            return known;
        }
        let asked = async {
            let identity = ask().await?.map(Arc::new);
            self.last_known.insert(caller, identity.clone()).await;
            Ok::<_, Unsaid>(identity)
        };
        // Boxed to keep this rare, large future out of every request's future.
        Box::pin(self.fresh.try_get_with(caller, asked)).await.ok().flatten()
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
        let (identities, asked) = (Identities::new(), AtomicUsize::new(0));
        let who = async |answer: Result<Option<Identity>, Unsaid>| {
            let ask = async {
                asked.fetch_add(1, Ordering::Relaxed);
                answer
            };
            identities.who(CallerKey([1, 2]), || ask.boxed()).await
        };
        assert_eq!(who(Err(Unsaid)).await, None);
        let bob = Identity { username: "bob".to_owned(), ..Identity::default() };
        for _ in 0..3 {
            assert_eq!(who(Ok(Some(bob.clone()))).await.as_deref(), Some(&bob));
        }
        assert_eq!(asked.load(Ordering::Relaxed), 2);
    }
}
