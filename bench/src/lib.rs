//! The load generator behind `weir bench`.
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

pub mod load;
pub use load::fleet::{FleetSettings, FleetShape};
pub use load::meter::attach_meters;
pub use load::profile::{Profile, ProfileError};
pub use load::report::document::Document;
pub use load::report::require::Requirement;
pub use load::report::summary::DECISIVE_ROUNDS;
pub use load::target::meter::MeterOptions;
pub use load::target::origin::OriginError;
pub use load::workload::Workload;
