//! Adds and removes a mirror's local replica: one store for each shard, each a node that the merges prefer.

use weir_core::{History, SlotSet};

use super::{Fanout, State};
use crate::link::Link;
use crate::merge::{NodeIndex, Output};

/// The nodes of the current local replica.
#[derive(Debug, Default)]
pub(super) struct LocalNodes {
    nodes: Vec<NodeIndex>,
    /// The number of stores ever added. Their IDs count down from the top, and those of shard nodes up from 0.
    added: usize,
}

impl Fanout {
    /// Adds the loaded stores of a local replica. Returns false if their history is not the current one.
    pub(crate) fn add_local_replica(&self, stores: &[Link], history: History) -> bool {
        let mut state = self.state.lock();
        if state.merges.history() != history {
            return false;
        }
        for store in stores {
            let node = NodeIndex(usize::MAX - state.local_replica.added);
            state.local_replica.added += 1;
            state.local_replica.nodes.push(node);
            self.shards.add(node, store);
        }
        self.wake.notify_one();
        true
    }

    /// Whether a local replica serves. A restore removes it.
    pub(crate) fn has_local_replica(&self) -> bool {
        !self.state.lock().local_replica.nodes.is_empty()
    }

    /// Fails over from the local replica, if there is one, to the shard nodes.
    pub(crate) fn remove_local_replica(&self) {
        let mut state = self.state.lock();
        let outputs = self.detach_local_replica(&mut state);
        self.execute(&mut state, outputs);
    }

    pub(super) fn detach_local_replica(&self, state: &mut State) -> Vec<Output> {
        let mut outputs = Vec::new();
        for node in std::mem::take(&mut state.local_replica.nodes) {
            self.shards.remove(node);
            outputs.extend(state.merges.on_session_lost(node));
        }
        outputs
    }

    /// Adds a node's session to the merges, unless another task has removed the node meanwhile.
    pub(super) fn on_session(&self, state: &mut State, node: NodeIndex, slots: SlotSet) -> Vec<Output> {
        if self.shards.link(node).is_none() {
            return Vec::new();
        }
        let outputs = state.merges.on_session(node, slots);
        if state.local_replica.nodes.contains(&node) {
            state.merges.prefer(node);
        }
        outputs
    }
}
