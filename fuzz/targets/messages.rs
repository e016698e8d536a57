//! Fuzzes the decoding of gRPC messages from an untrusted peer.

#![no_main]

#[expect(dead_code, reason = "only the crate's own tests use the rest")]
#[path = "../../proto/tests/wire/kinds.rs"]
mod check;

libfuzzer_sys::fuzz_target!(|input: &[u8]| check::check(input));
