//! Shared code for the integration, conformance and fault tests: a checker for clients' observations, and a
//! model of upstream that drives the synchronous types.

pub mod checker;
#[cfg(all(feature = "jemalloc", target_os = "linux"))]
pub mod heap;
pub mod model;
