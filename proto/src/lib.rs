//! The gRPC protocol between weir's processes: feeds, shard nodes and proxies.
//!
//! `proto/README.md` describes the calls, their metadata and the rules for versions.
//!
//! The messages are defined in `weir/v1/*.proto`. Each has a validated counterpart here, in which required
//! values are not `Option`s. A receiver converts a message first, so the generated types in [`wire`] go no
//! further.
//!
//! Objects and selector fields can be interpreted only with a mirror's schema. Messages that hold objects are
//! converted with `read(message, schema)`, and interests arrive as [`NamedInterest`] and are resolved against
//! their mirror. Everything else uses `TryFrom`.
//!
//! # Using this crate
//!
//! A peer agrees on a version with [`ProtocolRange`], and then uses the clients in [`wire`].
//!
//! ```no_run,standalone_crate
//! # use weir_proto::{Protocol, ProtocolError, ProtocolRange, wire};
//! fn negotiate(hello: wire::Hello) -> Result<Protocol, ProtocolError> {
//!     ProtocolRange::OURS.agree(hello.try_into()?)
//! }
//! ```

mod buf_list;
mod demand;
mod encoded;
mod error;
pub mod feed;
mod followed;
pub mod framing;
mod hello;
mod interest;
pub mod limits;
pub mod liveness;
mod metadata;
mod mirror;
mod parts;
pub mod read;
mod relist;
pub mod session;
pub mod wire;

pub use buf_list::BufList;
pub use demand::{DEMAND_INTERVAL, Demand, DemandReport};
pub use encoded::Encoded;
pub use error::ProtocolError;
pub use followed::FollowedReports;
pub use hello::{Protocol, ProtocolRange};
pub use interest::NamedInterest;
pub use parts::MirrorRange;
pub use relist::RoutineRelist;
