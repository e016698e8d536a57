//! Work that is done in a task of its own for somebody who waits for it. It ends with them, and a panic in it is theirs: so the
//! [`Lifecycle`](weir_daemon::Lifecycle) need only know who waits.

use std::future::pending;
use std::panic::resume_unwind;

use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

/// Does it on this runtime.
pub(super) async fn on<T: Send + 'static>(
    runtime: &Handle,
    work: impl Future<Output = T> + Send + 'static,
) -> T {
    match AbortOnDropHandle::new(runtime.spawn(work.in_current_span())).await {
        Ok(done) => done,
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        // The runtime is gone, and the process with it.
        Err(_) => pending().await,
    }
}
