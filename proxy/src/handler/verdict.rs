//! The result of each step of a read: a response, the reason to pass the read through, or a rejection.

use http::Response;
use http::request::Parts;

use crate::auth::{NoPermit, Permit};
use crate::flow_control::Rejection;
use crate::flow_control::fallback::{FallbackPermit, ListSize};
use crate::pass::{Pass, PassReason};
use crate::request::{ReadKind, ReadRequest};
use crate::response::body::ProxyBody;
use crate::response::status;

/// The decision of one step of a read.
pub(super) enum Verdict {
    Respond(Box<Response<ProxyBody>>),
    /// No mirror serves the read. `Proxy::fall_back` does the rest.
    Pass(Pass, Admission),
    /// No mirror serves the read, and a limit keeps it from being passed through. The response is its 429.
    Reject(Pass, Box<Response<ProxyBody>>),
}

/// The need of a passed read for a permit of the fallback limiter.
pub(super) enum Admission {
    /// No permit: no mirror is meant to serve the read, or weir could not check its caller at all.
    Free,
    /// The read needs a permit, because a mirror should have served it, or weir takes it for invalid.
    Limited(ListSize),
    /// The read's review is slow, and nothing shows the read to be small.
    PresumedLarge,
    /// The read has a permit already, from a wait beside its mirror or from the budget for direct reads.
    Admitted(FallbackPermit),
}

/// The result of weir's own authorization. Upstream authorizes a passed read in any case.
#[derive(Clone, Copy)]
pub(super) enum Access<'a> {
    Allowed(&'a Permit),
    Missing(NoPermit),
    /// weir has not asked, because no mirror would serve the read.
    Unchecked,
}

impl Verdict {
    pub(super) fn free(pass: Pass) -> Self {
        Self::Pass(pass, Admission::Free)
    }

    /// For a read whose size no mirror has estimated.
    pub(super) fn limited(pass: Pass, request: &ReadRequest) -> Self {
        Self::Pass(pass, Admission::Limited(ListSize::guess(request)))
    }

    pub(super) fn admitted(pass: Pass, permit: FallbackPermit) -> Self {
        Self::Pass(pass, Admission::Admitted(permit))
    }

    pub(super) fn direct(permit: FallbackPermit) -> Self {
        Self::admitted(Pass::DirectRead, permit)
    }

    pub(super) fn rejected(pass: Pass, rejection: Rejection, parts: &Parts) -> Self {
        Self::Reject(pass, Box::new(status::error_response(parts, &rejection.into())))
    }

    /// For a read that a ready mirror has declined.
    pub(super) fn declined(pass: Pass, request: &ReadRequest, size: ListSize) -> Self {
        let is_limited = match pass.reason() {
            PassReason::Loading | PassReason::Freshness => true,
            PassReason::TooOld | PassReason::NotReached => request.kind() != ReadKind::Get,
            _ => false,
        };
        Self::Pass(pass, if is_limited { Admission::Limited(size) } else { Admission::Free })
    }

    /// Passes a read through at once if it was to be rejected, or to wait for a permit.
    pub(super) fn without_limits(self) -> Self {
        match self {
            Self::Reject(pass, _) | Self::Pass(pass, Admission::Limited(_) | Admission::PresumedLarge) => {
                Self::free(pass)
            }
            Self::Respond(_) | Self::Pass(_, Admission::Free | Admission::Admitted(_)) => self,
        }
    }
}
