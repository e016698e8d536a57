//! The memory limit, looked at when a test says so.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use weir_proxy::mirror::registry::Mirrors;
use weir_shard_node::memory::{Admission, Holder, Keeper, MemoryMetrics};
use weir_shard_node::node::cell::NodeCell;

use super::World;

/// A process with one byte that cannot be freed.
struct Unfreeable;

impl Holder for Unfreeable {
    fn cells(&self) -> Vec<Arc<NodeCell>> {
        Vec::new()
    }

    fn other_bytes(&self) -> usize {
        1
    }

    fn drop_answers(&self) -> usize {
        0
    }

    fn end_idle(&self, _: usize) -> usize {
        0
    }
}

// === impl World ===

impl World {
    /// Looks once, as if everything were older than it is by so many seconds.
    pub(crate) fn check_memory(&self, limit: usize, aged: u64) {
        let started = self.mirrors.started().checked_sub(Duration::from_secs(aged)).unwrap();
        let held = (self.mirrors.clone(), started);
        let metrics = MemoryMetrics::default();
        let keeper: Keeper<Mirrors> = Keeper::new(limit, held, self.admission.clone(), metrics);
        keeper.check();
    }

    /// One check that finds a process over its limit with nothing to free. Without `admission`, the process is the proxy.
    pub(crate) fn exhaust_memory(&self, admission: Option<&Admission>) {
        let admission = admission.unwrap_or(&self.admission).clone();
        Keeper::new(0, (Arc::new(Unfreeable), Instant::now()), admission, MemoryMetrics::default()).check();
    }
}
