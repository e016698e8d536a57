//! The patches that writes apply. All are merge patches, even where a kubelet uses an update: an update needs
//! the previous write's revision, so it could not be sent on schedule.

use serde_json::json;

use crate::load::client::ApiRequest;
use crate::load::collection::{DUE_ANNOTATION, NUMBER_ANNOTATION};

/// The change that a write makes besides its time and number annotations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Patch {
    /// Nothing.
    Annotations,
    /// The status of a pod.
    PodStatus,
    /// A node condition other than `Ready`, which would let the scheduler use the node.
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
            Self::NodeStatus => {
                let condition = json!({"type": "WeirBench", "status": "True", "message": message});
                ("/status", json!({"status": {"conditions": [condition]}}))
            }
            Self::Renewal => ("", json!({"spec": {"renewTime": time_of_day(due_nanos)}})),
        };
        patch["metadata"]["annotations"] =
            json!({DUE_ANNOTATION: due_nanos.to_string(), NUMBER_ANNOTATION: number.to_string()});
        ApiRequest::patch(format!("{path}{subresource}"), patch.to_string())
    }
}

/// Formats the time of day on a fixed date. The node controller only compares it with the last one.
fn time_of_day(nanos: u64) -> String {
    let seconds = nanos / 1_000_000_000;
    let micros = nanos / 1_000 % 1_000_000;
    format!(
        "2026-01-01T{:02}:{:02}:{:02}.{micros:06}Z",
        seconds / 3_600 % 24,
        seconds / 60 % 60,
        seconds % 60
    )
}
