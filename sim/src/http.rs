//! HTTP layer of the simulated apiserver: parses requests, waits for the cluster and writes responses. The
//! API semantics live in the crate's synchronous types.

mod access;
mod body;
mod discovery;
mod format;
mod handler;
mod openapi;
mod protobuf;
mod reads;
mod request;
mod response;
mod reviews;
mod route;
mod server;
mod table;
mod watch;
mod writes;

pub use server::{Handle, Listen};
