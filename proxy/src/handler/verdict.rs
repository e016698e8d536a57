//! The result of each step of a read: a response, or the reason to pass the read through.

use http::Response;

use crate::auth::{NoPermit, Permit};
use crate::flow_control::fallback::{FallbackPermit, ListSize};
use crate::passthrough::PassReason;
use crate::request::{ReadKind, ReadRequest};
use crate::response::body::ProxyBody;

/// The decision of one step of a read.
pub(super) enum Verdict {
    Respond(Box<Response<ProxyBody>>),
    /// No mirror serves the read. `Proxy::fall_back` does the rest.
    Pass(PassReason, Admission),
}

/// The need of a passed read for a permit of the fallback limiter.
pub(super) enum Admission {
    /// No permit: no mirror is meant to serve the read, or weir could not check its caller at all.
    Free,
    /// A mirror should have served the read, so it needs a permit.
    Limited(ListSize),
    /// The read has a permit already, for which it has waited beside its mirror.
    Admitted(FallbackPermit),
    /// The read is small, and has a permit from the budget for direct reads.
    Direct(FallbackPermit),
}

/// The result of weir's own authorization. Upstream authorizes a passed read in any case.
#[derive(Clone, Copy)]
pub(super) enum Access<'a> {
    Allowed(&'a Permit),
    Missing(NoPermit),
    /// weir has not asked, because it has no mirror of the resource.
    Unchecked,
}

impl Verdict {
    pub(super) fn free(reason: PassReason) -> Self {
        Self::Pass(reason, Admission::Free)
    }

    /// For a read whose size no mirror has estimated.
    pub(super) fn limited(reason: PassReason, request: &ReadRequest) -> Self {
        Self::Pass(reason, Admission::Limited(ListSize::guess(request)))
    }

    pub(super) fn admitted(reason: PassReason, permit: FallbackPermit) -> Self {
        Self::Pass(reason, Admission::Admitted(permit))
    }

    pub(super) fn direct(permit: FallbackPermit) -> Self {
        Self::Pass(PassReason::Freshness, Admission::Direct(permit))
    }

    /// For a read that a ready mirror has declined.
    pub(super) fn declined(reason: PassReason, request: &ReadRequest, size: ListSize) -> Self {
        let is_limited = match reason {
            PassReason::Loading | PassReason::Freshness => true,
            PassReason::TooOld | PassReason::NotReached => request.kind() != ReadKind::Get,
            _ => false,
        };
        Self::Pass(reason, if is_limited { Admission::Limited(size) } else { Admission::Free })
    }
}
