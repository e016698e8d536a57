//! Serves an authorized read from a ready mirror, or decides to pass it through.

mod below_floor;
mod lists;

use std::sync::Arc;
use std::time::Duration;

use http::request::Parts;
use http::{HeaderValue, Response};
use tokio::time::Instant;
use weir_core::mirror::Extent;
use weir_core::mirror::Health;
use weir_core::options::{Freshness, GetIntent, ListAt, ListIntent, ListOptions, PathForm, WatchListGate};
use weir_core::selector::FieldSelector;
use weir_core::{ObjectKey, Status};

use super::LOADING_LIMIT;
use super::get;
use super::watch::{Watched, Watching};
use crate::auth::{Authorizer, Permit};
use crate::drain::Drain;
use crate::flow_control::Guest;
use crate::flow_control::fallback::{Gate, Place, Size};
use crate::freshness::Otherwise;
use crate::freshness::prefetch::Ahead;
use crate::freshness::scope::{Narrowed, narrow};
use crate::freshness::upstream_list::PageSource;
use crate::mirror::Mirror;
use crate::mirror::proofs::Proof;
use crate::mirror::registry::Mirrors;
use crate::mirror::usage::UsageGuard;
use crate::passthrough::{PassReason, Passthrough};
use crate::request::{Form, ReadRequest, Target};
use crate::response::body::{Held, ProxyBody};
use crate::response::cache::SharedBodies;
use crate::response::{gzip, list, status, watch};

/// The retry interval of a watch that waits for an emptied mirror to reload.
const LOADING_LOOK: Duration = Duration::from_millis(10);

/// The outcome of routing a request.
pub(crate) enum Outcome {
    /// Send this response.
    Answer(Box<Response<ProxyBody>>),
    /// Pass the request through, with a fallback limiter permit if one is required.
    Pass(PassReason, Option<Place>),
    /// Forward the request without its shard selector, and relay only a 4xx response.
    Refusal,
}

/// An authorized read of a mirror.
pub(crate) struct Reading<'a> {
    pub(crate) permit: Permit,
    /// The proof that was prefetched during authorization.
    pub(crate) ahead: Ahead,
    pub(crate) mirror: &'a Arc<Mirror>,
    pub(crate) request: &'a ReadRequest,
    pub(crate) parts: &'a Parts,
    pub(crate) form: Form,
    pub(crate) others: Others<'a>,
    pub(crate) in_use: &'a UsageGuard,
    pub(crate) guest: &'a Guest,
}

/// The proxy's shared services that a read uses.
#[derive(Clone, Copy)]
pub(crate) struct Others<'a> {
    /// The fallback limiter.
    pub(crate) gate: &'a Gate,
    /// Reauthorizes open watches.
    pub(crate) authorizer: &'a Authorizer,
    /// Ends watches at shutdown.
    pub(crate) drain: &'a Drain,
    /// The upstream client.
    pub(crate) passthrough: &'a Passthrough,
    /// The cache of compressed list bodies.
    pub(crate) bodies: &'a SharedBodies,
    /// Says whether the mirror is outdated.
    pub(crate) mirrors: &'a Mirrors,
}

// === impl Reading ===

