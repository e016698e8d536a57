//! Seeded write workload on nodes, pods, config maps and one custom resource.
//!
//! Each step is one write. Deleted objects are often recreated with the same name and a new UID, a common
//! source of cache bugs. Restoring a backup during churn is safe: a failed write makes the churn relist its
//! pods.

mod bodies;

use std::collections::VecDeque;
use std::time::Duration;

use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use crate::catalog::ResourceId;
use crate::cluster::Cluster;
use crate::object::StoreKey;
use crate::seed::Seed;
use crate::sim::Sim;
use crate::write::{Op, Preconditions};

pub use bodies::gauges;

/// Number of objects of each kind.
#[derive(Debug, Clone, Copy)]
pub struct ChurnShape {
    /// Nodes.
    pub nodes: usize,
    /// Namespaces that the objects are spread over.
    pub namespaces: usize,
    /// Pods, on average.
    pub pods: usize,
    /// Config maps.
    pub config_maps: usize,
    /// Gauges.
    pub gauges: usize,
}

/// Generates a deterministic sequence of writes to a cluster.
#[derive(Debug)]
pub struct Churn {
    shape: ChurnShape,
    seed: Seed,
    ids: ResourceIds,
    namespaces: Vec<String>,
    pods: Vec<StoreKey>,
    deleted_names: VecDeque<(ResourceId, StoreKey)>,
}

/// Handle of a churn that runs in the background. Dropping it stops the churn.
#[derive(Debug)]
pub struct ChurnHandle {
    tasks: TaskTracker,
    guard: DropGuard,
}

#[derive(Debug, Clone, Copy)]
struct ResourceIds {
    namespaces: ResourceId,
    nodes: ResourceId,
    pods: ResourceId,
    config_maps: ResourceId,
    gauges: ResourceId,
}

/// Names that the apiserver accepts (for RBAC objects, among others) but that need escaping in a field
/// selector or URL. A churn uses them as name prefixes of its gauges.
pub const AWKWARD_NAMES: [&str; 10] = [
    "hello world",
    "cn=dev,ou=groups",
    "dev+ci",
    "a&watch=1",
    "why?#not",
    "back\\slash",
    "=a!=b;c",
    "system:\"quoted\"",
    " größe ",
    "{a}|[b]^<c>",
];

const APPS: [&str; 5] = ["shop", "search", "mail", "ledger", "thumbs"];

/// Maximum number of deleted names waiting to be recreated. Beyond it, the oldest is recreated immediately.
const MAX_DELETED_NAMES: usize = 32;

impl Default for ChurnShape {
    fn default() -> Self {
        Self { nodes: 5, namespaces: 3, pods: 40, config_maps: 12, gauges: 10 }
    }
}

impl Churn {
    /// Creates the initial objects and returns the churn. Registers the custom resource if necessary.
    pub fn fill(cluster: &mut Cluster, seed: u64, shape: ChurnShape) -> Self {
        let gauges = cluster.register(gauges());
        let built_in = |name| cluster.resource(name).expect("a built-in resource");
        let ids = ResourceIds {
            namespaces: built_in("namespaces"),
            nodes: built_in("nodes"),
            pods: built_in("pods"),
            config_maps: built_in("configmaps"),
            gauges,
        };
        let mut churn = Self {
            namespaces: (0..shape.namespaces.max(1)).map(|index| format!("team-{index}")).collect(),
            seed: Seed::new(seed),
            pods: Vec::new(),
            deleted_names: VecDeque::new(),
            shape,
            ids,
        };
        churn.create_all(cluster);
        churn
    }

    /// Performs one write.
    pub fn step(&mut self, cluster: &mut Cluster) {
        match self.seed.below(100) {
            0..45 => self.patch_pod(cluster),
            45..65 => self.add_or_remove_pod(cluster),
            65..73 => self.patch_numbered(cluster, self.ids.nodes),
            73..81 => self.patch_numbered(cluster, self.ids.config_maps),
            81..90 => self.patch_numbered(cluster, self.ids.gauges),
            90..95 => self.remove_numbered(cluster),
            _ => self.recreate_deleted(cluster),
        }
    }

    fn create_all(&mut self, cluster: &mut Cluster) {
        for name in self.namespaces.clone() {
            let op =
                Op::Create { resource: self.ids.namespaces, namespace: None, body: bodies::namespace(&name) };
            self.write(cluster, op);
        }
        let ResourceIds { nodes, config_maps, gauges, .. } = self.ids;
        for resource in [nodes, config_maps, gauges] {
            for index in 0..self.count(resource) {
                let key = self.numbered(resource, index);
                self.create(cluster, resource, &key);
            }
        }
        for _ in 0..self.shape.pods {
            self.create_pod(cluster);
        }
    }

    fn patch_pod(&mut self, cluster: &mut Cluster) {
        let Some(key) = self.seed.pick(&self.pods).cloned() else { return self.create_pod(cluster) };
        let patch = if self.seed.percent(85) {
            bodies::pod_status(&mut self.seed)
        } else {
            bodies::move_to_tier(&mut self.seed)
        };
        self.write(cluster, Op::Patch { resource: self.ids.pods, key, patch });
    }

    /// Creates or deletes a pod, biased toward the target pod count.
    fn add_or_remove_pod(&mut self, cluster: &mut Cluster) {
        if self.seed.below(2 * self.shape.pods.max(1)) >= self.pods.len() {
            return self.create_pod(cluster);
        }
        let index = self.seed.below(self.pods.len());
        let key = self.pods.swap_remove(index);
        self.delete(cluster, self.ids.pods, key);
    }

