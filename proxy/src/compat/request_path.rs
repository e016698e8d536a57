//! The released functions and methods of the request path.

use std::time::Duration;

use http::request::Parts;
use http::{Request, Response};
use hyper::body::Incoming;
use weir_core::mirror::{MirrorFacts, MirrorSpec};
use weir_core::options::ListIntent;
use weir_core::resource::Family;
use weir_core::{MirrorId, Status};
use weir_daemon::memory_pressure::MemoryPressure;

use crate::audit::Audit;
use crate::audit::context::AuditContext;
use crate::auth::Permit;
use crate::flow_control::ClientLimiter;
use crate::flow_control::fallback::FallbackPermit;
use crate::freshness::ProofFallback;
use crate::freshness::upstream_list::UpstreamListSource;
use crate::handler::Proxy;
use crate::handler::list::{ListOutcome, ListRequest};
use crate::handler::watch::{WatchOutcome, WatchRequest};
use crate::mirror::proofs::Proof;
use crate::passthrough::PassReason;
use crate::request::{ReadRequest, ResponseFormat};
use crate::response::body::{BodyGuards, ProxyBody};
use crate::response::list::{ListItems, ListMeta, list_body};
use crate::response::status::mirror_response;
use crate::server::Server;
use crate::server::accept::ConnectionLimits;

#[doc(hidden)]
pub fn busy(message: &'static str) -> Status {
    Status::too_many_requests(message, 1)
}

#[doc(hidden)]
pub fn answer(
    permit: &Permit,
    body: ProxyBody,
    (content_type, proof): (&'static str, Option<Proof>),
) -> Response<ProxyBody> {
    mirror_response(permit, body, content_type, proof)
}

#[doc(hidden)]
pub fn list(
    (spec, facts): (&MirrorSpec, &MirrorFacts),
    meta: &ListMeta,
    items: ListItems,
    form: ResponseFormat,
) -> ProxyBody {
    list_body(spec, facts, meta, items, form)
}

impl Proxy {
    #[doc(hidden)]
    pub fn admitting(self, memory: MemoryPressure) -> Self {
        self.with_memory_pressure(memory)
    }

    #[doc(hidden)]
    pub fn limiting(self, clients: ClientLimiter) -> Self {
        self.with_client_limits(clients)
    }

    #[doc(hidden)]
    pub fn audited(self, audit: Audit) -> Self {
        self.with_audit(audit)
    }

    #[doc(hidden)]
    pub async fn answer(&self, request: Request<Incoming>) -> Response<ProxyBody> {
        self.handle(request).await
    }
}

impl Server {
    #[doc(hidden)]
    pub fn limited(self, limits: ConnectionLimits) -> Self {
        self.with_connection_limits(limits)
    }

    #[doc(hidden)]
    pub fn heads_within(self, timeout: Duration) -> Self {
        self.with_header_timeout(timeout)
    }

    #[doc(hidden)]
    pub fn read_within(self, timeout: Duration) -> Self {
        self.with_write_timeout(timeout)
    }

    #[doc(hidden)]
    pub fn moving_clients(self, chance: f64) -> Self {
        self.with_goaway_chance(chance)
    }
}

impl ProxyBody {
    #[doc(hidden)]
    pub fn holding(self, guards: impl FnOnce() -> BodyGuards) -> Self {
        self.with_guards(guards)
    }

    #[doc(hidden)]
    pub fn audited(self, audit: AuditContext) -> Self {
        self.with_audit(audit)
    }
}

impl ListRequest<'_> {
    #[doc(hidden)]
    pub async fn answer(&self, intent: &ListIntent) -> ListOutcome {
        self.serve(intent).await
    }
}

impl WatchRequest<'_> {
    #[doc(hidden)]
    pub async fn answer(&self, fallback: ProofFallback) -> Result<WatchOutcome, Status> {
        self.start(fallback).await
    }

    #[doc(hidden)]
    pub async fn answer_after(
        &self,
        source: UpstreamListSource,
        permit: FallbackPermit,
    ) -> Result<Option<WatchOutcome>, Status> {
        self.start_from_upstream(source, permit).await
    }
}

impl ReadRequest {
    #[doc(hidden)]
    pub fn read(parts: &Parts) -> Result<Self, PassReason> {
        Self::parse(parts)
    }

    #[doc(hidden)]
    pub fn names_shards(&self) -> bool {
        self.has_shard_selector()
    }

    #[doc(hidden)]
    pub fn form(&self, parts: &Parts, family: Family) -> Option<ResponseFormat> {
        self.negotiate(parts, family)
    }

    #[doc(hidden)]
    pub fn mirror(&self, format: ResponseFormat) -> MirrorId {
        self.mirror_id(format)
    }
}
