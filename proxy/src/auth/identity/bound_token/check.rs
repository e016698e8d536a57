//! The properties of the token parsers, for any `Authorization` header.

use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::HeaderValue;
use tokio::time::Instant;
use weir_core::bearer_token;

use super::{BoundToken, MAX_LIFETIME};

/// Checks the parsers on a header. The input is also tried as a JWT's payload, since a fuzzer rarely finds JSON
/// through base64.
pub(crate) fn check(input: &[u8]) {
    check_header(input);
    let payload = URL_SAFE_NO_PAD.encode(input);
    check_header(format!("Bearer e30.{payload}.c2ln").as_bytes());
}

fn check_header(header: &[u8]) {
    let token = bearer_token(header);
    let lossy = token.map(String::from_utf8_lossy);
    assert_eq!(lossy.as_deref(), naive_token(&String::from_utf8_lossy(header)));

    let now = Instant::now();
    let wall_time = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000);
    let parse = |header: &[u8]| BoundToken::parse(&HeaderValue::from_bytes(header).ok()?, now, wall_time);
    let Some(bound) = parse(header) else { return };
    assert!(bound.expires_at <= now + MAX_LIFETIME);
    assert!(bound.username().starts_with("system:serviceaccount:"));
    let respelled = [&b"bEARER "[..], token.expect("claims come from a token"), b" a.b.c"].concat();
    assert_eq!(parse(&respelled), Some(bound), "only the token counts");
}

fn naive_token(header: &str) -> Option<&str> {
    let (scheme, rest) = header.trim().split_once(' ')?;
    let token = rest.split_once(' ').map_or(rest, |(token, _)| token);
    (scheme.to_lowercase() == "bearer" && !token.is_empty()).then_some(token)
}
