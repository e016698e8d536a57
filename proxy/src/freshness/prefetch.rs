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
use weir_core::History;
use weir_core::interest::Scope;
use weir_core::options::{Freshness, ListAt, ListOptions, WatchIntent, WatchListGate};

use super::scope::{Narrowed, narrow};
use super::{Fresh, NotFresh, Otherwise};
use crate::auth::{Authorizer, NoPermit, Permit};
use crate::freshness;
use crate::mirror::Mirror;
use crate::mirror::registry::{MirrorState, Mirrors};
use crate::request::{ReadRequest, Target};

/// A prefetched proof, if one was started.
#[derive(Debug, Default)]
pub struct Ahead(Mutex<Option<Begun>>);

struct Begun {
    mirror: Arc<Mirror>,
    scope: Scope,
    /// The mirror's history when the proof started.
    history: Option<History>,
    reaching: Pin<Box<dyn Future<Output = Reached> + Send>>,
    reached: Option<Reached>,
}

type Reached = Result<Fresh, NotFresh>;

/// Authorizes a request and prefetches its proof meanwhile. A decision that is ready immediately starts no
/// prefetch.
pub(crate) async fn judge(
    (authorizer, mirrors): (&Authorizer, &Mirrors),
    (parts, request): (&Parts, &ReadRequest),
) -> (Result<Permit, NoPermit>, Ahead) {
    let mut judged = pin!(authorizer.authorize(parts, &request.info));
    if let Some(judged) = judged.as_mut().now_or_never() {
        return (judged, Ahead::default());
    }
    let begun = authorizer.has_watch_grant(parts).then(|| Begun::of(mirrors, parts, request)).flatten();
    let Some(mut begun) = begun else { return (judged.await, Ahead::default()) };
    let judged = tokio::select! {
        biased;
        judged = &mut judged => judged,
        () = begun.go_on() => judged.await,
    };
    (judged, Ahead(Mutex::new(Some(begun))))
}

// === impl Ahead ===

impl Ahead {
    /// Like [`freshness::reach`], but reuses the prefetched proof if its mirror, scope and history match.
    pub(crate) async fn reach(
        &self,
        (mirror, scope): (&Mirror, &Scope),
        freshness: Freshness,
        otherwise: Otherwise,
    ) -> Result<Fresh, NotFresh> {
        let begun = self.0.lock().take();
        let is_meant = freshness == Freshness::Consistent && otherwise != Otherwise::Nobody;
        if let Some(mut begun) = begun.filter(|begun| is_meant && begun.is_of(mirror, scope)) {
            begun.go_on().await;
            let is_over = mirror.shards().history() != begun.history;
            if let Some(reached) = begun.reached.filter(|_| !is_over) {
                return reached;
            }
        }
        freshness::reach(mirror, scope, freshness, otherwise).await
    }
}

// === impl Begun ===

impl Begun {
    /// Starts a proof if the request is a consistent read of a ready mirror.
    fn of(mirrors: &Mirrors, parts: &Parts, request: &ReadRequest) -> Option<Self> {
        let Target::Collection { namespace, name, path } = &request.target else { return None };
        if request.names_shards() {
            return None;
        }
        let form = request.form(parts, request.resource.likely_family())?;
        let state = mirrors.state(&request.mirror(form))?.borrow().clone();
        let MirrorState::Ready(mirror) = state else { return None };
        let mut options = ListOptions::decode(&request.query).ok()?;
        options.validate(WatchListGate::On).ok()?;
        let Narrowed { interest, reach, .. } =
            narrow(&mirror, &options, namespace.as_deref(), name.as_deref()).ok()?;
        let freshness = if options.is_watch(*path) {
            match options.watch_intent().ok()? {
                WatchIntent::State { freshness, .. } | WatchIntent::Changes { freshness } => freshness,
                WatchIntent::After(_) => return None,
            }
        } else {
            match options.list_intent(reach).ok()?.at {
                ListAt::Latest(freshness) => freshness,
                ListAt::Exact(_) | ListAt::Stored(_) | ListAt::Continue(_) => return None,
            }
        };
        let otherwise =
            if options.is_watch(*path) { Otherwise::UpstreamIfSmall } else { Otherwise::Upstream };
        (freshness == Freshness::Consistent).then(|| Self::begin(mirror, interest.scope.clone(), otherwise))
    }

    fn begin(mirror: Arc<Mirror>, scope: Scope, otherwise: Otherwise) -> Self {
        let (of, about) = (mirror.clone(), scope.clone());
        let reaching =
            Box::pin(async move { freshness::reach(&of, &about, Freshness::Consistent, otherwise).await });
        Self { history: mirror.shards().history(), mirror, scope, reaching, reached: None }
    }

    /// Drives the proof to completion. Cancel safe.
    async fn go_on(&mut self) {
        if self.reached.is_none() {
            self.reached = Some((&mut self.reaching).await);
        }
    }

    fn is_of(&self, mirror: &Mirror, scope: &Scope) -> bool {
        std::ptr::eq(&*self.mirror, mirror) && self.scope == *scope
    }
}

impl fmt::Debug for Begun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { mirror: _, scope, history, reaching: _, reached } = self;
        let mut debug = f.debug_struct("Begun");
        debug.field("scope", scope).field("history", history).field("reached", reached).finish()
    }
}
