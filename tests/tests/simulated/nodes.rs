//! Tests in which shard nodes crash, hang, lag or restart.
//!
//! The nodes are tasks of this process, so that a test can inspect them and time its faults exactly. They
//! communicate with the proxy only over connections.

mod entries;
mod failed_mirrors;
mod failing_feeds;
mod hangs;
mod large_objects;
mod local_replicas;
mod membership;
pub(crate) mod restarts;
mod split_histories;
