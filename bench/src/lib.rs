//! Load generator and benchmark harness. [`load`] implements `weir bench` for any Kubernetes API endpoint.
//! The other modules support the micro-benchmarks and the checks of weir's resource bounds: test objects,
//! mirrors, servers, clients, and memory and CPU measurement.
//!
//! There are three ways to get a mirror. [`mirrored`] feeds one directly, in process. [`served`] runs all of
//! weir behind TLS against a simulated apiserver. [`processes`] runs shard nodes and proxies that talk over
//! the network, also against the simulator. Where the simulator would be the bottleneck, [`scripted`]
//! replaces it.

pub mod client;
pub mod cpu;
pub mod growth;
pub mod load;
pub mod memory;
pub mod mirrored;
pub mod pods;
pub mod processes;
pub mod report;
pub mod scripted;
pub mod served;
pub mod simulated;
