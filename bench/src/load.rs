//! The load generator behind `weir bench`: it sends realistic requests to any Kubernetes API endpoint, and
//! measures and verifies the responses. An incorrect response fails the run instead of producing a result.
//!
//! The load is open-loop: send times are fixed in advance and latency counts from them, which avoids
//! coordinated omission when a server stalls ([`schedule`]). The expected state comes from the generator's
//! own writes ([`check`]), not from another server.

pub mod check;
pub mod client;
pub mod collection;
pub mod controllers;
pub mod decode;
mod event_stream;
pub mod fill;
pub(crate) mod fleet;
pub mod kubelets;
pub mod latency;
pub mod lists;
pub mod measure;
pub(crate) mod meter;
pub(crate) mod profile;
pub mod report;
pub mod run;
pub mod schedule;
mod server_cost;
pub mod servers;
pub mod soak;
pub mod storm;
pub mod target;
pub mod watchers;
pub mod watches;
pub(crate) mod workload;
pub mod writer;

pub use crate::compat::load::*;
