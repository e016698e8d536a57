//! Fuzzes the reader of X.509 certificates, which every client and peer can reach with a handshake.

#![no_main]
#![expect(dead_code, reason = "the sources also serve the verification of chains")]

#[path = "../../daemon/src/tls/tests/check.rs"]
mod check;
#[path = "../../daemon/src/tls/certificate.rs"]
mod certificate;
#[path = "../../daemon/src/tls/der.rs"]
mod der;
#[path = "../../daemon/src/tls/extensions.rs"]
mod extensions;
#[path = "../../daemon/src/tls/names.rs"]
mod names;
#[path = "../../daemon/src/tls/policies.rs"]
mod policies;
#[path = "../../daemon/src/tls/subject.rs"]
mod subject;

libfuzzer_sys::fuzz_target!(|input: &[u8]| check::check(input));
