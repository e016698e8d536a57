//! The context that handlers get for an authorized request, and their waits on the cluster.

use std::sync::Arc;

use bytes::Bytes;
use http::request::Parts;
use weir_core::Status;
use weir_core::query::Query;

use super::format::Form;
use super::response::Answer;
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
pub(super) struct Exchange {
    pub(super) sim: Sim,
    pub(super) id: InstanceId,
    pub(super) parts: Parts,
    pub(super) body: Bytes,
    pub(super) query: Query,
    pub(super) user: User,
}

/// A request for a served resource.
pub(super) struct ResourceCall {
    pub(super) exchange: Exchange,
    pub(super) target: Target,
    pub(super) resource: ResourceId,
    pub(super) info: Arc<ResourceInfo>,
}

// === impl Exchange ===

impl Exchange {
    /// A JSON response, indented if the client prefers that.
    pub(super) fn json_reply(&self, code: u16, tree: &Node) -> Answer {
        Answer::json(code, Form::plain(&self.parts.headers, &self.query).text(tree))
    }

    /// Retries `ask` on every cluster change until it is ready or the wait times out.
    pub(super) async fn patiently<T>(
        &self,
        mut ask: impl FnMut(&mut Cluster, WaitState) -> Result<Step<T>, Status>,
    ) -> Result<T, Status> {
        let mut changes = self.sim.changes();
        let deadline = tokio::time::Instant::now() + self.sim.timing().patience;
        loop {
            changes.borrow_and_update();
            if let Step::Ready(answer) = self.sim.ask(|cluster| ask(cluster, WaitState::Waits))? {
                return Ok(answer);
            }
            if tokio::time::timeout_at(deadline, changes.changed()).await.is_err() {
                break;
            }
        }
        match self.sim.ask(|cluster| ask(cluster, WaitState::Exhausted))? {
            Step::Ready(answer) => Ok(answer),
            Step::Wait(rv) => Err(errors::too_new(rv, rv, 1)),
        }
    }
}

/// Waits while an instance is frozen.
pub(super) async fn thawed(sim: &Sim, id: InstanceId) {
    until(sim, |cluster| !cluster.rules(id).is_frozen).await;
}

/// Waits while an instance is frozen or its watches of `resource` are muted.
pub(super) async fn unmuted(sim: &Sim, id: InstanceId, resource: ResourceId) {
    let speaks = |cluster: &mut Cluster| {
        let rules = cluster.rules(id);
        !rules.is_frozen && !rules.muted.contains(&resource)
    };
    until(sim, speaks).await;
}

async fn until(sim: &Sim, is_so: impl Fn(&mut Cluster) -> bool) {
    let mut changes = sim.changes();
    while !sim.ask(&is_so) {
        if changes.changed().await.is_err() {
            return;
        }
    }
}
