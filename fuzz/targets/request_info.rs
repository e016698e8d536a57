//! Fuzzes the parsing of a request's method, path and query.

#![no_main]

#[path = "../../core/tests/core/hostile/request_info.rs"]
mod check;

libfuzzer_sys::fuzz_target!(|input: &[u8]| check::check(input));
