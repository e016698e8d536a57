//! Runs the [rule for pollers](Pollers) on the proxy's clock, and ends a wait when its read is dropped.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::Instant;
use weir_reads::rules::{PollerRead, Pollers};

/// The pollers of one mirror.
#[derive(Debug, Default)]
pub(crate) struct PollerWaits(Arc<Mutex<Pollers>>);

/// A poller's wait for a proof. It ends when it is dropped.
#[derive(Debug)]
pub(crate) struct PollerWait {
    pollers: Arc<Mutex<Pollers>>,
    read: PollerRead,
    started: Instant,
}

impl PollerWaits {
    /// Records a read that needs a proof. `None` if it should go upstream instead.
    pub(crate) fn record(&self, read: PollerRead) -> Option<PollerWait> {
        let started = Instant::now();
        let waits = self.0.lock().record(read, started);
        waits.then(|| PollerWait { pollers: self.0.clone(), read, started })
    }

    /// Records a `NotOlderThan` read that needs no proof.
    pub(crate) fn record_poll(&self, key: u64) {
        self.0.lock().record_poll(key, Instant::now());
    }
}

impl Drop for PollerWait {
    fn drop(&mut self) {
        self.pollers.lock().end_wait(self.read, self.started.elapsed());
    }
}
