//! Tests the parsers of untrusted input: they must not panic, and accepted input must round-trip.
//!
//! Each check takes a byte slice, so that the fuzz targets can share it. Here the checks run on the seeds in
//! `fuzz/seeds` and on structured random input, which reaches deeper than random bytes.

mod continue_token;
mod protobuf;
mod request_info;
#[path = "../../../fuzz/seeds.rs"]
mod seeds;
mod selectors;
mod shard_selector;
mod tests;
