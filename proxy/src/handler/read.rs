//! Serves an authorized read from a ready mirror, and builds its response.

mod direct;
mod grace;
mod lists;
mod memory;
mod quiet;
mod scans;
mod watches;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::{HeaderValue, Response};
use weir_core::mirror::Health;
use weir_core::options::{Freshness, GetIntent, ListOptions, PathForm, request_timeout};
use weir_core::{ObjectKey, Status};

use super::verdict::Verdict;
use super::{Proxy, RequestContext, get};
use crate::auth::Permit;
use crate::flow_control::Rejection;
use crate::flow_control::fallback::{FallbackPermit, ListSize};
use crate::freshness::scope::resolve_scope;
use crate::mirror::poller_waits::PollerWait;
use crate::mirror::proofs::{PROOF_TIMEOUT, Proof};
use crate::mirror::segment_cache::MirrorSegments;
use crate::mirror::{Mirror, UsageGuard};
use crate::observe::OutputCounter;
use crate::pass::Pass;
use crate::peers::feeds::PROVE_RPC_TIMEOUT;
use crate::request::{ResponseFormat, Target};
use crate::response::body::{BodyGuards, ProxyBody};
use crate::response::{gzip, list, status};

/// kube-apiserver's timeout for requests other than watches.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

// A list may wait twice for its proof, and a call to a shard node must not cut that wait short.
const _: () = assert!(2 * PROOF_TIMEOUT.as_millis() < REQUEST_TIMEOUT.as_millis());
const _: () = assert!(PROOF_TIMEOUT.as_millis() <= PROVE_RPC_TIMEOUT.as_millis());

/// An authorized read of a mirror.
pub(super) struct MirrorRead<'a> {
    pub(super) proxy: &'a Proxy,
    pub(super) context: RequestContext<'a>,
    pub(super) permit: &'a Permit,
    pub(super) mirror: Arc<Mirror>,
    pub(super) in_use: UsageGuard,
    pub(super) format: ResponseFormat,
    /// Set if the read is that of a poller of Events, and waits for a proof.
    pub(super) wait: OnceLock<PollerWait>,
}

