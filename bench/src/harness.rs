//! Fixtures and reporting for benchmarks that need no real apiserver.
//!
//! There are three ways to get a mirror. [`mirror`] feeds one directly, in process. [`server`] runs all of
//! weir behind TLS against a simulated apiserver. [`processes`] runs shard nodes and proxies that talk over
//! the network, also against the simulator. Where the simulator would be the bottleneck, [`scripted`]
//! replaces it.

pub mod client;
pub mod growth;
pub mod mirror;
pub mod pods;
pub mod processes;
pub mod report;
pub mod scripted;
pub mod server;
pub mod simulated;
