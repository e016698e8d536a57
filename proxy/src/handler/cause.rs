//! Tells apart the causes that share one [`PassReason`], for `weir status`.

use http::header::ACCEPT;
use http::request::Parts;
use weir_core::MirrorId;
use weir_core::mirror::Health;
use weir_core::policy::is_never_mirrored;

use super::Proxy;
use super::verdict::{Access, Admission};
use crate::auth::NoPermit;
use crate::mirror::registry::Refusal;
use crate::observe::passed::PassCause;
use crate::passthrough::PassReason;
use crate::request::{ReadKind, ReadRequest};

/// The cause that the steps before the fallback have found.
pub(super) fn known_cause(access: Access<'_>, admission: &Admission) -> Option<PassCause> {
    match (access, admission) {
        (Access::Missing(NoPermit::NoToken), _) => Some(PassCause::NoCredential),
        (Access::Missing(NoPermit::Impersonation), _) => Some(PassCause::Impersonation),
        (Access::Missing(NoPermit::Denied), _) => Some(PassCause::Denied),
        (_, Admission::Direct(_)) => Some(PassCause::DirectRead),
        _ => None,
    }
}

impl Proxy {
    /// The cause that shows in the request and in the state of its mirror.
    pub(super) fn find_cause(
        &self,
        reason: PassReason,
        parts: &Parts,
        request: &ReadRequest,
    ) -> Option<PassCause> {
        let mirror = || Some(request.choose_mirror(parts, self.mirrors.family(&request.resource))?.id);
        match reason {
            PassReason::NotMirrored if !self.mirrors.allows(&request.resource) => {
                Some(self.exclusion(request))
            }
            PassReason::NotMirrored => mirror()
                .and_then(|id| self.refusal(&id))
                .or_else(|| self.flow_control.lacks_memory(request).then_some(PassCause::MemoryPressure)),
            PassReason::Loading if self.mirrors.has_unavailable_shard() => Some(PassCause::MissingShard),
            PassReason::Loading => self.refusal(&mirror()?),
            PassReason::Encoding => {
                parts.headers.get(ACCEPT)?.to_str().ok()?.contains("as=Table").then_some(PassCause::Table)
            }
            // A path or selector that is too long makes no `ReadRequest`.
            PassReason::Options => Some(PassCause::UnknownParameter),
            PassReason::Freshness if request.kind() == ReadKind::Get && request.needs_proof() => {
                Some(PassCause::ConsistentGet)
            }
            PassReason::Freshness => {
                (self.mirrors.health(&mirror()?) == Health::Stale).then_some(PassCause::StaleMirror)
            }
            _ => None,
        }
    }

    fn exclusion(&self, request: &ReadRequest) -> PassCause {
        if is_never_mirrored(&request.resource.group_resource()) {
            PassCause::NeverMirrored
        } else if self.mirrors.has_allowlist() {
            PassCause::NotNamed
        } else {
            PassCause::ExcludedByDefault
        }
    }

    fn refusal(&self, id: &MirrorId) -> Option<PassCause> {
        Some(match self.mirrors.refusal(id)? {
            Refusal::Unsupported => PassCause::Unsupported,
            Refusal::Absent => PassCause::Absent,
            Refusal::Transient => PassCause::StartFailed,
            Refusal::Forbidden => PassCause::Forbidden,
            Refusal::MemoryLimit => PassCause::TooLarge,
            Refusal::ByNodes => PassCause::RefusedByNodes,
        })
    }
}
