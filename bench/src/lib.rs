//! The load generator behind `weir bench`: it sends realistic requests to any Kubernetes API endpoint, and
//! measures and verifies the responses. An incorrect response fails the run instead of producing a result.
//!
//! The load is open-loop: send times are fixed in advance and latency counts from them, which avoids
//! coordinated omission when a server stalls ([`schedule`]). The expected state is one list, from another
//! server than the one under test where there is one, and the generator's own writes since then ([`check`]).
//!
//! Read the modules in this order. Each imports only those above it.
//!
//! | module | holds |
//! |---|---|
//! | [`schedule`], [`latency`], [`servers`] | the due times of requests, a histogram, and the usage of local processes |
//! | [`report`] | the rows of a run, their verdicts, and the tables, JSON and HTML |
//! | `server_cost`, [`target`] | the apiserver's cost from its metrics; an endpoint's address and credentials |
//! | [`collection`], `resources`, [`decode`], [`client`] | the paths of resources, the decoder of responses, and the HTTP client |
//! | [`check`], [`writer`] | the expected state with the checks against it, and the writes that change it |
//! | [`run`] | the endpoint under test, the source of its expected state, the loop that sends a schedule, and the tally of outcomes |
//! | `guard`, `meter`, `event_stream` | the refusal of a cluster that may be in use; the cost of one measurement; a watch's events |
//! | [`fill`] | the creation and deletion of objects |
//! | [`lists`], [`watchers`] | the list scenario, and the watch clients of all other scenarios |
//! | `node` | the requests of a kubelet, a kube-proxy and a node agent |
//! | [`watches`], [`storm`], [`controllers`], [`kubelets`], [`soak`] | one scenario each |
//! | `fleet`, `profile` | `weir bench fleet` and `weir bench run` |
//! | [`measure`], `workload` | the choice of a scenario, and its rounds at one or two endpoints |
//!
//! # Using this crate
//!
//! A [`measure::Scenario`] runs against a [`run::Endpoint`], whose address and credentials are a
//! [`target::Target`].
//!
//! ```no_run,standalone_crate
//! # use weir_bench::target::{AllowedTargets, Target, TargetError, TargetSource};
//! async fn current_context() -> Result<Target, TargetError> {
//!     Target::load(&TargetSource::Kubeconfig { path: None, context: None }, AllowedTargets::Loopback).await
//! }
//! ```

pub mod check;
pub mod client;
pub mod collection;
pub mod controllers;
pub mod decode;
mod event_stream;
pub mod fill;
mod fleet;
mod guard;
pub mod kubelets;
mod latency;
pub mod lists;
pub mod measure;
mod meter;
mod node;
mod profile;
pub mod report;
mod resources;
pub mod run;
pub mod schedule;
mod server_cost;
pub mod servers;
pub mod soak;
pub mod storm;
pub mod target;
pub mod watchers;
pub mod watches;
mod workload;
mod writer;

pub use fleet::{FleetSettings, FleetShape};
pub use meter::attach_meters;
pub use profile::{Profile, ProfileError};
pub use report::document::Document;
pub use report::require::Requirement;
pub use report::verdict::DECISIVE_ROUNDS;
pub use target::meter::MeterOptions;
pub use target::origin::OriginError;
pub use workload::Workload;

#[cfg(test)]
#[path = "../../daemon/src/text/testing.rs"]
mod saved_text;
