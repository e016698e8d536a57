//! Fuzzes the label and field selector parsers.

#![no_main]

#[path = "../../core/tests/core/hostile/selectors.rs"]
mod check;

libfuzzer_sys::fuzz_target!(|input: &[u8]| check::check(input));
