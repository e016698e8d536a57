//! A node's refusal of a mirror. A feed sends it as a gRPC status, with the message `Unmirrored` in its details.
//! A status without those details says nothing about the resource, so the subscriber retries.

use tonic::{Code, Status};
use weir_core::MirrorId;
use weir_core::object::ObjectSchema;
use weir_proto::session::{FromNode, UnmirroredReason};
use weir_proto::{Encoded, wire};

/// The reason why a node does not hold a mirror. The protocol reports the first two as a missing permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// `--mirror` excludes the resource.
    Excluded,
    /// This node has no memory for it.
    MemoryLimit,
    /// The feeds refuse it.
    ByFeeds(UnmirroredReason),
}

impl From<Refusal> for UnmirroredReason {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Excluded | Refusal::MemoryLimit => Self::Forbidden,
            Refusal::ByFeeds(reason) => reason,
        }
    }
}

/// Builds the status that carries `reason`.
pub(crate) fn to_status(mirror: &MirrorId, reason: UnmirroredReason) -> Status {
    let message = FromNode::Unmirrored { mirror: mirror.clone(), reason };
    match Encoded::once(&wire::FromNode::from(&message)) {
        Encoded::Bytes(details) => Status::with_details(Code::NotFound, "not mirrored", details),
        Encoded::Message(_) => Status::not_found("not mirrored"),
    }
}

/// Extracts the reason from a status, if it carries one.
pub(crate) fn from_status(status: &Status) -> Option<UnmirroredReason> {
    if status.code() != Code::NotFound {
        return None;
    }
    let message = Encoded::Bytes(status.details().to_vec().into()).open().ok()?;
    match FromNode::read(message, &ObjectSchema::bare()).ok()? {
        FromNode::Unmirrored { mirror: _, reason } => Some(reason),
        FromNode::Welcome { .. } | FromNode::Attached(_) | FromNode::Facts(..) | FromNode::Flush(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_survives_the_round_trip() {
        let pods = MirrorId::json("", "v1", "pods");
        for reason in
            [UnmirroredReason::NotServed, UnmirroredReason::NotWatchable, UnmirroredReason::Aggregated]
        {
            assert_eq!(from_status(&to_status(&pods, reason)), Some(reason));
        }
        assert_eq!(from_status(&Status::not_found("something else")), None);
        assert_eq!(from_status(&Status::unavailable("stopping")), None);
    }
}
