//! HTTP layer of the simulated apiserver: parses requests, waits for the cluster and writes responses. The
//! API semantics live in the crate's synchronous types.

mod access;
mod body;
mod discovery;
mod exchange;
mod form;
mod objects;
mod openapi;
mod reads;
mod respond;
mod reviews;
mod route;
mod server;
mod streams;

pub use server::{Handle, Listen};
