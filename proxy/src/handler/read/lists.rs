//! Serves lists: the fallback to upstream, the compaction check and shared bodies.

use std::sync::Arc;

use http::StatusCode;
use tokio::time::timeout;
use weir_core::interest::{Interest, Scope};
use weir_core::mirror::{Extent, MirrorEncoding, MirrorFacts};
use weir_core::options::{ListIntent, ListOptions, Reach};
use weir_core::{RequestTarget, Status};

use super::{Outcome, Reading};
use crate::flow_control::fallback::{Place, Size};
use crate::freshness::Otherwise;
use crate::freshness::scope::Narrowed;
use crate::handler::list::{Listed, Listing, exactly};
use crate::mirror::body_cache::BodyKey;
use crate::passthrough::PassReason;
use crate::response::body::ProxyBody;
use crate::response::cache::Unshared;
use crate::response::list::ListMeta;
use crate::response::{gzip, list};

/// The number of objects at which a list is large for the fallback limiter.
const LARGE: usize = 1_000;

impl Reading<'_> {
    /// Serves a list. If the proof times out and the fallback limiter is full, retries the mirror with a
    /// longer timeout.
    pub(super) async fn list(&self, narrowed: &Narrowed, options: &ListOptions) -> Result<Outcome, Status> {
        let intent = options.list_intent(narrowed.reach)?;
        let otherwise = match narrowed.interest.shard {
            Some(_) => Otherwise::Nobody,
            None => Otherwise::Upstream,
        };
        if otherwise == Otherwise::Upstream
            && let Some(place) = self.forgotten(&intent).await
        {
            return Ok(Outcome::Pass(PassReason::TooOld, Some(place)));
        }
        match self.listed(narrowed, &intent, otherwise).await? {
            Outcome::Pass(why, _) if narrowed.interest.shard.is_some() => Ok(Outcome::Pass(why, None)),
            // No limiter: upstream would get this list without weir too.
            Outcome::Pass(why @ PassReason::SaysMore, _) => Ok(Outcome::Pass(why, None)),
            Outcome::Pass(why, _) => match self.place(self.size(narrowed, &intent).await) {
                Ok(place) => Ok(Outcome::Pass(why, Some(place))),
                Err(refusal) if why != PassReason::Freshness => Err(refusal),
                Err(refusal) => match self.listed(narrowed, &intent, Otherwise::Nobody).await {
                    Ok(answer @ Outcome::Answer(_)) => Ok(answer),
                    _ => Err(refusal),
                },
            },
            outcome => Ok(outcome),
        }
    }

    /// Probes whether upstream has compacted the requested revision. On 410, returns a permit to pass the
    /// list through, so that the client gets upstream's own error. Otherwise the mirror serves it if it can.
    async fn forgotten(&self, intent: &ListIntent) -> Option<Place> {
        let at = exactly(&intent.at).filter(|at| self.mirror.compaction().may_be_compacted(*at))?;
        let place = self.place(Size::Object).ok()?;
        let path = RequestTarget::from_escaped_path(self.parts.uri.path())
            .with_param("limit", 1)
            .with_exact_revision(at)
            .to_string();
        let accept = MirrorEncoding { extent: Extent::Metadata, ..self.mirror.spec().id.encoding };
        let accept = accept.accept_list();
        let asked = Box::pin(self.others.passthrough.get_as_client(self.parts, &path, &accept));
        let answer = timeout(self.mirror.proofs().timeout(), asked).await.ok()?.ok()?;
        (answer.status() == StatusCode::GONE).then_some(place)
    }

    /// Serves the list from the mirror, or returns the reason to pass it through.
    async fn listed(
        &self,
        narrowed: &Narrowed,
        intent: &ListIntent,
        otherwise: Otherwise,
    ) -> Result<Outcome, Status> {
        let listing = Listing {
            mirror: self.mirror,
            interest: narrowed.interest.clone(),
            namespace: narrowed.namespace.as_deref(),
            reach: narrowed.reach,
            ahead: &self.ahead,
            otherwise,
        };
        let mut may_share = intent.is_whole() && gzip::is_taken(&self.parts.headers);
        loop {
            // Read the facts first: facts learned during the read belong to a later state.
            let Some(facts) = self.mirror.facts() else {
                return Ok(Outcome::Pass(PassReason::Loading, None));
            };
            // A list with a shard selector cannot be passed through.
            if facts.lists_say_more && narrowed.interest.shard.is_none() {
                return Ok(Outcome::Pass(PassReason::SaysMore, None));
            }
            let (meta, items, proof) = match listing.answer(intent).await {
                Listed::Answer(meta, items, proof) => (meta, items, proof),
                Listed::Pass(why) => return Ok(Outcome::Pass(why, None)),
                Listed::Refuse(status) => return Err(status),
            };
            let shard = meta.shard.clone();
            let key = may_share.then(|| self.body_key((narrowed, &facts), &meta));
            let made = || list::list((self.mirror.spec(), &facts), &meta, items, self.form);
            let Some(packed) = self.shared(key, made).await else {
                may_share = false;
                continue;
            };
            return Ok(self.answered(packed, shard.as_deref(), proof));
        }
    }

    fn body_key(&self, (narrowed, facts): (&Narrowed, &Arc<MirrorFacts>), meta: &ListMeta) -> BodyKey {
        let (facts, interest) = (facts.clone(), narrowed.interest.clone());
        BodyKey { facts, interest, at: meta.at, is_pretty: self.form.is_pretty }
    }

    /// Builds a list body, using the shared cache if possible, and returns whether it is compressed. `None`
    /// if `made` was consumed by a failed attempt to share it.
    async fn shared(
        &self,
        key: Option<BodyKey>,
        made: impl FnOnce() -> ProxyBody,
    ) -> Option<(ProxyBody, bool)> {
        let bodies = self.others.bodies;
        let Some(key) = key else { return Some(self.packed(made()).await) };
        if !Box::pin(bodies.is_asked_again(&key)).await {
            return Some(self.packed(made()).await);
        }
        match Box::pin(bodies.body(key, made)).await {
            Ok(body) => Some((body, true)),
            Err(Unshared::Unmade(made)) => Some(self.packed(made()).await),
            Err(Unshared::Made) => None,
        }
    }

    /// Estimates a list's cost to upstream from the mirror's content.
    pub(super) async fn size(&self, narrowed: &Narrowed, intent: &ListIntent) -> Size {
        if narrowed.interest.scope.is_one_object(self.mirror.spec().is_namespaced) {
            return Size::Object;
        }
        let is_page = intent.limit.is_some_and(|limit| limit.get() < LARGE as u64);
        let (false, Reach::Collection, Some(newest)) = (is_page, narrowed.reach, self.mirror.newest()) else {
            return Size::Small;
        };
        let scope = Scope { namespace: narrowed.namespace.clone(), name: None };
        let everything = Arc::new(Interest::all_of(scope));
        let counted = self.mirror.shards().count_from(&everything, newest, None, LARGE).await;
        if counted.is_ok_and(|counted| counted.objects >= LARGE) { Size::Large } else { Size::Small }
    }
}
