//! A simulated kube-apiserver: the upstream for `weir dev` and for tests.
//!
//! It reimplements kube-apiserver's behavior independently of weir's store, so that a bug in one cannot mask
//! a bug in the other. [`Cluster`] is the synchronous state, without tokio; [`Sim`] adds a lock and HTTP.
//!
//! Unsupported features are rejected as kube-apiserver rejects unknown ones: protobuf and YAML responses,
//! protobuf requests beyond what `kubectl create` sends, Tables other than those of pods, patches other than
//! merge patches, and server-side apply. Shard selectors are ignored, as with the feature gate off. There is no
//! admission, defaulting or controller: objects are stored as written, and their namespace must exist. Invalid
//! list options get kube-apiserver's code and reason, but mostly the messages of `weir_core`.
//!
//! # Using this crate
//!
//! Create a [`Sim`] from a [`SimConfig`], write with [`Op`], and inject faults through an [`InstanceHandle`].
//!
//! ```no_run,standalone_crate
//! # use weir_sim::{Listen, Sim, SimConfig};
//! # async fn example() {
//! let sim = Sim::new(SimConfig::default());
//! let server = sim.serve(0, Listen::default()).await.expect("a free port");
//! println!("http://{}", server.addr());
//! # }
//! ```

mod catalog;
mod churn;
mod clock;
mod cluster;
mod errors;
mod fault;
mod fields;
mod http;
mod instance;
mod json;
mod log;
mod object;
mod read;
mod release;
mod seed;
mod selection;
mod sim;
mod users;
mod watch;
mod write;

pub use catalog::{Catalog, ResourceId, ResourceInfo, Scope};
pub use churn::{AWKWARD_NAMES, Churn, ChurnHandle, ChurnShape, gauges};
pub use cluster::{Cluster, ClusterConfig, Record};
pub use fault::{
    Effect, Fault, FaultPlan, Frozen, InstanceId, LogDisruption, PlanShape, RequestFilter, Rule, UserLookups,
};
pub use http::{Handle, Listen};
pub use instance::InstanceLag;
pub use json::{Node, object};
pub use log::{EventType, Log, LogEvent};
pub use object::{Object, StoreKey};
pub use read::{AnyState, ListQuery, ListVersion, Page, Step, WaitState};
pub use release::Release;
pub use seed::Seed;
pub use selection::Selection;
pub use sim::{InstanceHandle, RequestLine, Sim, SimConfig, Timing};
pub use users::{PolicyRule, User, Users};
pub use watch::{Bookmarks, EndMark, Watch, WatchFrom, WatchItem, WatchQuery, WatchState};
pub use write::{Op, Preconditions, WriteOutcome};
