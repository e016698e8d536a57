//! Waits for the progress of watchers, and reports the first one that fails.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use weir_core::ResourceVersion;

use super::spec::{SyncMode, WatchSpec};
use super::stats::PhaseStats;
use crate::client::RequestError;
use crate::decode::EventCache;
use crate::run::{Endpoint, RunError};
use crate::writer::Clock;

/// Timeout for deliveries after the last write. Events that take longer count as missing.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The state that the watchers of a measurement share.
pub(crate) struct Supervisor {
    pub(crate) endpoint: Endpoint,
    pub(crate) stats: Mutex<PhaseStats>,
    pub(super) begin: SyncMode,
    pub(super) event_cache: EventCache,
    pub(super) clock: Clock,
    error: Mutex<Option<RunError>>,
    failed: CancellationToken,
}

/// A watch, and how far its watcher has got.
pub(super) struct WatchProgress {
    pub(super) spec: WatchSpec,
    pub(super) reached: AtomicU64,
    pub(super) is_connected: AtomicBool,
    pub(super) synced: CancellationToken,
    pub(super) stop: CancellationToken,
    pub(super) verified: CancellationToken,
}

/// A running watcher. Dropping it stops the watcher.
pub(crate) struct WatchHandle(pub(super) Arc<WatchProgress>);

impl Supervisor {
    pub(crate) fn new(endpoint: &Endpoint, begin: SyncMode) -> Arc<Self> {
        Arc::new(Self {
            endpoint: endpoint.clone(),
            stats: Mutex::new(PhaseStats::new()),
            begin,
            event_cache: EventCache::default(),
            clock: Clock::start(),
            error: Mutex::default(),
            failed: CancellationToken::new(),
        })
    }

    /// Ends the supervised work with this error, unless another came first.
    pub(crate) fn fail(&self, error: RunError) {
        self.error.lock().get_or_insert(error);
        self.failed.cancel();
    }

    /// Runs `work`, unless a watcher fails or the run is interrupted. Every wait for a watcher belongs in here.
    pub(crate) async fn supervise<T>(
        &self,
        work: impl Future<Output = Result<T, RunError>>,
    ) -> Result<T, RunError> {
        let work = Box::pin(work);
        let supervised = async {
            let result = self.failed.run_until_cancelled(work).await;
            result.unwrap_or_else(|| Err(self.error.lock().take().unwrap_or(RunError::Stopped)))
        };
        self.endpoint.until_stopped(supervised).await
    }

    /// Waits until each watcher has the last acknowledged write of its scope. One that cannot connect in that time is no
    /// proof of a lost event, and counts as a failed request.
    pub(crate) async fn catch_up(&self, watchers: &[WatchHandle]) -> Result<(), RunError> {
        let mut lagging: Vec<_> =
            watchers.iter().map(|watcher| (watcher, watcher.0.spec.last_write(watcher.reached()))).collect();
        let deadline = Instant::now() + DELIVERY_TIMEOUT;
        loop {
            lagging.retain(|(watcher, last_write)| watcher.reached() < *last_write);
            if lagging.is_empty() || Instant::now() >= deadline {
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        let connected =
            lagging.iter().filter(|(watcher, _)| watcher.0.is_connected.load(Ordering::Relaxed)).count();
        for _ in connected..lagging.len() {
            self.stats.lock().writes.record_failure(&RequestError::Late(DELIVERY_TIMEOUT));
        }
        match connected {
            0 => Ok(()),
            watchers => Err(RunError::Silent {
                endpoint: self.endpoint.name.clone(),
                watchers,
                limit: DELIVERY_TIMEOUT,
            }),
        }
    }
}

impl WatchHandle {
    fn reached(&self) -> ResourceVersion {
        ResourceVersion::new(self.0.reached.load(Ordering::Relaxed))
    }

    /// Stops the watchers, and waits until all their events are verified.
    pub(crate) async fn finish_all(watchers: Vec<Self>) {
        for watcher in &watchers {
            watcher.0.stop.cancel();
        }
        for watcher in watchers {
            watcher.0.verified.cancelled().await;
        }
    }
}

impl Drop for WatchHandle {
    fn drop(&mut self) {
        self.0.stop.cancel();
    }
}
