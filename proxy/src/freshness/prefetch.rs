//! Prefetches a read's freshness proof while its access review is in flight, so that the two overlap.
//!
//! This leaks nothing, because data is read only with a permit. A proof does cost an upstream request, so it
//! is prefetched only for callers that already have an open watch.

use std::fmt;
use std::pin::{Pin, pin};
use std::sync::Arc;

use futures_util::FutureExt;
use http::request::Parts;
use parking_lot::Mutex;
use weir_core::interest::Scope;
use weir_core::options::{Freshness, ListAt, ListOptions, WatchIntent, WatchListGate};

use super::scope::{ReadScope, resolve_scope};
use super::{NotFresh, ProofFallback, Proved};
use crate::auth::{Authorizer, NoPermit, Permit};
use crate::freshness;
use crate::mirror::Mirror;
use crate::mirror::registry::{MirrorState, Mirrors};
use crate::request::{ReadRequest, Target};

/// A prefetched proof, if one was started.
#[derive(Debug, Default)]
pub struct PrefetchedProof(Mutex<Option<PendingProof>>);

struct PendingProof {
    mirror: Arc<Mirror>,
    scope: Scope,
    future: Pin<Box<dyn Future<Output = ProofResult> + Send>>,
    result: Option<ProofResult>,
}

type ProofResult = Result<Proved, NotFresh>;

/// Authorizes a request and prefetches its proof meanwhile. A decision that is ready immediately starts no
/// prefetch.
pub(crate) async fn authorize(
    authorizer: &Authorizer,
    mirrors: &Mirrors,
    parts: &Parts,
    request: &ReadRequest,
) -> (Result<Permit, NoPermit>, PrefetchedProof) {
    let mut decision = pin!(authorizer.authorize(parts, &request.info));
    if let Some(decision) = decision.as_mut().now_or_never() {
        return (decision, PrefetchedProof::default());
    }
    let pending =
        authorizer.has_watch_grant(parts).then(|| PendingProof::for_request(mirrors, parts, request));
    let Some(mut pending) = pending.flatten() else { return (decision.await, PrefetchedProof::default()) };
    let decision = tokio::select! {
        biased;
        decision = &mut decision => decision,
        () = pending.complete() => decision.await,
    };
    (decision, PrefetchedProof(Mutex::new(Some(pending))))
}

impl PrefetchedProof {
    /// Like [`freshness::prove`], but reuses the prefetched proof if its mirror and scope match.
    pub(crate) async fn prove(
        &self,
        mirror: &Mirror,
        scope: &Scope,
        freshness: Freshness,
        fallback: ProofFallback,
    ) -> ProofResult {
        let pending = self.0.lock().take();
        let is_applicable = freshness == Freshness::Consistent && fallback != ProofFallback::Nobody;
        if let Some(mut pending) = pending.filter(|pending| is_applicable && pending.matches(mirror, scope)) {
            pending.complete().await;
            if let Some(result) = pending.result {
                return result;
            }
        }
        freshness::prove(mirror, scope, freshness, fallback).await
    }
}

impl PendingProof {
    /// Starts a proof if the request is a consistent read of a ready mirror.
    fn for_request(mirrors: &Mirrors, parts: &Parts, request: &ReadRequest) -> Option<Self> {
        let Target::Collection { namespace, name, path } = &request.target else { return None };
        if request.has_shard_selector() {
            return None;
        }
        let choice = request.choose_mirror(parts, mirrors.family(&request.resource))?;
        let state = mirrors.state(&choice.id)?.borrow().clone();
        let MirrorState::Ready(mirror) = state else { return None };
        let mut options = ListOptions::decode(&request.query).ok()?;
        options.validate(WatchListGate::On).ok()?;
        let ReadScope { interest, reach, .. } =
            resolve_scope(&mirror, &options, namespace.as_deref(), name.as_deref()).ok()?;
        let (freshness, fallback) = if options.is_watch(*path) {
            let (WatchIntent::State { freshness, .. } | WatchIntent::Changes { freshness }) =
                options.watch_intent().ok()?
            else {
                return None;
            };
            (freshness, ProofFallback::UpstreamIfSmall)
        } else {
            let ListAt::Latest(freshness) = options.list_intent(reach).ok()?.at else { return None };
            (freshness, ProofFallback::Upstream)
        };
        (freshness == Freshness::Consistent).then(|| Self::start(mirror, interest.scope.clone(), fallback))
    }

    fn start(mirror: Arc<Mirror>, scope: Scope, fallback: ProofFallback) -> Self {
        let (owned_mirror, owned_scope) = (mirror.clone(), scope.clone());
        let future = Box::pin(async move {
            freshness::prove(&owned_mirror, &owned_scope, Freshness::Consistent, fallback).await
        });
        Self { mirror, scope, future, result: None }
    }

    /// Drives the proof to completion. Cancel safe.
    async fn complete(&mut self) {
        if self.result.is_none() {
            self.result = Some((&mut self.future).await);
        }
    }

    fn matches(&self, mirror: &Mirror, scope: &Scope) -> bool {
        std::ptr::eq(&*self.mirror, mirror) && self.scope == *scope
    }
}

impl fmt::Debug for PendingProof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PendingProof").field("scope", &self.scope).finish_non_exhaustive()
    }
}
