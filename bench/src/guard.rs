//! Refuses an endpoint on loopback that is a weir in front of a cluster on another machine.

use http::{HeaderMap, Method};

use crate::client::{ApiRequest, LoadClient, RequestError};
use crate::run::{Endpoint, RunError};

const VERSION: &str = "/version";

impl Endpoint {
    /// Fails unless the endpoint, and the target of its writes, lead to a cluster on this machine. Their own
    /// addresses were checked when they were loaded.
    pub async fn require_local_cluster(&self) -> Result<(), RunError> {
        let checks = async {
            check(&self.client(), self.target.authority()).await?;
            if let Some(writes) = &self.writes {
                check(&self.writing_client(), writes.target.authority()).await?;
            }
            Ok(())
        };
        self.until_stopped(Box::pin(checks)).await
    }
}

async fn check(client: &LoadClient, authority: &str) -> Result<(), RunError> {
    let head = client.response_head(&ApiRequest::get(VERSION)).await.map_err(RunError::of_first_request)?;
    if head.status.is_server_error() {
        let message = "the apiserver is down or cannot be reached".to_owned();
        let source = RequestError::Refused {
            method: Method::GET,
            path: VERSION.to_owned(),
            status: head.status,
            message,
        };
        return Err(RunError::Request { what: "ask whether the cluster is on this machine", source });
    }
    match objection(&head.headers) {
        Some(objection) => Err(RunError::Unfit(format!(
            "{authority} is a weir {objection}: pass --i-own-this-cluster to send load to it"
        ))),
        None => Ok(()),
    }
}

fn objection(headers: &HeaderMap) -> Option<&'static str> {
    let is_weir = headers.contains_key("weir-answered-by");
    match headers.get("weir-upstream") {
        Some(upstream) if upstream == "loopback" => None,
        Some(_) => Some("whose upstream is not on loopback"),
        None if is_weir => Some("that does not tell whether its cluster is on this machine"),
        None => None,
    }
}
