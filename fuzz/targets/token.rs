//! Fuzzes the parsing of an `Authorization` header, and of the claims of the token in it.

#![no_main]

#[path = "../../proxy/src/auth/identity/bound_token.rs"]
mod bound_token;
#[path = "../../proxy/src/auth/identity/bound_token/check.rs"]
mod check;

use bound_token::{BoundToken, MAX_LIFETIME};

libfuzzer_sys::fuzz_target!(|input: &[u8]| check::check(input));
