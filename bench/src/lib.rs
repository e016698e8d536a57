//! Load generator and benchmark harness. [`load`] implements `weir bench` for any Kubernetes API endpoint.
//! [`harness`] supports benchmarks that need no real apiserver. [`cpu`] and [`memory`]
//! measure this process.
//!
//! # Using this crate
//!
//! A [`load::measure::Scenario`] runs against a [`load::run::Endpoint`], whose address and credentials are a
//! [`load::target::Target`].
//!
//! ```no_run,standalone_crate
//! # use weir_bench::load::target::{AllowedTargets, Target, TargetError, TargetSource};
//! async fn current_context() -> Result<Target, TargetError> {
//!     Target::load(&TargetSource::Kubeconfig { path: None, context: None }, AllowedTargets::Loopback).await
//! }
//! ```
//!
//! Modules named `internal` serve weir's own crates. They are not offered, and may change in any release.

mod compat;
pub mod cpu;
pub mod harness;
pub mod load;
pub mod memory;

#[doc(hidden)]
pub use compat::{functions::mirrored, root::*};
