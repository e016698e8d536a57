//! Shared types of weir and the Kubernetes API rules that it follows: resourceVersions, statements, objects,
//! selectors, list options and `Status` errors.
//!
//! This crate is synchronous and pure: it uses no tokio, I/O or clock.
//!
//! # Using this crate
//!
//! [`GroupVersionResource`] names a resource, [`RequestTarget`] builds its URLs, and [`Status`] is an API
//! error. [`Slot`] and [`SlotSet`] assign objects to shards.
//!
//! ```
//! use weir_core::{GroupVersionResource, RequestTarget};
//!
//! let pods = GroupVersionResource::new("", "v1", "pods");
//! assert_eq!(RequestTarget::collection(&pods, Some("web")).to_string(), "/api/v1/namespaces/web/pods");
//! ```

pub mod accept;
mod bearer;
pub mod built_in;
mod checksum;
pub mod continue_token;
pub mod hash;
mod history;
pub mod interest;
mod kind_facts;
pub mod message;
pub mod mirror;
pub mod object;
pub mod options;
pub mod policy;
pub mod protobuf;
pub mod query;
pub mod release;
pub mod rendezvous;
mod representation;
pub mod request_info;
mod request_target;
pub mod resource;
pub mod resource_version;
mod scan;
pub mod selector;
pub mod shard_selector;
mod slot;
pub mod statement;
pub mod status;
pub mod table;
pub mod window;

pub use bearer::bearer_token;
pub use checksum::Checksum;
pub use hash::finalizer::mix;
pub use hash::{HashRange, fnv1a64};
pub use history::History;
pub use kind_facts::KindFacts;
pub use mirror::MirrorId;
pub use object::entry::{Fingerprint, ObjectEntry};
pub use object::{Object, ObjectKey};
pub use request_target::{RequestTarget, UNUSED_NAME};
pub use resource::{GroupResource, GroupVersionResource};
pub use resource_version::ResourceVersion;
pub use slot::{Slot, SlotSet};
pub use statement::{SourceId, Statement};
pub use status::Status;
pub use table::time::age;
pub use window::WindowBounds;
