//! Writes to the simulated cluster: random churn, and specific changes to ConfigMaps and nodes.

use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval};
use weir_core::ResourceVersion;
use weir_sim::{Cluster, Node, Op, Preconditions, StoreKey};

use super::World;

/// Background churn, which runs until stopped or dropped.
pub(crate) struct ChurnTask(tokio::task::AbortHandle);

impl World {
    /// Makes `steps` random changes.
    pub(crate) fn churn(&self, steps: usize) {
        for _ in 0..steps {
            self.sim.with(|cluster| self.churn.lock().unwrap().step(cluster));
        }
    }

    /// Makes `steps` random changes and then calls `then`, atomically.
    pub(crate) fn churn_then_apply(&self, steps: usize, then: impl FnOnce(&mut Cluster)) {
        self.sim.with(|cluster| {
            let mut churn = self.churn.lock().unwrap();
            for _ in 0..steps {
                churn.step(cluster);
            }
            then(cluster);
        });
    }

    /// Calls `first` and then makes `steps` random changes, atomically.
    pub(crate) fn apply_then_churn(&self, first: impl FnOnce(&mut Cluster), steps: usize) {
        self.sim.with(|cluster| {
            first(cluster);
            let mut churn = self.churn.lock().unwrap();
            for _ in 0..steps {
                churn.step(cluster);
            }
        });
    }

    /// Makes random changes in the background.
    pub(crate) fn start_churn(&self, every: Duration) -> ChurnTask {
        let (sim, churn) = (self.sim.clone(), self.churn.clone());
        let task = self.tasks.spawn("churn", async move {
            let mut tick = interval(every);
            tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                tick.tick().await;
                sim.with(|cluster| churn.lock().unwrap().step(cluster));
            }
        });
        ChurnTask(task)
    }

    /// Creates a config map and returns its revision.
    pub(crate) fn create(&self, namespace: &str, name: &str) -> ResourceVersion {
        let resource = self.sim.resource("configmaps").unwrap();
        let body =
            format!(r#"{{"metadata":{{"name":"{name}","labels":{{"tier":"front"}}}},"data":{{"n":"0"}}}}"#);
        let body = Node::parse(body.as_bytes()).unwrap();
        let namespace = Some(namespace.to_owned());
        self.sim.apply(Op::Create { resource, namespace, body }).unwrap().object.rv()
    }

    /// Changes a config map and returns its revision.
    pub(crate) fn patch(&self, namespace: &str, name: &str, patch: &str) -> ResourceVersion {
        let resource = self.sim.resource("configmaps").unwrap();
        let key = StoreKey::new(Some(namespace), name);
        let patch = Node::parse(patch.as_bytes()).unwrap();
        self.sim.apply(Op::Patch { resource, key, patch }).unwrap().object.rv()
    }

    /// Deletes a config map and returns the revision of its deletion.
    pub(crate) fn delete(&self, namespace: &str, name: &str) -> ResourceVersion {
        let resource = self.sim.resource("configmaps").unwrap();
        let key = StoreKey::new(Some(namespace), name);
        let op = Op::Delete { resource, key, only_if: Preconditions::default() };
        self.sim.apply(op).unwrap().event.unwrap().rv
    }

    /// Updates a node, which advances upstream's revision without changing another collection.
    pub(crate) fn touch_node(&self) -> ResourceVersion {
        let resource = self.sim.resource("nodes").unwrap();
        let patch = format!(r#"{{"metadata":{{"labels":{{"touched":"{}"}}}}}}"#, self.head());
        let patch = Node::parse(patch.as_bytes()).unwrap();
        self.sim.apply(Op::Patch { resource, key: StoreKey::new(None, "node-0"), patch }).unwrap().object.rv()
    }
}

impl ChurnTask {
    pub(crate) async fn stop(self, world: &World) {
        self.0.abort();
        world.until("the churn stops", || self.0.is_finished()).await;
    }
}

impl Drop for ChurnTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}
