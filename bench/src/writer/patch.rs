//! The patches that writes apply. All are merge patches, even where a kubelet uses an update: an update needs
//! the previous write's revision, so it could not be sent on schedule.

use jiff::Timestamp;
use serde_json::json;

use crate::client::ApiRequest;
use crate::collection::{DUE_ANNOTATION, NUMBER_ANNOTATION};

/// The change that a write makes besides its time and number annotations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Patch {
    /// Nothing.
    Annotations,
    /// The status of a pod.
    PodStatus,
    /// A node's boot ID. Its conditions stay as the node controller has set them, so it never becomes `Ready`.
    NodeStatus,
    /// A lease's `renewTime`.
    Renewal,
}

impl Patch {
    /// The request for the object at a path.
    pub(crate) fn request(self, path: &str, number: u64, due_nanos: u64) -> ApiRequest {
        let message = format!("write {number}");
        let (subresource, mut patch) = match self {
            Self::Annotations => ("", json!({})),
            Self::PodStatus => ("/status", json!({"status": {"message": message}})),
            Self::NodeStatus => ("/status", json!({"status": {"nodeInfo": {"bootID": message}}})),
            Self::Renewal => ("", json!({"spec": {"renewTime": micro_time(due_nanos)}})),
        };
        patch["metadata"]["annotations"] =
            json!({DUE_ANNOTATION: due_nanos.to_string(), NUMBER_ANNOTATION: number.to_string()});
        ApiRequest::patch(format!("{path}{subresource}"), patch.to_string())
    }
}

/// Formats nanoseconds since 1970 as a lease's `renewTime`. The node controller takes a lease that has changed without a
/// later time for a sign that its own cache is stale, and then skips real nodes too.
pub(crate) fn micro_time(nanos: u64) -> String {
    format!("{:.6}", Timestamp::from_nanosecond(nanos.into()).unwrap_or_default())
}
