//! Tests of the whole crate: the shared vectors, and members against an apiserver in memory.

mod failures;
mod group;
mod owners;
mod server;
mod vectors;
