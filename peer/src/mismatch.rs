//! Logs that a shard node has no protocol version in common with this process.

use std::error::Error;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::{Code, Status};
use tracing::error;

use crate::members::NodeAddress;

/// The least time between two messages. Callers retry several times a second.
const LOG_INTERVAL: Duration = Duration::from_secs(300);

/// Logs version mismatches as errors, at most one in 5 minutes.
#[derive(Debug, Default)]
pub struct VersionMismatchLog {
    logged_at: Mutex<Option<Instant>>,
}

/// Whether a node has refused a call of the `Shard` service because it speaks none of the caller's versions.
/// The `Feed` service gives the same code for other reasons too.
pub fn is_version_mismatch(status: &Status) -> bool {
    status.code() == Code::FailedPrecondition
}

impl VersionMismatchLog {
    /// Logs a mismatch, unless one was logged recently.
    pub fn record(&self, node: &NodeAddress, error: &(dyn Error + 'static)) {
        let mut logged_at = self.logged_at.lock();
        if logged_at.is_some_and(|at| at.elapsed() < LOG_INTERVAL) {
            return;
        }
        *logged_at = Some(Instant::now());
        error!(
            %node,
            error,
            remedy = "run the same release of weir, or two consecutive ones, on all proxies and shard nodes",
            "shard node has no protocol version in common with this process"
        );
    }
}
