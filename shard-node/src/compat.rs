//! The paths and names of release 0.1. Nothing else in the workspace may use them.

#![expect(missing_docs, reason = "the items are documented under their current names")]

pub(crate) mod feed;
mod follower;
mod host;
mod peers;
mod shard;

pub mod feeds {
    pub use crate::feed_registry::*;
}
pub mod node {
    pub use crate::shard::*;
}
pub mod nodes {
    pub use crate::peers::*;
}
pub mod remote {
    pub use crate::follower::*;
}
pub mod subscriber {
    pub use crate::follower::local::*;
}
