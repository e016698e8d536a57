//! Reads a shard's log without starving the process's other tasks, however many watches resume at once.
//!
//! A read that has to evaluate its selector on many changes is a *long scan*. A store runs one long scan at a
//! time, and the process sends its events and heartbeats between two long scans.

use std::sync::Arc;

use tokio_util::task::AbortOnDropHandle;
use weir_core::message::{InterestEvent, LogRequest, ShardReadError};
use weir_core::statement::Statement;

use super::ShardCell;

impl ShardCell {
    /// Reads one chunk of an interest's log, which ends once its objects have `max_bytes`. Cancel safe.
    ///
    /// A short read is served at once. The long scans of a shard run one at a time, and the runtime polls its
    /// other tasks, sockets and timers between two of them.
    pub async fn read_log(
        self: &Arc<Self>,
        request: &LogRequest,
        max_bytes: usize,
    ) -> Result<Statement<InterestEvent>, ShardReadError> {
        if !self.shard.read().store().is_long_scan(request) {
            return self.shard.read().store().log_chunk(request, max_bytes);
        }
        let cell = self.clone();
        let request = request.clone();
        // The scan needs its own task: a response is not polled while its client does not read, and would
        // keep the permit from all others.
        #[expect(
            clippy::disallowed_methods,
            reason = "the task ends with this call, which passes on its panic"
        )]
        let scan = tokio::spawn(async move {
            let _permit = cell.long_scans.acquire().await;
            tokio::task::yield_now().await;
            cell.shard.read().store().log_chunk(&request, max_bytes)
        });
        match AbortOnDropHandle::new(scan).await {
            Ok(chunk) => chunk,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The runtime is shutting down.
            Err(_) => Err(ShardReadError::Empty),
        }
    }
}
