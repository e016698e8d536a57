//! Property test of the request header filter: hop-by-hop and front proxy headers are removed, and all others
//! are unchanged.

mod check;

use http::{HeaderMap, HeaderName, HeaderValue};
use proptest::prelude::*;
use proptest::sample::select;
use weir_upstream::RequestHeaders;

use super::super::headers::remove_hop_by_hop;

/// Header names that the filter removes, near misses, and names that it must keep.
const NAMES: [&str; 26] = [
    "authorization",
    "impersonate-user",
    "connection",
    "keep-alive",
    "transfer-encoding",
    "upgrade",
    "te",
    "proxy-authorization",
    "proxy-connection",
    "x-remote-user",
    "x_remote_group",
    "x.remote-extra-scopes",
    "x-remote_uid",
    "x-remote",
    "x-remotely",
    "ax-remote-user",
    "accept",
    "cookie",
    "via",
    "warning",
    "trailer",
    "user-agent",
    "content-type",
    "keep-alive-not",
    "proxying",
    "te-x",
];

/// Valid and invalid values for `Connection`.
const VALUES: [&str; 11] = [
    "close, Authorization, impersonate-user",
    "close",
    "keep-alive, X-Hop , cookie",
    "upgrade,,te, x-remote-user",
    "trailers",
    "gzip, Trailers",
    "websocket",
    "no/name, ( ), user-agent",
    "",
    ",",
    "\u{e9}",
];

fn header_maps() -> impl Strategy<Value = HeaderMap> {
    let name = prop_oneof![4 => select(&NAMES[..]).prop_map(str::to_owned), 1 => "[a-z][a-z0-9_.-]{0,12}"];
    let pair = (name, select(&VALUES[..]));
    proptest::collection::vec(pair, 0..16).prop_map(|pairs| {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            let name: HeaderName = name.parse().unwrap();
            headers.append(name, HeaderValue::from_bytes(value.as_bytes()).unwrap());
        }
        headers
    })
}

fn filter(headers: &mut HeaderMap) {
    remove_hop_by_hop(headers);
    RequestHeaders::default().remove_claims(headers);
}

proptest! {
    #[test]
    fn filtered_headers_are_removed_and_the_rest_keep_their_order(headers in header_maps()) {
        check::check(&headers, filter);
    }
}

#[test]
fn seeds_are_filtered() {
    crate::seeds::check("header_filter", |input| check::check_lines(input, filter));
}
