//! Fuzzes the parsing of protobuf objects, lists and watch events.

#![no_main]

#[path = "../../core/tests/core/hostile/protobuf.rs"]
mod check;

libfuzzer_sys::fuzz_target!(|input: &[u8]| check::check(input));
