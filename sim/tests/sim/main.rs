//! Tests of the simulated apiserver. All but [`model`] run over real sockets, with a byte-level client, because a
//! regular one would hide how hyper ends a truncated body.
#![cfg(test)]

mod client;
mod corpus;
mod fixture;
mod model;
mod protocols;
mod reads;
mod streams;
mod writes;
