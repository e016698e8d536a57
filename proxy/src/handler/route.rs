//! Finds the mirror of a read, or the [`Pass`] for which it has none.
//!
//! | step | function | no mirror serves the read if |
//! |---|---|---|
//! | before the client limits | [`Proxy::route_get`] | it is a get that fails one of the checks before authorization |
//! | for a consistent get | [`Proxy::serve_consistent_get`] | it cannot share a probe |
//! | before authorization | [`Proxy::require_mirror`] | the resource is not mirrored |
//! | before authorization | [`ReadRequest::require_understood`] | it has a parameter or a media type that weir does not know |
//! | authorization | [`Proxy::fall_back_without_permit`] | its review is slow, fails or denies it |
//! | with a permit | [`Proxy::route`] | no mirror has its encoding, is worth starting, or is ready |
//! | before a proof | `MirrorRead::direct_permit` | it is small, not of a fleet, and within the budget |
//! | in the mirror | [`Verdict::declined`] | the mirror cannot serve its revision exactly |
//!
//! [`Proxy::conclude`] then passes it through or rejects it.

use std::sync::Arc;

use http::header::ACCEPT;
use http::request::Parts;
use weir_core::MirrorId;
use weir_core::mirror::{Format, Health, Representation};
use weir_reads::rules::Demand;

use super::loading::is_loading;
use super::verdict::Verdict;
use super::{Proxy, RequestContext};
use crate::mirror::registry::MirrorState;
use crate::mirror::{Mirror, UsageGuard};
use crate::pass::{Pass, Refusal};
use crate::request::{MirrorChoice, ReadKind, ReadRequest, ResponseFormat};

/// The destination of an authorized read.
pub(super) enum Route {
    Mirror { mirror: Arc<Mirror>, in_use: UsageGuard, format: ResponseFormat },
    Upstream(Verdict),
}