impl Reading<'_> {
    /// Serves the read. Errors become Status responses.
    pub(crate) async fn answer(&self) -> Outcome {
        match self.outcome().await {
            Ok(outcome) => outcome,
            Err(status) => {
                Outcome::Answer(Box::new(self.with_warnings(status::outcome(self.parts, &status))))
            }
        }
    }

    async fn outcome(&self) -> Result<Outcome, Status> {
        let is_namespaced = self.mirror.spec().is_namespaced;
        match &self.request.target {
            Target::Object { namespace, .. } if is_namespaced != namespace.is_some() => {
                self.passed(PassReason::NotARead)
            }
            Target::Object { namespace, name } => {
                self.get(&ObjectKey::new(namespace.as_deref().unwrap_or_default(), name)).await
            }
            Target::Collection { namespace, .. } if namespace.is_some() && !is_namespaced => {
                self.passed(PassReason::NotARead)
            }
            // Upstream serves a legacy watch of one namespaced object only if the path includes the
            // namespace.
            Target::Collection { namespace: None, name: Some(_), .. } if is_namespaced => {
                self.passed(PassReason::NotARead)
            }
            Target::Collection { namespace, name, path } => {
                self.collection(namespace.as_deref(), name.as_deref(), *path).await
            }
        }
    }

    async fn collection(
        &self,
        namespace: Option<&str>,
        name: Option<&str>,
        path: PathForm,
    ) -> Result<Outcome, Status> {
        let mut options = ListOptions::decode(&self.request.query)?;
        options.validate(WatchListGate::On)?;
        let narrowed = narrow(self.mirror, &options, namespace, name)?;
        // A metadata-only mirror lacks the selected fields.
        if self.form.encoding.extent == Extent::Metadata && narrowed.interest.looks_at_fields() {
            return self.passed(PassReason::Encoding);
        }
        if options.is_watch(path) {
            self.watch(&narrowed, &options).await
        } else {
            Box::pin(self.list(&narrowed, &options)).await
        }
    }

    async fn get(&self, key: &ObjectKey) -> Result<Outcome, Status> {
        match get::get(self.mirror, key, GetIntent::of(&self.request.query)).await {
            Ok(object) => {
                let body = list::object(self.mirror.spec(), &object, self.form);
                Ok(self.answered(self.packed(body).await, None, None))
            }
            Err(why) => self.passed(why),
        }
    }

    /// Serves a watch. If the mirror cannot prove freshness, only the initial state is read from upstream, so
    /// that the watch does not stay there for hours.
    async fn watch(&self, narrowed: &Narrowed, options: &ListOptions) -> Result<Outcome, Status> {
        let interest = &narrowed.interest;
        self.guest.watches(self.parts, (&self.request.resource, interest))?;
        let (mirror, ahead, drain) = (self.mirror, &self.ahead, self.others.drain);
        let watching = Watching { mirror, interest, options, ahead, drain };
        let mut is_packed = false;
        let (body, proof) = match self.loaded_watched(narrowed, &watching).await? {
            Watched::Answer(plan, proof) => {
                is_packed = options.streams_list() && plan.is_streamed_list();
                is_packed &= gzip::is_taken(&self.parts.headers);
                (watch::watch_of(*plan, (self.guest, is_packed)), proof)
            }
            Watched::Over => (ProxyBody::Full(None), None),
            Watched::Failed(status) => (watch::error(self.mirror.spec(), &status), None),
            Watched::Pass(PassReason::TooOld) => return Ok(self.below_floor(interest, options)),
            Watched::Pass(why) if interest.shard.is_some() => return Ok(Outcome::Pass(why, None)),
            Watched::Pass(why) => {
                return Ok(Outcome::Pass(why, Some(self.others.gate.watch(self.guest.client())?)));
            }
        };
        let shard = interest.shard.as_ref().map(ToString::to_string);
        Ok(self.answered((body, is_packed), shard.as_deref(), proof))
    }

    /// Starts a watch. If the mirror is emptied meanwhile, waits up to `LOADING_LIMIT` for it to reload.
    async fn loaded_watched(&self, narrowed: &Narrowed, watching: &Watching<'_>) -> Result<Watched, Status> {
        let deadline = Instant::now() + LOADING_LIMIT;
        loop {
            let watched = self.watched(narrowed, watching).await?;
            let is_loading =
                matches!(watched, Watched::Pass(PassReason::Loading)) && !self.mirror.has_ended();
            if !is_loading || Instant::now() >= deadline {
                return Ok(watched);
            }
            // Shards are emptied at different times, so one that looks loaded may still be reset.
            tokio::time::sleep(LOADING_LOOK).await;
            let _ = tokio::time::timeout_at(deadline, self.mirror.loaded()).await;
        }
    }

    async fn watched(&self, narrowed: &Narrowed, watching: &Watching<'_>) -> Result<Watched, Status> {
        let refusal = match watching.answer(Otherwise::UpstreamIfSmall).await? {
            Watched::Pass(PassReason::Freshness) => {
                let list = ListIntent { at: ListAt::Latest(Freshness::Consistent), limit: None };
                match self.place(self.size(narrowed, &list).await) {
                    Ok(place) => match Box::pin(watching.answer_after(self.pages(narrowed), place)).await? {
                        Some(watched) => return Ok(watched),
                        None => {
                            status::busy("the mirror of this resource cannot answer now, nor can upstream")
                        }
                    },
                    Err(refusal) => refusal,
                }
            }
            watched => return Ok(watched),
        };
        match watching.answer(Otherwise::Nobody).await? {
            answer @ Watched::Answer(..) => Ok(answer),
            _ => Err(refusal),
        }
    }

    /// The upstream list that supplies a watch's initial events.
    fn pages(&self, narrowed: &Narrowed) -> PageSource {
        let named = narrowed.interest.scope.name.as_ref();
        let named = named.map(|name| FieldSelector::equals("metadata.name", name).to_string());
        let asked = |name| self.request.query.get(name).map(str::to_owned);
        let fields = named.or_else(|| asked("fieldSelector"));
        let selectors = [("fieldSelector", fields), ("labelSelector", asked("labelSelector"))];
        PageSource {
            passthrough: self.others.passthrough.clone(),
            client: self.parts.clone(),
            spec: self.mirror.spec().clone(),
            interest: narrowed.interest.clone(),
            selectors: selectors.into_iter().filter_map(|(name, value)| Some((name, value?))).collect(),
        }
    }

    /// Passes the read through, under the fallback limiter if the mirror is loading.
    fn passed(&self, why: PassReason) -> Result<Outcome, Status> {
        let place = match why {
            PassReason::Loading => Some(self.place(Size::Small)?),
            _ => None,
        };
        Ok(Outcome::Pass(why, place))
    }

    /// Compresses a large body if the client accepts gzip, and returns whether it did.
    async fn packed(&self, body: ProxyBody) -> (ProxyBody, bool) {
        match gzip::is_taken(&self.parts.headers) {
            true => gzip::body(body).await,
            false => (body, false),
        }
    }

    fn place(&self, size: Size) -> Result<Place, Status> {
        self.others.gate.list(size, self.guest.client())
    }

    /// Builds the response. All mirror data leaves through here, which requires the permit.
    fn answered(
        &self,
        (body, is_packed): (ProxyBody, bool),
        shard: Option<&str>,
        proof: Option<Proof>,
    ) -> Outcome {
        let body = body.holding(|| self.held());
        let mut response =
            self.with_warnings(status::answer(&self.permit, body, (self.content_type(), proof)));
        if let Some(value) = shard.and_then(|selector| HeaderValue::from_str(selector).ok()) {
            response.headers_mut().insert("weir-shard-selector", value);
        }
        if let Some(warning) = self.age_warning().filter(|_| proof.is_none()) {
            response.headers_mut().append("warning", warning);
        }
        if is_packed {
            gzip::mark(response.headers_mut());
        }
        Outcome::Answer(Box::new(response))
    }

    /// The warning that gives the age of a mirror which is not being updated.
    fn age_warning(&self) -> Option<HeaderValue> {
        let Health::Outdated { age, position } = self.others.mirrors.health(&self.mirror.spec().id) else {
            return None;
        };
        if (self.mirror.shards().history()?, self.mirror.window()?.frontier) > position {
            return None;
        }
        let text = format!("weir cannot watch the apiserver; this response is {} seconds old", age.as_secs());
        HeaderValue::try_from(format!("299 - \"{text}\"")).ok()
    }

    fn content_type(&self) -> &'static str {
        let format = self.mirror.spec().id.encoding.format;
        if self.request.is_watch() { format.stream_media_type() } else { format.media_type() }
    }

    /// The guards for a streamed body. A list is authorized once, at its start; a watch lasts for hours and
    /// is reauthorized.
    fn held(&self) -> Held {
        let standing = || self.others.authorizer.watch_grant(&self.permit, &self.request.info);
        let standing = self.request.is_watch().then(standing);
        Held { mirror: Some(self.in_use.clone()), standing, audit: None }
    }

    /// Adds upstream's `Warning` headers for the resource.
    fn with_warnings(&self, mut response: Response<ProxyBody>) -> Response<ProxyBody> {
        let facts = self.mirror.facts();
        let warnings = facts.iter().flat_map(|facts| &facts.warnings);
        for warning in warnings.filter_map(|text| HeaderValue::from_str(text).ok()) {
            response.headers_mut().append("warning", warning);
        }
        response
    }
}
