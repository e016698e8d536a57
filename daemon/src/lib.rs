//! Process infrastructure for all of weir's roles: task lifecycle, signals, logging, TLS and listeners.
//!
//! This crate has no Kubernetes API logic. Client requests are handled in the proxy crate.
//!
//! # Using this crate
//!
//! The other crates spawn their tasks in a [`Lifecycle`], and the proxy listens on a [`clients::ClientPort`].
//!
//! ```no_run
//! let lifecycle = weir_daemon::Lifecycle::new();
//! lifecycle.spawn_until_shutdown("worker", std::future::pending::<()>());
//! ```

pub mod admin;
pub mod backoff;
pub mod clients;
mod closed_port;
mod destination;
pub mod escape;
mod executor;
pub mod format;
mod lifecycle;
pub mod limiter;
pub mod limits;
mod line_queue;
pub mod listener;
pub mod memory_pressure;
mod network;
pub mod readiness;
pub mod reload;
mod retries;
mod signals;
mod steps;
pub mod telemetry;
pub mod text;
pub mod tls;

pub use closed_port::closed_port;
pub use destination::Destination;
pub use executor::TaskExecutor;
pub use lifecycle::{Lifecycle, StopCause, Stopped};
pub use line_queue::LineQueue;
pub use listener::slots::{Slot, Slots};
pub use listener::{Listener, SocketOptions};
pub use network::memory::MemoryNetwork;
pub use network::{Stream, is_simulated};
pub use readiness::Readiness;
pub use retries::{Retried, Streak};
pub use signals::{Signal, Signals};
pub use steps::{Lag, MissedSteps, aligned_interval, aligned_start};
