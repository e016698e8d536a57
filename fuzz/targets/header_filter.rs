//! Fuzzes the filtering of request headers that are forwarded upstream.

#![no_main]

#[path = "../../proxy/src/passthrough/tests/filter/check.rs"]
mod check;
#[expect(dead_code, reason = "only the filter is fuzzed")]
#[path = "../../upstream/src/front_proxy/headers.rs"]
mod claims;
#[expect(dead_code, reason = "only the filter is fuzzed")]
#[path = "../../proxy/src/passthrough/headers.rs"]
mod connection;

libfuzzer_sys::fuzz_target!(|input: &[u8]| check::check_lines(input, |headers| {
    connection::remove_hop_by_hop(headers);
    claims::RequestHeaders::default().remove_claims(headers);
}));
