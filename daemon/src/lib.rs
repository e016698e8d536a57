//! Process infrastructure for all of weir's roles: task lifecycle, signals, logging, TLS, listeners and the
//! transport between weir's processes.
//!
//! This crate has no Kubernetes API logic. Client requests are handled in the proxy crate.

pub mod admin;
pub mod backoff;
pub mod clients;
mod compat;
mod executor;
pub mod lifecycle;
pub mod limiter;
pub mod limits;
pub mod listener;
pub mod members;
pub mod memory_pressure;
pub mod peer;
pub mod readiness;
pub mod reload;
pub mod signals;
pub mod telemetry;
pub mod tls;

pub use executor::TaskExecutor;
pub use lifecycle::{Lifecycle, StopCause, Stopped};
pub use listener::{Listener, SocketOptions};
pub use readiness::Readiness;
pub use signals::{Signal, Signals};

#[doc(hidden)]
pub use compat::followed;
