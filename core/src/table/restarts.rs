//! Finds the containers that the Restarts cell of a pod counts, and the time of their last restart.

use serde::Deserialize;

use super::time::{UNSET, parse_timestamp};

/// The content of a Restarts cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Restarts {
    pub(super) count: i64,
    /// The time of the last restart in seconds since 1970, if the cell shows one.
    pub(super) last: Option<i64>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Pod {
    spec: PodSpec,
    status: PodStatus,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodSpec {
    init_containers: Vec<Container>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Container {
    name: String,
    restart_policy: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodStatus {
    conditions: Vec<Condition>,
    init_container_statuses: Vec<ContainerStatus>,
    container_statuses: Vec<ContainerStatus>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Condition {
    r#type: String,
    status: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ContainerStatus {
    name: String,
    restart_count: i32,
    started: Option<bool>,
    state: ContainerState,
    last_state: ContainerState,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ContainerState {
    terminated: Option<Termination>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Termination {
    exit_code: i32,
    finished_at: Option<String>,
}

impl Restarts {
    /// Reads the restarts of a pod in JSON.
    pub(super) fn of_pod(json: &str) -> serde_json::Result<Self> {
        let pod: Pod = serde_json::from_str(json)?;
        let counted = pod.counted_containers();
        let count = counted.iter().map(|status| i64::from(status.restart_count)).sum();
        let last = counted.iter().filter_map(|status| status.last_termination()).max();
        Ok(Self { count, last: last.filter(|last| count != 0 && *last > UNSET) })
    }
}

impl Pod {
    /// While a pod initializes, its init containers count up to the one that it waits for. Afterwards the
    /// sidecars among those count, and the regular containers.
    fn counted_containers(&self) -> Vec<&ContainerStatus> {
        let init = &self.status.init_container_statuses;
        let awaited = init.iter().position(|status| !self.has_got_past(status));
        let reached = init.iter().take(awaited.map_or(init.len(), |index| index + 1));
        if awaited.is_some() && !self.is_initialized() {
            return reached.collect();
        }
        reached.filter(|status| self.is_sidecar(status)).chain(&self.status.container_statuses).collect()
    }

    fn has_got_past(&self, init: &ContainerStatus) -> bool {
        let has_succeeded = init.state.terminated.as_ref().is_some_and(|end| end.exit_code == 0);
        has_succeeded || (self.is_sidecar(init) && init.started == Some(true))
    }

    fn is_sidecar(&self, init: &ContainerStatus) -> bool {
        let container = self.spec.init_containers.iter().find(|container| container.name == init.name);
        container.is_some_and(|container| container.restart_policy == "Always")
    }

    fn is_initialized(&self) -> bool {
        let condition = self.status.conditions.iter().find(|condition| condition.r#type == "Initialized");
        condition.is_some_and(|condition| condition.status == "True")
    }
}

impl ContainerStatus {
    fn last_termination(&self) -> Option<i64> {
        parse_timestamp(self.last_state.terminated.as_ref()?.finished_at.as_ref()?)
    }
}
