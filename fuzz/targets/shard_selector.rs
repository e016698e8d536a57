//! Fuzzes the shard selector parser.

#![no_main]

#[path = "../../core/tests/core/hostile/shard_selector.rs"]
mod check;

libfuzzer_sys::fuzz_target!(|input: &[u8]| check::check(input));
