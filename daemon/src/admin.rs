//! The admin server: `/livez`, `/readyz`, `/metrics` and the process's [`AdminRoute`]s over plain HTTP/1.1.
//!
//! Requests are not authenticated, so a route that names users must be [`AdminRoute::loopback_only`], and one
//! that names their addresses [`AdminRoute::loopback_and_siblings_only`]. Kubelet probes do not come from loopback,
//! so the port may have any address.
//!
//! The server outlives the rest of the process, so that it can report a drain and help to diagnose one that
//! hangs. Its tasks therefore have their own [`Lifecycle`], and [`Admin::shutdown`] is called after
//! [`Lifecycle::run`]. One critical task in the process's lifecycle stands in for them, so a failure of the
//! admin server stops the process.

pub mod metrics;
mod pages;
mod route;
mod serve;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use tokio::sync::Semaphore;

use crate::{Lifecycle, Listener, Readiness, SocketOptions, StopCause, listener::ListenError};

use self::metrics::Metrics;
pub use self::route::AdminRoute;

/// How long [`Admin::shutdown`] waits for in-flight responses.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// The maximum number of pages, such as `/metrics`, in memory at once. Further requests wait. Probes need none.
const MAX_PAGES: usize = 32;

/// The admin server's bound socket.
#[derive(Debug)]
pub struct AdminPort(Listener);

/// An error binding the admin port.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    /// Binding failed.
    #[error("cannot start the admin server")]
    Listen(#[from] ListenError),
}

/// A handle to the running admin server.
#[derive(Debug)]
#[must_use = "dropping it stops the admin server, which stops the process"]
pub struct Admin {
    tasks: Lifecycle,
    address: SocketAddr,
}

/// The state shared by the admin handlers.
#[derive(Clone, Debug)]
struct AdminState {
    readiness: Readiness,
    metrics: Metrics,
    routes: Arc<[AdminRoute]>,
    /// One permit for each page that is being rendered or sent.
    pages: Arc<Semaphore>,
}

impl AdminState {
    fn new(readiness: Readiness, metrics: Metrics, routes: Arc<[AdminRoute]>) -> Self {
        Self { readiness, metrics, routes, pages: Arc::new(Semaphore::new(MAX_PAGES)) }
    }
}

impl AdminPort {
    /// Binds any address. Anyone who can reach it can read the process's readiness checks and metrics. Port 0 picks a
    /// free port. Must be called within a tokio runtime.
    pub fn bind(address: SocketAddr) -> Result<Self, AdminError> {
        Ok(Self(Listener::bind_anywhere(address, SocketOptions::default())?))
    }

    /// The bound address, including the assigned port.
    pub(crate) fn local_address(&self) -> SocketAddr {
        self.0.local_address()
    }
}

impl Admin {
    /// Serves the standard paths and `routes` on `port` until [`Admin::shutdown`]. Marks `readiness` as draining when the process starts to shut
    /// down.
    pub fn start(
        port: AdminPort,
        readiness: Readiness,
        metrics: Metrics,
        routes: Vec<AdminRoute>,
        lifecycle: &Lifecycle,
    ) -> Self {
        let tasks = Lifecycle::new();
        let address = port.local_address();
        let state = AdminState::new(readiness.clone(), metrics, routes.into());
        tasks.spawn_critical("admin listener", serve::run(port.0, state, tasks.clone()));
        let stop = lifecycle.token().clone();
        let failed = tasks.token().clone();
        lifecycle.spawn_critical("admin", async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => readiness.drain(),
                () = failed.cancelled() => {}
            }
        });
        Self { tasks, address }
    }

    /// The address that the server listens on.
    pub fn local_address(&self) -> SocketAddr {
        self.address
    }

    /// Stops the server after waiting briefly for in-flight responses. Call it once all other tasks have
    /// exited.
    pub async fn shutdown(self) {
        self.tasks.stop(StopCause::Requested);
        self.tasks.stopped(SHUTDOWN_TIMEOUT).await;
    }
}

impl Drop for Admin {
    fn drop(&mut self) {
        self.tasks.stop(StopCause::Requested);
    }
}

#[cfg(test)]
mod tests;
