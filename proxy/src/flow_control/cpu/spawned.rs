//! Runs a future in a spawned task on behalf of a waiting caller. The task is aborted when the caller is
//! dropped and its panic propagates to the caller, so the [`Lifecycle`](weir_daemon::Lifecycle) need not
//! track it.

use std::future::pending;
use std::panic::resume_unwind;

use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

/// Spawns `work` on `runtime` and waits for its result.
pub(crate) async fn on<T: Send + 'static>(
    runtime: &Handle,
    work: impl Future<Output = T> + Send + 'static,
) -> T {
    match AbortOnDropHandle::new(runtime.spawn(work.in_current_span())).await {
        Ok(done) => done,
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        // The runtime has shut down, so the process is exiting.
        Err(_) => pending().await,
    }
}