    fn create_pod(&mut self, cluster: &mut Cluster) {
        let app = self.seed.pick(&APPS).copied().unwrap_or(APPS[0]);
        let node = format!("node-{}", self.seed.below(self.shape.nodes));
        let namespace = self.seed.pick(&self.namespaces).cloned();
        let body = bodies::pod(&mut self.seed, app, &node);
        let written = cluster.apply(Op::Create { resource: self.ids.pods, namespace, body });
        match written {
            Ok(written) => self.pods.push(written.object.key().clone()),
            Err(_) => self.relist_pods(cluster),
        }
    }

    fn patch_numbered(&mut self, cluster: &mut Cluster, resource: ResourceId) {
        let index = self.seed.below(self.count(resource));
        let key = self.numbered(resource, index);
        let is_move = self.seed.percent(20) && resource != self.ids.nodes;
        let patch = match resource {
            _ if is_move => bodies::move_to_tier(&mut self.seed),
            id if id == self.ids.nodes => bodies::heartbeat(&mut self.seed),
            id if id == self.ids.gauges => bodies::reading(&mut self.seed),
            _ => bodies::new_settings(&mut self.seed),
        };
        self.write(cluster, Op::Patch { resource, key, patch });
    }

    fn remove_numbered(&mut self, cluster: &mut Cluster) {
        let resource = *self.seed.pick(&[self.ids.config_maps, self.ids.gauges]).unwrap_or(&self.ids.gauges);
        let index = self.seed.below(self.count(resource));
        let key = self.numbered(resource, index);
        self.delete(cluster, resource, key.clone());
        self.deleted_names.push_back((resource, key));
        if self.deleted_names.len() > MAX_DELETED_NAMES {
            self.recreate_deleted(cluster);
        }
    }

    /// Recreates the oldest deleted object under the same name, or patches a pod if there is none.
    fn recreate_deleted(&mut self, cluster: &mut Cluster) {
        match self.deleted_names.pop_front() {
            Some((resource, key)) => self.create(cluster, resource, &key),
            None => self.patch_pod(cluster),
        }
    }

    fn create(&mut self, cluster: &mut Cluster, resource: ResourceId, key: &StoreKey) {
        let body = match resource {
            id if id == self.ids.nodes => bodies::node(&mut self.seed, key.name()),
            id if id == self.ids.gauges => bodies::gauge(&mut self.seed, key.name()),
            _ => bodies::config_map(&mut self.seed, key.name()),
        };
        let namespace = (!key.namespace().is_empty()).then(|| key.namespace().to_owned());
        self.write(cluster, Op::Create { resource, namespace, body });
    }

    fn delete(&mut self, cluster: &mut Cluster, resource: ResourceId, key: StoreKey) {
        self.write(cluster, Op::Delete { resource, key, only_if: Preconditions::default() });
    }

    /// Applies `op` and relists pods if it fails, which suggests another writer or a restored backup.
    fn write(&mut self, cluster: &mut Cluster, op: Op) {
        if cluster.apply(op).is_err() {
            self.relist_pods(cluster);
        }
    }

    /// Leaves out other namespaces, whose pods belong to a user or to `weir bench`.
    fn relist_pods(&mut self, cluster: &Cluster) {
        let log = cluster.log();
        let pods = log.objects_at(self.ids.pods, "", "", log.head());
        let is_own = |key: &StoreKey| self.namespaces.iter().any(|namespace| namespace == key.namespace());
        self.pods = pods.map(|object| object.key().clone()).filter(is_own).collect();
    }

    fn count(&self, resource: ResourceId) -> usize {
        match resource {
            id if id == self.ids.nodes => self.shape.nodes,
            id if id == self.ids.gauges => self.shape.gauges,
            _ => self.shape.config_maps,
        }
    }

    fn numbered(&self, resource: ResourceId, index: usize) -> StoreKey {
        let namespace = self.namespaces[index % self.namespaces.len()].as_str();
        match resource {
            id if id == self.ids.nodes => StoreKey::new(None, &format!("node-{index}")),
            id if id == self.ids.gauges => {
                let prefix = AWKWARD_NAMES[index % AWKWARD_NAMES.len()];
                StoreKey::new(Some(namespace), &format!("{prefix}-{index}"))
            }
            _ => StoreKey::new(Some(namespace), &format!("settings-{index}")),
        }
    }
}

impl Sim {
    /// Spawns a task that runs one churn step per `interval` until the handle is dropped.
    pub fn run_churn(&self, mut churn: Churn, interval: Duration) -> ChurnHandle {
        let stop = CancellationToken::new();
        let tasks = TaskTracker::new();
        let sim = self.clone();
        let stopped = stop.clone();
        tasks.spawn(async move {
            let mut ticks = tokio::time::interval(interval);
            loop {
                tokio::select! {
                    biased;
                    () = stopped.cancelled() => return,
                    _ = ticks.tick() => sim.with(|cluster| churn.step(cluster)),
                }
            }
        });
        ChurnHandle { tasks, guard: stop.drop_guard() }
    }
}

impl ChurnHandle {
    /// Stops the churn and waits for its task to exit.
    pub async fn stop(self) {
        let Self { tasks, guard } = self;
        drop(guard);
        tasks.close();
        tasks.wait().await;
    }
}

#[cfg(test)]
mod tests;
