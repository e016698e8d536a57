//! The transport between weir's processes: mutual TLS with a dedicated CA, peer identity, and the HTTP/2
//! server and dialer for shard nodes. [`members`] finds the nodes' addresses.
//!
//! The transport only authenticates. Each service reads the [`Caller`] from the request's extensions and
//! authorizes it. Identity comes only from the connection's certificate, never from the request. Without
//! certificates, as with `--peer-plaintext`, all connections stay on loopback, and the server trusts every local process.

mod caller;
pub mod certs;
mod corked;
mod dialer;
mod followed;
pub mod members;
mod mismatch;
mod preface;
pub mod reports;
mod server;
mod snapshot_client;
mod snapshot_service;
mod tls;

use std::time::Duration;

pub use caller::{Caller, CallerError};
pub use dialer::{DialError, Dialer};
pub use followed::FollowedFeeds;
pub use mismatch::{VersionMismatchLog, is_version_mismatch};
pub use server::{PeerPort, PeerServer};
pub use snapshot_client::{ListStream, SnapshotClient, SnapshotError};
pub use snapshot_service::{EncodedMessages, SnapshotService};
pub use tls::{PeerFiles, PeerTls, PeerTlsError};

/// The interval and timeout of the HTTP/2 keepalive pings that both ends send. They detect a hung process on
/// a live host within 15 s. The heartbeats of sessions detect it sooner, while a replica is heard.
const PING_INTERVAL: Duration = Duration::from_secs(5);
const PING_TIMEOUT: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests;
