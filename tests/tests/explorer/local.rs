//! A local replica: one more store for each shard, which the merges prefer. It is copied from a node, reads one
//! feed passively, and is dropped at random and whenever that feed cannot continue. All proxies share it here.

use rand::RngExt;
use weir_core::message::ToNode;
use weir_proxy::{Merges, Output};
use weir_shard_node::{ResumePosition, RingPoll};

use crate::shard::Shard;
use crate::warm::CopyPhase;
use crate::world::World;

impl Shard {
    /// Whether this is a store of the local replica without content.
    pub(crate) fn is_unloaded_local(&self) -> bool {
        self.is_local && self.node.window().is_none()
    }
}

impl World {
    /// Now and then starts or advances the copy of a store, and moves ranges to the replica.
    pub(crate) fn step_local_replica(&mut self) {
        let locals: Vec<usize> =
            (0..self.shards.len()).filter(|ordinal| self.shards[*ordinal].is_local).collect();
        if locals.is_empty() || !self.rng.random_ratio(1, 4) {
            return;
        }
        let ordinal = locals[self.rng.random_range(0..locals.len())];
        if self.copies.contains_key(&ordinal) {
            self.step_copy();
        } else if self.shards[ordinal].is_unloaded_local() && self.rng.random_ratio(1, 4) {
            self.shards[ordinal].feed = Some(self.rng.random_range(0..self.feeds.len()));
            self.copies.insert(ordinal, CopyPhase::Choosing);
        }
        self.move_to_local_replica();
    }

    pub(crate) fn move_to_local_replica(&mut self) {
        let (proxies, mut proxy_context) = self.proxies();
        for proxy in proxies {
            let outputs = proxy.apply(&mut proxy_context, Merges::move_to_preferred);
            let closed = outputs.iter().filter(|output| matches!(output, Output::Send(_, ToNode::Close(_))));
            proxy_context.coverage.moved_to_local += closed.count();
        }
    }

    /// Applies the next statement of a store's feed. Returns false if there is none.
    pub(crate) fn pull_passively(&mut self, ordinal: usize, feed: usize) -> bool {
        let shard = &self.shards[ordinal];
        let Some(window) = shard.node.window().filter(|_| shard.feed == Some(feed)) else { return false };
        let mut position = ResumePosition::at(shard.node.store().history(), window.frontier);
        match self.feeds[feed].ring.next_passive(&mut position) {
            RingPoll::Nothing => return false,
            RingPoll::Message(message) => {
                self.coverage.local_statements += 1;
                self.inject_message(ordinal, &message);
            }
            RingPoll::Behind => {
                self.coverage.local_behind += 1;
                self.drop_local_store(ordinal);
            }
        }
        true
    }

    /// Replaces a store with an empty one. Proxies know at once.
    pub(crate) fn drop_local_store(&mut self, ordinal: usize) {
        self.coverage.local_dropped += usize::from(self.shards[ordinal].node.interests() > 0);
        for index in 0..self.proxies.len() {
            let proxy = &mut self.proxies[index];
            proxy.sessions[ordinal].cut(proxy.session_id, &mut self.shards[ordinal]);
            self.detect_loss(index, ordinal);
        }
        let slots = self.shards[ordinal].slots;
        self.shards[ordinal] = Shard::new(ordinal, self.incarnations, slots, &self.settings);
        self.incarnations += 1;
        self.copies.remove(&ordinal);
        for proxy in 0..self.proxies.len() {
            self.connect(proxy, ordinal);
        }
    }
}
