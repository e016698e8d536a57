//! Fuzzes continue tokens and the JSON inside them.

#![no_main]

#[path = "../../core/tests/core/hostile/continue_token.rs"]
mod check;

libfuzzer_sys::fuzz_target!(|input: &[u8]| check::check(input));
