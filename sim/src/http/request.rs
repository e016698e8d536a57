//! The context that handlers get for an authorized request, and their waits on the cluster.

use std::sync::Arc;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::request::Parts;
use weir_core::Status;
use weir_core::query::Query;

use super::format::ResponseFormat;
use super::response::Reply;
use super::route::Target;
use crate::catalog::{ResourceId, ResourceInfo};
use crate::cluster::Cluster;
use crate::errors;
use crate::fault::InstanceId;
use crate::json::Node;
use crate::read::{Step, WaitState};
use crate::sim::Sim;
use crate::users::User;

/// An authorized request and its context.
pub(super) struct AuthorizedRequest {
    pub(super) sim: Sim,
    pub(super) id: InstanceId,
    pub(super) parts: Parts,
    pub(super) body: Bytes,
    pub(super) query: Query,
    pub(super) user: User,
}

/// A request for a served resource.
pub(super) struct ResourceRequest {
    pub(super) inner: AuthorizedRequest,
    pub(super) target: Target,
    pub(super) resource: ResourceId,
    pub(super) info: Arc<ResourceInfo>,
}

impl AuthorizedRequest {
    /// The media type of the body, without parameters; empty if there is none.
    pub(super) fn media_type(&self) -> &str {
        let header = self.parts.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
        header.and_then(|text| text.split(';').next()).unwrap_or_default().trim()
    }

    /// A JSON response, indented if the client prefers that.
    pub(super) fn json_reply(&self, code: u16, tree: &Node) -> Reply {
        Reply::json(code, ResponseFormat::plain(&self.parts.headers, &self.query).text(tree))
    }

    /// Retries `attempt` on every cluster change until it is ready or the wait times out.
    pub(super) async fn retry_until_ready<T>(
        &self,
        mut attempt: impl FnMut(&mut Cluster, WaitState) -> Result<Step<T>, Status>,
    ) -> Result<T, Status> {
        let mut changes = self.sim.changes();
        let deadline = tokio::time::Instant::now() + self.sim.timing().patience;
        loop {
            changes.borrow_and_update();
            if let Step::Ready(value) = self.sim.lock_cluster(|cluster| attempt(cluster, WaitState::Waits))? {
                return Ok(value);
            }
            if tokio::time::timeout_at(deadline, changes.changed()).await.is_err() {
                break;
            }
        }
        match self.sim.lock_cluster(|cluster| attempt(cluster, WaitState::Exhausted))? {
            Step::Ready(value) => Ok(value),
            Step::Wait(rv) => Err(errors::too_new(rv, rv, 1)),
        }
    }
}

/// Waits while an instance is frozen.
pub(super) async fn wait_while_frozen(sim: &Sim, id: InstanceId) {
    wait_until(sim, |cluster| !cluster.rules(id).is_frozen).await;
}

/// Waits while an instance is frozen or its watches of `resource` are muted.
pub(super) async fn wait_while_muted(sim: &Sim, id: InstanceId, resource: ResourceId) {
    let can_send = |cluster: &mut Cluster| {
        let rules = cluster.rules(id);
        !rules.is_frozen && !rules.muted.contains(&resource)
    };
    wait_until(sim, can_send).await;
}

async fn wait_until(sim: &Sim, condition: impl Fn(&mut Cluster) -> bool) {
    let mut changes = sim.changes();
    while !sim.lock_cluster(&condition) {
        if changes.changed().await.is_err() {
            return;
        }
    }
}
