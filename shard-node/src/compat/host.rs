//! The released method names of `host` and `memory`.

use std::sync::Arc;

use tokio::time::Instant;
use weir_core::MirrorId;
use weir_daemon::memory_pressure::MemoryPressure;

use crate::host::Host;
use crate::memory::{MemoryHolder, MemoryLimiter, MemoryMetrics};

impl Host {
    #[doc(hidden)]
    pub fn admission(&self) -> &MemoryPressure {
        self.memory_pressure()
    }

    #[doc(hidden)]
    pub fn is_begun(&self, id: &MirrorId) -> bool {
        self.is_started(id)
    }
}

impl<H: MemoryHolder> MemoryLimiter<H> {
    #[doc(hidden)]
    pub fn new(
        limit: usize,
        (holder, started): (Arc<H>, Instant),
        pressure: MemoryPressure,
        metrics: MemoryMetrics,
    ) -> Self {
        Self::for_holder(limit, holder, started, pressure, metrics)
    }
}