impl Proxy {
    /// Fails for a get that goes upstream whatever the mirror's state. It then bypasses the client limits.
    pub(super) fn route_get<'a>(
        &self,
        parts: &Parts,
        request: &'a ReadRequest,
    ) -> Result<&'a ReadRequest, Pass> {
        if request.kind() == ReadKind::Get {
            self.require_allowed(request)?;
            request.require_understood(parts)?;
        }
        Ok(request)
    }

    /// Fails if the policy excludes the resource, or if its mirror is optional and never serves such a read.
    pub(super) fn require_allowed(&self, request: &ReadRequest) -> Result<(), Pass> {
        if request.kind_facts().has_optional_mirror
            && (request.kind() == ReadKind::Get || request.has_shard_selector())
        {
            return Err(Pass::NeverMirrored);
        }
        if self.mirrors.allows(&request.resource) {
            return Ok(());
        }
        Err(if self.mirrors.has_allowlist() { Pass::NotNamed } else { Pass::ExcludedByDefault })
    }

    /// Fails unless an optional mirror is started that could serve the read, or the demand for it is sustained.
    fn require_demand(&self, context: RequestContext<'_>, id: Option<&MirrorId>) -> Result<(), Pass> {
        let id = id
            .filter(|id| context.request.can_select_in(id))
            .ok_or_else(|| unserved_encoding(context.parts))?;
        let is_wanted = self.mirrors.is_started(id) || self.has_sustained_demand(context, id);
        if is_wanted { Ok(()) } else { Err(missing_form(id)) }
    }

    /// Fails if the resource is known to have no mirror. Upstream then authorizes the request itself, which
    /// saves an access review. The reads of a mirror that exceeds the memory limit need one for their permit.
    pub(super) fn require_mirror(&self, context: RequestContext<'_>) -> Result<(), Pass> {
        let RequestContext { parts, request, .. } = context;
        self.require_allowed(request)?;
        let format = request.negotiate_or_guess(parts, self.mirrors.family(&request.resource));
        let id = format.filter(|_| !request.has_shard_selector()).map(|format| request.mirror_id(format));
        if request.kind_facts().has_optional_mirror {
            self.require_demand(context, id.as_ref())?;
        }
        match id.filter(|id| self.mirrors.is_refused(id)).and_then(|id| self.mirrors.refusal(&id)) {
            None | Some(Refusal::MemoryLimit) => Ok(()),
            Some(refusal) => Err(Pass::Refused(refusal)),
        }
    }

    /// Finds or starts the mirror of an authorized read.
    pub(super) async fn route(&self, context: RequestContext<'_>) -> Route {
        let RequestContext { parts, request, .. } = context;
        let pass = |pass: Pass| Route::Upstream(Verdict::free(pass));
        let pass_limited = |pass: Pass| Route::Upstream(Verdict::limited(pass, request));
        let family = self.mirrors.family(&request.resource);
        let Some(MirrorChoice { id, format }) = request.choose_mirror(parts, family) else {
            return pass(unserved_encoding(parts));
        };
        if !request.can_select_in(&id) {
            return pass(unserved_encoding(parts));
        }
        if !self.is_worth_a_mirror(context, &id) {
            return pass(missing_form(&id));
        }
        context.record_reader(&self.mirrors.readers, &id);
        if self.mirrors.has_unavailable_shard() {
            return pass_limited(Pass::MissingShard);
        }
        let (mut states, in_use) = self.mirrors.acquire(&id).await;
        let mut state = states.borrow().clone();
        if is_loading(&state) {
            if request.kind_facts().has_optional_mirror {
                return pass(Pass::Loading);
            }
            if let Some(verdict) = Box::pin(self.wait_for_load(context, &id, &mut states)).await {
                return Route::Upstream(verdict);
            }
            state = states.borrow().clone();
        }
        let mirror = match state {
            MirrorState::Ready(_) if self.mirrors.health(&id) == Health::Stale => {
                return pass_limited(Pass::StaleMirror);
            }
            MirrorState::Ready(mirror) => mirror,
            MirrorState::Refused => return Route::Upstream(self.pass_refused(request, &id)),
            // Negotiate again: if upstream has refused protobuf, the client may accept JSON.
            MirrorState::Loading | MirrorState::Over if self.mirrors.family(&request.resource) != family => {
                return Box::pin(self.route(context)).await;
            }
            MirrorState::Loading | MirrorState::Over => return pass_limited(Pass::Loading),
        };
        // The family may have been unknown or outdated before the mirror started.
        let actual_family = mirror.spec().form.family();
        let format = if family == Some(actual_family) || id.representation.has_columns() {
            Some(format)
        } else {
            request.negotiate(parts, actual_family)
        };
        match format.filter(|format| format.representation == id.representation) {
            Some(format) => Route::Mirror { mirror, in_use, format },
            None => pass(Pass::Encoding),
        }
    }

    /// The verdict for a read whose mirror has failed to start.
    fn pass_refused(&self, request: &ReadRequest, id: &MirrorId) -> Verdict {
        let is_table = id.representation.has_columns();
        Verdict::free(match self.mirrors.refusal(id) {
            Some(refusal @ Refusal::MemoryLimit) => return Verdict::limited(Pass::Refused(refusal), request),
            // The client may be relying on a mirror's filter.
            Some(refusal @ (Refusal::Transient | Refusal::Forbidden | Refusal::ByNodes))
                if request.has_shard_selector() =>
            {
                Pass::ShardedRefused(refusal)
            }
            // Upstream's columns are unknown.
            None | Some(Refusal::Unsupported) if is_table => Pass::Table,
            Some(refusal) if is_table => Pass::TableRefused(refusal),
            Some(refusal) => Pass::Refused(refusal),
            None => Pass::NotMirrored,
        })
    }

    /// Whether a mirror exists or this request should start one.
    fn is_worth_a_mirror(&self, context: RequestContext<'_>, id: &MirrorId) -> bool {
        if self.mirrors.is_started(id) {
            return true;
        }
        if context.request.kind_facts().has_optional_mirror {
            return self.has_paid_for_mirror(context, id);
        }
        Demand::of(context.request)
            .is_some_and(|demand| self.mirrors.record_demand(id, demand, context.member()))
    }
}

fn unserved_encoding(parts: &Parts) -> Pass {
    let accept = parts.headers.get(ACCEPT).and_then(|accept| accept.to_str().ok()).unwrap_or_default();
    if accept.contains("as=Table") { Pass::Table } else { Pass::Encoding }
}

fn missing_form(id: &MirrorId) -> Pass {
    match id.representation {
        Representation::Objects(Format::Json) => Pass::NoJsonMirror,
        Representation::Objects(Format::Protobuf) => Pass::NoProtobufMirror,
        Representation::Metadata(_) => Pass::NoMetadataMirror,
        Representation::Table => Pass::NoTableMirror,
    }
}
