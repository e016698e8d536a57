//! The outcome of a read, and its cost to the client's rate limit.

use http::Response;
use http::request::Parts;
use weir_core::Status;
use weir_upstream::MustBeFiltered;

use super::handover::Handover;
use crate::audit::context::AuditContext;
use crate::flow_control::RequestGuard;
use crate::flow_control::fallback::FallbackPermit;
use crate::pass::Pass;
use crate::request::ReadRequest;
use crate::response::body::ProxyBody;
use crate::response::status;

/// The handler's next step for a request.
pub(crate) enum Outcome {
    /// Send this response.
    Respond(Box<Response<ProxyBody>>),
    /// Pass the request through.
    Delegate(Delegation),
    /// Forward the request without its shard selector, and replace any response but a 4xx with this error.
    RelayDenial(Pass, Box<Status>),
    /// Like `RelayDenial`, for a resource that upstream may not serve. A list asks for one object only.
    RelayNotFound(Pass, Box<Status>),
}

/// A request that is passed through.
pub(crate) struct Delegation {
    pub(super) pass: Pass,
    /// Held until the response ends or moves to a mirror.
    pub(super) permit: Option<FallbackPermit>,
    /// Moves a watch to its mirror later.
    pub(super) handover: Option<Box<Handover>>,
    /// Whether the request may keep its shard selector.
    pub(super) has_checked_selector: bool,
    /// Set if its connection must show that it applies that selector.
    pub(super) filter: Option<MustBeFiltered>,
    /// Whether it is a watch that must get a 410 event, and is passed through only for upstream to authorize it.
    pub(super) is_expired: bool,
}

impl Delegation {
    pub(super) fn new(pass: Pass) -> Self {
        Self {
            pass,
            permit: None,
            handover: None,
            has_checked_selector: false,
            filter: None,
            is_expired: false,
        }
    }
}

impl Outcome {
    /// Passes through a request that needs no permit.
    pub(crate) fn pass(pass: Pass) -> Self {
        Self::Delegate(Delegation::new(pass))
    }

    pub(super) fn error(parts: &Parts, status: &Status) -> Self {
        Self::Respond(Box::new(status::error_response(parts, status)))
    }

    /// Audits weir's own response. Upstream audits the requests that it receives.
    pub(super) fn with_audit(self, mut audit: AuditContext) -> Self {
        let Self::Respond(response) = self else { return self };
        let (mut parts, body) = response.into_parts();
        audit.start_response(&mut parts);
        Self::Respond(Box::new(Response::from_parts(parts, body.with_audit(audit))))
    }

    /// Charges an expired watch, or a rejection that a retry would get too, to the client's rate limit.
    pub(crate) fn charge(&self, request: &ReadRequest, guard: &RequestGuard) {
        match self {
            Self::Respond(response) if response.status().is_success() => {
                // A watch with a complete body consists of one error event.
                if request.is_watch() && matches!(response.body(), ProxyBody::Full(Some(_))) {
                    guard.charge_expired_watch();
                }
            }
            Self::Respond(response) if response.status().is_client_error() && response.status() != 429 => {
                guard.charge_rejection();
            }
            Self::Delegate(Delegation { pass: Pass::TooOld, .. }) if request.is_watch() => {
                guard.charge_expired_watch();
            }
            Self::Delegate(Delegation { pass: Pass::Invalid, .. })
            | Self::RelayDenial(..)
            | Self::RelayNotFound(..) => guard.charge_rejection(),
            Self::Respond(_) | Self::Delegate(_) => {}
        }
    }
}
