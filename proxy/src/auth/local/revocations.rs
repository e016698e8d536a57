//! The removals that weir has seen lately. They end the cached allows that may rest on them, and their grace. They
//! outlast the indexes, which an outage can drop. The caller supplies the time.

use std::hash::{BuildHasher, RandomState};
use std::num::NonZeroUsize;
use std::time::Duration;

use lru::LruCache;
use tokio::time::Instant;

use crate::auth::grants::{RBAC_SETTLE_TIME, RbacChange, Subject};
use crate::auth::identity::Identity;

/// 100,000 × ~80 bytes = 8 MB. The oldest is evicted, and then counts against every allow from before it.
const MAX_REVOCATIONS: NonZeroUsize = NonZeroUsize::new(100_000).expect("it is not zero");
/// How long upstream still accepts a token whose pod or service account is gone.
const TOKEN_CACHE_TIME: Duration = Duration::from_secs(10);

/// An object or subject that has lost something. A scope is a namespace, or `None` for the cluster.
#[derive(Hash)]
pub(in crate::auth) enum Revoked<'a> {
    /// A subject of an RBAC change, in its scope.
    Subject(&'a Subject, Option<&'a str>),
    /// The scope of any RBAC change, for callers whose identity is unknown.
    Scope(Option<&'a str>),
    /// A pod or service account, which ends the tokens that are bound to it.
    Uid(&'a str),
    /// A pod that has begun to terminate. Its tokens end a minute after its grace period, which can have any length
    /// and ends without an event, so this counts against later allows too.
    TerminatingPod(&'a str),
    /// A node that has lost a pod, and perhaps its access to that pod's namespace.
    Node { name: &'a str, namespace: &'a str },
    /// The pods that were deleted before the pod index was loaded. Any node may have lost one.
    UnseenPods,
}

#[derive(Debug)]
pub(in crate::auth) struct Revocations {
    hasher: RandomState,
    /// By a keyed hash of [`Revoked`], the time from which upstream's decisions reflect it.
    settled_at: LruCache<u64, Instant>,
    /// The latest such time that was evicted.
    evicted: Option<Instant>,
    /// The latest such time of all.
    latest: Option<Instant>,
}

impl Default for Revocations {
    fn default() -> Self {
        Self {
            hasher: RandomState::new(),
            settled_at: LruCache::sparse(MAX_REVOCATIONS),
            evicted: None,
            latest: None,
        }
    }
}

impl Revocations {
    pub(in crate::auth) fn record(&mut self, revoked: &Revoked<'_>, now: Instant) {
        let delay = if matches!(revoked, Revoked::Uid(_)) { TOKEN_CACHE_TIME } else { RBAC_SETTLE_TIME };
        let key = self.hasher.hash_one(revoked);
        let evicted = self.settled_at.push(key, now + delay).filter(|(other, _)| *other != key);
        self.latest = self.latest.max(Some(now + delay));
        self.evicted = self.evicted.max(evicted.map(|(_, settled_at)| settled_at));
    }

    pub(in crate::auth) fn record_change(&mut self, change: &RbacChange, now: Instant) {
        let scope = change.namespace.as_deref();
        self.record(&Revoked::Scope(scope), now);
        for subject in &change.subjects {
            self.record(&Revoked::Subject(subject, scope), now);
        }
    }

    /// Whether an allow may have been given without regard to any revocation.
    pub(in crate::auth) fn any_follows(&self, allowed_at: Instant) -> bool {
        self.latest.is_some_and(|settled_at| allowed_at < settled_at)
    }

    /// Whether an allow may have been given without regard to this revocation.
    pub(in crate::auth) fn follows(&self, revoked: &Revoked<'_>, allowed_at: Instant) -> bool {
        let settled_at = self.settled_at.peek(&self.hasher.hash_one(revoked)).copied();
        (settled_at.is_some() && matches!(revoked, Revoked::TerminatingPod(_)))
            || settled_at.max(self.evicted).is_some_and(|settled_at| allowed_at < settled_at)
    }

    /// Like [`Self::follows`], for any RBAC change that affects a user's reads in `namespace`.
    pub(super) fn change_follows(
        &self,
        user: Option<&Identity>,
        namespace: &str,
        allowed_at: Instant,
    ) -> bool {
        let scopes = [None, Some(namespace)];
        let Some(user) = user else {
            return scopes.into_iter().any(|scope| self.follows(&Revoked::Scope(scope), allowed_at));
        };
        let groups = user.groups.iter().map(|group| Subject::Group(group.as_str().into()));
        groups.chain([Subject::User(user.username.as_str().into()), Subject::Anyone]).any(|subject| {
            scopes.into_iter().any(|scope| self.follows(&Revoked::Subject(&subject, scope), allowed_at))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_evicted_revocation_still_counts_against_earlier_allows() {
        let now = Instant::now();
        let settled_at = LruCache::new(NonZeroUsize::MIN);
        let mut revocations = Revocations { settled_at, ..Revocations::default() };
        for _ in 0..2 {
            revocations.record(&Revoked::Uid("first"), now);
        }
        assert!(!revocations.follows(&Revoked::Uid("second"), now));
        revocations.record(&Revoked::Uid("second"), now);
        assert!(revocations.follows(&Revoked::Uid("first"), now));
        assert!(!revocations.follows(&Revoked::Uid("first"), now + TOKEN_CACHE_TIME));
    }
}
