//! The properties of a header filter: it removes hop-by-hop and front proxy headers, keeps all others
//! unchanged, and is idempotent.

use http::{HeaderMap, HeaderName, HeaderValue, header};

/// Checks a filter on HTTP/1.1 header lines. Invalid lines are skipped.
pub(crate) fn check_lines(input: &[u8], filter: impl Fn(&mut HeaderMap)) {
    let mut headers = HeaderMap::new();
    for line in input.split(|byte| *byte == b'\n') {
        let colon = line.iter().position(|byte| *byte == b':').unwrap_or(line.len());
        let name = &line[..colon];
        let value = line[colon..].strip_prefix(b":").unwrap_or_default();
        let parsed = (HeaderName::from_bytes(name), HeaderValue::from_bytes(value.trim_ascii()));
        if let (Ok(name), Ok(value)) = parsed {
            headers.append(name, value);
        }
    }
    check(&headers, filter);
}

/// Checks a filter on the headers in `original`.
pub(crate) fn check(original: &HeaderMap, filter: impl Fn(&mut HeaderMap)) {
    let mut passed = original.clone();
    filter(&mut passed);
    for name in passed.keys() {
        assert!(original.contains_key(name), "{name} was added");
        assert!(!is_hop_by_hop(name.as_str()) && !claims_identity(name.as_str()), "{name} was not removed");
    }
    assert!(passed.get_all(header::TE).iter().all(|value| value == "trailers"));
    let named = named(original);
    for name in original.keys().filter(|name| *name != header::TE) {
        let text = name.as_str();
        let is_removed = is_hop_by_hop(text) || claims_identity(text);
        if !is_removed && (is_identity_header(text) || !named.iter().any(|named| named == text)) {
            let values = |headers: &HeaderMap| headers.get_all(name).iter().cloned().collect::<Vec<_>>();
            assert_eq!(values(&passed), values(original), "{text}");
        }
    }
    let mut again = passed.clone();
    filter(&mut again);
    assert_eq!(again, passed);
}

/// The names in `Connection`, parsed naively.
fn named(headers: &HeaderMap) -> Vec<String> {
    let values = headers.get_all(header::CONNECTION).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(|name| name.trim().to_ascii_lowercase()).collect()
}

fn is_hop_by_hop(name: &str) -> bool {
    ["connection", "keep-alive", "transfer-encoding", "upgrade"].contains(&name) || name.starts_with("proxy-")
}

fn claims_identity(name: &str) -> bool {
    name.replace(['_', '.'], "-").starts_with("x-remote-")
}

fn is_identity_header(name: &str) -> bool {
    name == "authorization" || name.starts_with("impersonate-")
}
