//! Load generator and benchmark harness. [`load`] implements `weir bench` for any Kubernetes API endpoint.
//! [`harness`] supports the micro-benchmarks and the checks of weir's resource bounds. [`cpu`] and [`memory`]
//! measure this process.

mod compat;
pub mod cpu;
pub mod harness;
pub mod load;
pub mod memory;

#[doc(hidden)]
pub use compat::{functions::mirrored, root::*};
