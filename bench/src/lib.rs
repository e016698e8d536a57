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

/// Items for weir's own crates. They may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::load::fleet::{FleetSettings, FleetShape};
    pub use crate::load::meter::attach_meters;
    pub use crate::load::profile::{Profile, ProfileError};
    pub use crate::load::report::document::Document;
    pub use crate::load::report::require::Requirement;
    pub use crate::load::report::summary::DECISIVE_ROUNDS;
    pub use crate::load::target::meter::MeterOptions;
    pub use crate::load::target::origin::OriginError;
    pub use crate::load::workload::Workload;
}
