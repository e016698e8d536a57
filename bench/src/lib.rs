//! Two things that measure. [`load`] is the load generator of `weir bench`, for any endpoint of the Kubernetes API. The rest is
//! what the micro-benchmarks and the measurements of weir's own bounds share: objects, mirrors, a served weir, clients, and
//! the figures of memory and processors.
//!
//! Three ways lead to a mirror: [`mirrored`] feeds one by hand, in process; [`served`] is the whole of weir behind TLS, in
//! front of a simulated apiserver; [`processes`] are shard nodes and proxies with connections between them, in front of the
//! same. Where that apiserver would be the limit, [`scripted`] takes its place.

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
