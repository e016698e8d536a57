//! Rebuilds an audit event from an entry of GKE's Cloud Logging, which has no URI, stage or HTTP status.
//!
//! Without the query, every get looks like one without a resourceVersion. An impersonated read is not
//! recognized, and counts like any other. The clients of one user are not told apart.

use serde::Deserialize;
use serde_json::Value;

use super::event::Event;

/// The `protoPayload` of an entry.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Payload {
    service_name: Option<String>,
    /// Such as `io.k8s.core.v1.pods.list`.
    method_name: String,
    /// Such as `core/v1/namespaces/shop/pods`.
    resource_name: String,
    authentication_info: Value,
    request_metadata: Value,
    status: Value,
}

/// The `operation` of an entry. A watch has a first and a last entry.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Operation {
    id: String,
    first: bool,
    last: bool,
}

impl Payload {
    /// `None` for an entry of another Google service.
    pub(super) fn into_event(self, operation: Operation, timestamp: String) -> Option<Event> {
        if self.service_name.is_some_and(|name| name != "k8s.io") {
            return None;
        }
        let (resource, verb) = self.method_name.rsplit_once('.')?;
        // A list or watch that selects one name has it in the path, which only the legacy form allows.
        let form = if verb == "get" { "" } else { "watch/" };
        let uri = match self.resource_name.splitn(3, '/').collect::<Vec<_>>()[..] {
            ["core", version, rest] => format!("/api/{version}/{form}{rest}"),
            [group, version, rest] if resource != "io.k8s" => format!("/apis/{group}/{version}/{form}{rest}"),
            _ => "/".to_owned(),
        };
        Some(Event {
            id: operation.id,
            received: timestamp,
            uri,
            verb: verb.to_owned(),
            stage: if operation.first && !operation.last { "ResponseStarted" } else { "ResponseComplete" }
                .to_owned(),
            user: self.authentication_info["principalEmail"].as_str().unwrap_or_default().to_owned(),
            user_agent: self.request_metadata["callerSuppliedUserAgent"]
                .as_str()
                .unwrap_or_default()
                .to_owned(),
            // The codes are those of gRPC.
            code: match self.status["code"].as_u64() {
                Some(5) => 404,
                Some(7) => 403,
                Some(12) => 405,
                Some(16) => 401,
                _ => 0,
            },
            is_from_gke: true,
            ..Event::default()
        })
    }
}
