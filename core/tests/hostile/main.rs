//! Tests the parsers of untrusted input: they must not panic, and accepted input must round-trip.
//!
//! Each check takes a byte slice, so that the fuzz targets can share it. Here the checks run on the seeds in
//! `fuzz/seeds` and on structured random input, which reaches deeper than random bytes.

#[cfg(test)]
mod continue_token;
#[cfg(test)]
mod protobuf;
#[cfg(test)]
mod request_info;
#[cfg(test)]
#[path = "../../../fuzz/seeds.rs"]
mod seeds;
#[cfg(test)]
mod selectors;
#[cfg(test)]
mod shard_selector;
#[cfg(test)]
mod tests;