impl MirrorRead<'_> {
    /// Serves the read within its `timeout`. An error from the mirror becomes a response.
    pub(super) async fn serve(&self) -> Result<Verdict, Status> {
        let request = self.context.request;
        if self.has_uncovered_change() {
            return Ok(Verdict::free(Pass::OldAllow));
        }
        let verdict = if request.is_watch() {
            self.dispatch().await
        } else {
            let timeout = request_timeout(&request.query, REQUEST_TIMEOUT)?;
            let verdict = tokio::time::timeout_at(self.context.received + timeout, self.dispatch()).await;
            verdict.unwrap_or_else(|_| Ok(Verdict::Respond(Box::new(status::deadline_exceeded()))))
        };
        // The read may have waited for a change.
        if matches!(verdict, Ok(Verdict::Respond(_))) && self.has_uncovered_change() {
            return Ok(Verdict::free(Pass::OldAllow));
        }
        verdict.or_else(|error| Ok(Verdict::Respond(self.error_response(&error))))
    }

    fn error_response(&self, error: &Status) -> Box<Response<ProxyBody>> {
        Box::new(with_warnings(&self.mirror, status::error_response(self.context.parts, error)))
    }

    /// Like [`Verdict::rejected`], with the warnings of the mirror's resource.
    fn reject(&self, pass: Pass, rejection: Rejection) -> Verdict {
        Verdict::Reject(pass, self.error_response(&rejection.into()))
    }

    /// A store responds alike if it is empty and if its node has fallen silent during the read.
    fn with_missing_shard(&self, pass: Pass) -> Pass {
        let is_missing = pass == Pass::Loading && self.proxy.mirrors.has_unavailable_shard();
        if is_missing { Pass::MissingShard } else { pass }
    }

    async fn dispatch(&self) -> Result<Verdict, Status> {
        let is_namespaced = self.mirror.spec().is_namespaced;
        match &self.context.request.target {
            Target::Object { namespace, .. } if is_namespaced != namespace.is_some() => {
                Ok(Verdict::free(Pass::NotARead))
            }
            Target::Object { namespace, name } => {
                self.get(&ObjectKey::new(namespace.as_deref().unwrap_or_default(), name)).await
            }
            Target::Collection { namespace, .. } if namespace.is_some() && !is_namespaced => {
                Ok(Verdict::free(Pass::NotARead))
            }
            // Upstream serves a legacy watch of one namespaced object only if the path includes the
            // namespace.
            Target::Collection { namespace: None, name: Some(_), .. } if is_namespaced => {
                Ok(Verdict::free(Pass::NotARead))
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
    ) -> Result<Verdict, Status> {
        let mut options = ListOptions::decode(&self.context.request.query)?;
        options.validate()?;
        let scope = match resolve_scope(&self.mirror, &options, namespace, name) {
            Ok(scope) => scope,
            Err(error) => return self.context.decline(error),
        };
        let read = async {
            if options.is_watch(path) {
                self.watch(&scope, &options).await
            } else {
                Box::pin(self.list(&scope, &options)).await
            }
        };
        tokio::select! {
            biased;
            verdict = read => verdict,
            verdict = self.pass_without_memory(&scope) => Ok(verdict),
            () = self.until_comparison_is_late(), if !self.mirror.kind_facts().has_watch_cache => {
                Ok(Verdict::free(Pass::Freshness))
            }
        }
    }

    /// A read of Events waits for a comparison beyond the proof's timeout. That ends when the mirror turns stale, since its feed
    /// then sends none, or after half of the read's time, so that upstream can still respond.
    async fn until_comparison_is_late(&self) {
        let half = self.context.time_left().min(REQUEST_TIMEOUT) / 2;
        let _ = tokio::time::timeout(half, self.proxy.mirrors.until_stale(&self.mirror.spec().id)).await;
    }

    async fn get(&self, key: &ObjectKey) -> Result<Verdict, Status> {
        let intent = GetIntent::of(&self.context.request.query);
        let proof = (intent == GetIntent::Point(Freshness::Consistent)).then_some(Proof::Revision);
        match get::get(&self.mirror, key, intent).await {
            Ok(object) => {
                self.output().add_objects(1);
                let body = list::object(self.mirror.spec(), &object, self.format);
                let (body, is_compressed) = self.compress(body).await;
                Ok(Verdict::Respond(self.respond(body, is_compressed, None, proof)))
            }
            Err(pass) => Ok(Verdict::declined(pass, self.context.request, ListSize::Object)),
        }
    }

    fn output(&self) -> OutputCounter {
        OutputCounter::of(&self.context.parts.extensions)
    }

    /// Takes a fallback permit for a list that goes upstream for this read, without waiting.
    fn upstream_list_permit(&self, size: ListSize) -> Result<FallbackPermit, Rejection> {
        self.proxy.flow_control.fallback.list(size, self.context.guard.client())
    }

    /// Compresses a large body if the client accepts gzip, and returns whether it did.
    async fn compress(&self, body: ProxyBody) -> (ProxyBody, bool) {
        match gzip::is_accepted(&self.context.parts.headers) {
            true => gzip::compress(body).await,
            false => (body, false),
        }
    }

    /// The mirror's compressed segments, if the client accepts gzip.
    fn gzip_segments(&self) -> Option<MirrorSegments> {
        let cache = self.proxy.mirrors.segment_cache();
        gzip::is_accepted(&self.context.parts.headers).then(|| cache.of(&self.mirror.spec().id))
    }

    /// Builds the response. All mirror data leaves through here, which requires the permit.
    fn respond(
        &self,
        body: ProxyBody,
        is_compressed: bool,
        shard: Option<&str>,
        proof: Option<Proof>,
    ) -> Box<Response<ProxyBody>> {
        let mut body = body.with_guards(|| self.body_guards());
        if is_compressed && self.context.request.is_watch() {
            // Outside the guards, so that a watch whose grant is revoked still ends with a trailer.
            body = gzip::member(body);
        }
        let mut response = with_warnings(
            &self.mirror,
            status::mirror_response(self.permit, body, self.content_type(), proof),
        );
        if let Some(value) = shard.and_then(|selector| HeaderValue::from_str(selector).ok()) {
            response.headers_mut().insert("weir-shard-selector", value);
        }
        if let Some(warning) = self.age_warning().filter(|_| proof.is_none()) {
            response.headers_mut().append("warning", warning);
        }
        if is_compressed {
            gzip::set_headers(response.headers_mut());
        }
        Box::new(response)
    }

    /// The warning that gives the age of a mirror which is not being updated.
    fn age_warning(&self) -> Option<HeaderValue> {
        let text = match self.outdated_for() {
            Some(age) => {
                format!("weir cannot watch the apiserver; this response is {} seconds old", age.as_secs())
            }
            // Such an apiserver keeps its watches open, so the mirror looks current.
            None => {
                let age = self.proxy.passthrough.upstream().etcd_lost_for()?.as_secs();
                format!("the apiserver cannot reach etcd; this response may be over {age} seconds old")
            }
        };
        HeaderValue::try_from(format!("299 - \"{text}\"")).ok()
    }

    fn outdated_for(&self) -> Option<Duration> {
        let Health::Outdated { age, position } = self.proxy.mirrors.health(&self.mirror.spec().id) else {
            return None;
        };
        ((self.mirror.shards().history()?, self.mirror.window()?.frontier) <= position).then_some(age)
    }

    fn content_type(&self) -> &'static str {
        let format = self.mirror.spec().id.representation.format();
        if self.context.request.is_watch() { format.stream_media_type() } else { format.media_type() }
    }

    /// The guards for a streamed body. A list is authorized once, at its start; a watch lasts for hours and
    /// is reauthorized.
    fn body_guards(&self) -> BodyGuards {
        let request = self.context.request;
        let grant = request.is_watch().then(|| self.proxy.authorizer.watch_grant(self.permit, &request.info));
        BodyGuards { mirror: Some(self.in_use.clone()), grant, audit: None }
    }
}

/// Adds upstream's `Warning` headers for a mirror's resource.
pub(super) fn with_warnings(mirror: &Mirror, mut response: Response<ProxyBody>) -> Response<ProxyBody> {
    let facts = mirror.facts();
    let warnings = facts.iter().flat_map(|facts| &facts.warnings);
    for warning in warnings.filter_map(|text| HeaderValue::from_bytes(text.as_bytes()).ok()) {
        response.headers_mut().append("warning", warning);
    }
    response
}
