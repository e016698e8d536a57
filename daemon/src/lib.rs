//! Process infrastructure for all of weir's roles: task lifecycle, signals, logging, TLS, listeners and the
//! transport between weir's processes.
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
//!
//! Modules named `internal` serve weir's own crates. They are not offered, and may change in any release.

pub mod admin;
pub mod backoff;
pub mod clients;
mod closed_port;
mod compat;
mod destination;
mod executor;
pub mod lifecycle;
pub mod limiter;
pub mod limits;
pub mod listener;
pub mod members;
pub mod memory_pressure;
mod network;
pub mod peer;
mod private_directory;
pub mod readiness;
pub mod reload;
mod retries;
pub mod signals;
mod steps;
pub mod telemetry;
pub mod tls;

pub use executor::TaskExecutor;
pub use lifecycle::{Lifecycle, StopCause, Stopped};
pub use listener::{Listener, SocketOptions};
pub use readiness::Readiness;
pub use signals::{Signal, Signals};

#[doc(hidden)]
pub use compat::followed;

#[doc(hidden)]
pub mod internal {
    pub use crate::clients::ignored::config_asking_for_certificate;
    pub use crate::clients::internal::client_ca_pem;
    pub use crate::closed_port::closed_port;
    pub use crate::destination::Destination;
    pub use crate::limits::internal::socket_memory;
    pub use crate::listener::slots::{Slot, Slots};
    pub use crate::memory_pressure::internal::{is_short_of_memory, set_short_of_memory};
    pub use crate::network::{Stream, is_simulated, memory::MemoryNetwork};
    pub use crate::peer::corked::poll_write_corked;
    pub use crate::peer::followed::FollowedFeeds;
    pub use crate::peer::snapshot_client::{next_entries, request_entries};
    pub use crate::peer::tls::{peer_ca_pem, peer_certificate_pem};
    pub use crate::private_directory::create_private_directory;
    pub use crate::readiness::internal::{is_serving_probed, set_serving_checks};
    pub use crate::retries::{Retried, Streak};
    pub use crate::steps::{Lag, MissedSteps, aligned_interval, aligned_start};
}
