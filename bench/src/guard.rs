//! Refuses an endpoint on loopback that may lead to a cluster in use: through a weir whose upstream is on another machine,
//! or through a tunnel, which only the cluster's Nodes give away.

use http::{HeaderMap, Method, StatusCode};

use crate::client::retry::CLIENT_GO_RETRIES;
use crate::client::{ApiRequest, LoadClient, RequestError, media_types};
use crate::collection::{MANAGED_BY, MANAGER, quote};
use crate::decode::DecodedList;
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

    /// Fails unless the endpoint, and the target of its writes, are known to have only the generator's own Nodes.
    pub async fn require_no_real_nodes(&self) -> Result<(), RunError> {
        let checks = async {
            check_nodes(&self.client(), self.target.authority()).await?;
            if let Some(writes) = &self.writes {
                check_nodes(&self.writing_client(), writes.target.authority()).await?;
            }
            Ok(())
        };
        self.until_stopped(Box::pin(checks)).await
    }
}

async fn check_nodes(client: &LoadClient, authority: &str) -> Result<(), RunError> {
    let path = format!("/api/v1/nodes?labelSelector={}&limit=1", quote(&format!("{MANAGED_BY}!={MANAGER}")));
    let request = ApiRequest { accept: media_types::METADATA, ..ApiRequest::get(path) };
    let body =
        async { client.send_patiently(&request, CLIENT_GO_RETRIES, |_| {}).await?.body.read_to_end().await };
    let objection = match body.await.map(|(body, _)| DecodedList::parse(&body)) {
        Ok(Ok(list)) => match list.items.first() {
            Some(node) => format!("has a Node that weir bench did not create, {:?}", node.key.name()),
            None if list.next.is_empty() => return Ok(()),
            None => "has listed only a part of its Nodes".to_owned(),
        },
        Ok(Err(error)) => format!("does not list its Nodes ({error})"),
        // Consent would not help a client that is not authenticated.
        Err(RequestError::Refused { status, .. }) if status != StatusCode::UNAUTHORIZED => {
            format!("does not list its Nodes ({status})")
        }
        Err(source) => return Err(RunError::Request { what: "ask whether the cluster has Nodes", source }),
    };
    Err(RunError::Unfit(format!(
        "{authority} {objection}, so the cluster may be in use: pass --i-own-this-cluster to send load to it"
    )))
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
