//! Header handling for passthrough: hop-by-hop headers, upgrades, `Via` and `X-Forwarded-For`. `TE: trailers`
//! is kept, because upstream sends trailers only to clients that accept them.

use std::net::IpAddr;

use http::{HeaderMap, HeaderName, HeaderValue, Version, header, request::Parts};

/// Hop-by-hop headers. Those listed in `Connection` and all `Proxy-*` headers are removed too.
const HOP_BY_HOP: [HeaderName; 4] =
    [header::CONNECTION, HeaderName::from_static("keep-alive"), header::TRANSFER_ENCODING, header::UPGRADE];

/// The protocols that kube-apiserver upgrades to. Any other, such as h2c, could tunnel requests past weir's
/// checks.
const UPGRADES: [&str; 2] = ["websocket", "SPDY/3.1"];

pub(super) const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

const TRAILERS: HeaderValue = HeaderValue::from_static("trailers");

/// This process's `Via` token, for loop detection.
#[derive(Debug)]
pub(super) struct Via {
    name: String,
    http1: HeaderValue,
    http2: HeaderValue,
}

impl Via {
    pub(super) fn random() -> Self {
        let name = format!("weir-{:016x}", rand::random::<u64>());
        let value = |version: &str| {
            HeaderValue::try_from(format!("{version} {name}")).expect("hexadecimal digits are a header value")
        };
        Self { http1: value("1.1"), http2: value("2.0"), name }
    }

    /// Whether this process has already forwarded the request. Other proxies in the chain are not a loop.
    pub(super) fn is_loop(&self, headers: &HeaderMap) -> bool {
        let values = headers.get_all(header::VIA).iter().filter_map(|value| value.to_str().ok());
        values.flat_map(|value| value.split([',', ' '])).any(|word| word == self.name)
    }

    pub(super) fn mark(&self, version: Version, headers: &mut HeaderMap) {
        let mark = if version == Version::HTTP_2 { &self.http2 } else { &self.http1 };
        headers.append(header::VIA, mark.clone());
    }
}

/// Removes hop-by-hop headers, including those listed in `Connection`. Values of one name keep their order;
/// the order of names may change.
pub(super) fn remove_hop_by_hop(headers: &mut HeaderMap) {
    let accepts_trailers = tokens(headers, &header::TE).any(|token| token.eq_ignore_ascii_case("trailers"));
    let named = tokens(headers, &header::CONNECTION).filter_map(|token| token.parse().ok());
    let named: Vec<HeaderName> = named.filter(|name| !is_identity_header(name)).collect();
    let proxies: Vec<HeaderName> =
        headers.keys().filter(|name| name.as_str().starts_with("proxy-")).cloned().collect();
    for name in HOP_BY_HOP.iter().chain(&named).chain(&proxies).chain([&header::TE]) {
        headers.remove(name);
    }
    if accepts_trailers {
        headers.insert(header::TE, TRAILERS);
    }
}

/// Appends the client's address to `X-Forwarded-For`, for the `sourceIPs` of upstream's audit log. The result
/// is one line, because kube-apiserver reads only the first.
pub(super) fn append_forwarded_for(headers: &mut HeaderMap, client: IpAddr) {
    let client = client.to_canonical().to_string();
    let mut hops: Vec<_> = headers.get_all(FORWARDED_FOR).iter().map(HeaderValue::as_bytes).collect();
    hops.push(client.as_bytes());
    // Header values joined by commas are always a header value.
    if let Ok(line) = HeaderValue::from_bytes(&hops.join(&b", "[..])) {
        headers.insert(FORWARDED_FOR, line);
    }
}

/// Whether a header identifies the caller. `Connection` cannot remove such a header: that would change the
/// request's user, and kube-apiserver honours it regardless.
fn is_identity_header(name: &HeaderName) -> bool {
    [header::AUTHORIZATION, header::SEC_WEBSOCKET_PROTOCOL].contains(name)
        || name.as_str().starts_with("impersonate-")
}

/// Whether the request is an HTTP/1.1 upgrade to a protocol that upstream supports. A server may ignore other
/// upgrade requests.
pub(crate) fn asks_for_upgrade(parts: &Parts) -> bool {
    let mut protocols = parts.headers.get_all(header::UPGRADE).iter();
    let protocol = protocols.next();
    let more = protocols.next();
    parts.version == Version::HTTP_11
        && more.is_none()
        && protocol.is_some_and(|protocol| UPGRADES.iter().any(|known| is_protocol(protocol, known)))
        && tokens(&parts.headers, &header::CONNECTION).any(|token| token.eq_ignore_ascii_case("upgrade"))
}

/// Whether two headers name the same protocol.
pub(super) fn is_same_protocol(requested: Option<&HeaderValue>, accepted: Option<&HeaderValue>) -> bool {
    let (Some(requested), Some(accepted)) = (requested, accepted) else { return false };
    accepted.to_str().is_ok_and(|accepted| is_protocol(requested, accepted))
}

fn is_protocol(value: &HeaderValue, name: &str) -> bool {
    value.to_str().is_ok_and(|value| value.trim().eq_ignore_ascii_case(name.trim()))
}

/// Restores the `Upgrade` and `Connection` headers of an upgrade.
pub(super) fn set_upgrade(headers: &mut HeaderMap, protocol: Option<HeaderValue>) {
    if let Some(protocol) = protocol {
        headers.insert(header::UPGRADE, protocol);
        headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    }
}

fn tokens<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl Iterator<Item = &'a str> {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim).filter(|token| !token.is_empty())
}

#[cfg(test)]
mod tests {
    use weir_upstream::RequestHeaders;

    use super::*;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(*name, HeaderValue::from_static(value));
        }
        headers
    }

    /// The headers as lines, sorted by name. Values of one name keep their order.
    fn lines(headers: &HeaderMap) -> Vec<String> {
        let mut names: Vec<_> = headers.keys().map(HeaderName::as_str).collect();
        names.sort_unstable();
        let values = |name| headers.get_all(name).iter().map(move |value| (name, value.to_str().unwrap()));
        names.into_iter().flat_map(values).map(|(name, value)| format!("{name}: {value}")).collect()
    }

    #[test]
    fn hop_by_hop_headers_are_removed_and_repeated_values_kept() {
        let mut map = headers(&[
            ("accept", "a"),
            ("connection", "close, X-Hop"),
            ("connection", "x-other , Upgrade"),
            ("x-hop", "1"),
            ("x-other", "2"),
            ("keep-alive", "timeout=5"),
            ("transfer-encoding", "chunked"),
            ("upgrade", "websocket"),
            ("proxy-connection", "close"),
            ("proxy-authorization", "x"),
            ("te", "gzip"),
            ("trailer", "x-sum"),
            ("warning", "one"),
            ("accept", "b"),
            ("warning", "two"),
        ]);
        remove_hop_by_hop(&mut map);
        assert_eq!(lines(&map), ["accept: a", "accept: b", "trailer: x-sum", "warning: one", "warning: two"]);
    }

    #[test]
    fn au_02_connection_cannot_remove_identity_headers() {
        let mut map = headers(&[
            ("connection", "close, Authorization, impersonate-user, Impersonate-Extra-scopes, x-hop"),
            ("connection", "Sec-WebSocket-Protocol"),
            ("sec-websocket-protocol", "a token"),
            ("authorization", "Bearer x"),
            ("impersonate-user", "jane"),
            ("impersonate-extra-scopes", "a"),
            ("x-hop", "1"),
        ]);
        remove_hop_by_hop(&mut map);
        assert_eq!(
            lines(&map),
            [
                "authorization: Bearer x",
                "impersonate-extra-scopes: a",
                "impersonate-user: jane",
                "sec-websocket-protocol: a token"
            ]
        );
    }

    #[test]
    fn the_client_is_the_last_hop_of_one_forwarded_for_line() {
        let mut map = headers(&[("x-forwarded-for", "192.0.2.1, unknown"), ("x-forwarded-for", "192.0.2.2")]);
        append_forwarded_for(&mut map, "::ffff:192.0.2.3".parse().unwrap());
        append_forwarded_for(&mut map, "2001:db8::1".parse().unwrap());
        assert_eq!(lines(&map), ["x-forwarded-for: 192.0.2.1, unknown, 192.0.2.2, 192.0.2.3, 2001:db8::1"]);
    }

    #[test]
    fn te_trailers_is_kept() {
        let mut map = headers(&[("te", "gzip, Trailers"), ("connection", "te")]);
        remove_hop_by_hop(&mut map);
        assert_eq!(lines(&map), ["te: trailers"]);
    }

    #[test]
    fn front_proxy_headers_are_removed_in_any_spelling_and_impersonation_is_kept() {
        let mut map = headers(&[
            ("x-remote-user", "admin"),
            ("X_Remote_Group", "system:masters"),
            ("x-remote_extra-scopes", "x"),
            ("x.remote.uid", "1"),
            ("x-remote", "kept"),
            ("impersonate-user", "jane"),
            ("authorization", "Bearer x"),
        ]);
        RequestHeaders::default().remove_claims(&mut map);
        assert_eq!(lines(&map), ["authorization: Bearer x", "impersonate-user: jane", "x-remote: kept"]);
    }

    #[test]
    fn only_our_own_via_token_is_a_loop() {
        let own = Via::random();
        let other = Via::random();
        let mut map = headers(&[("via", "1.0 fred, 1.1 p.example.net (x)")]);
        other.mark(Version::HTTP_2, &mut map);
        assert!(!own.is_loop(&map));
        own.mark(Version::HTTP_11, &mut map);
        assert!(own.is_loop(&map) && other.is_loop(&map));
        assert_eq!(map.get_all(header::VIA).iter().count(), 3);
    }

    #[test]
    fn only_http1_with_both_headers_asks_for_an_upgrade() {
        let is_upgrade = |version, pairs: &[(&'static str, &'static str)]| {
            let mut parts = http::Request::new(()).into_parts().0;
            parts.version = version;
            parts.headers = headers(pairs);
            asks_for_upgrade(&parts)
        };
        let both = [("connection", "keep-alive, Upgrade"), ("upgrade", "SPDY/3.1")];
        assert!(is_upgrade(Version::HTTP_11, &both));
        assert!(is_upgrade(Version::HTTP_11, &[("connection", "upgrade"), ("upgrade", "WebSocket")]));
        assert!(!is_upgrade(Version::HTTP_2, &both));
        assert!(!is_upgrade(Version::HTTP_11, &both[..1]));
        assert!(!is_upgrade(Version::HTTP_11, &both[1..]));
        for other in ["h2c", "h2c, websocket", "websocket, h2c", "TLS/1.0", "SPDY/3.10", ""] {
            assert!(
                !is_upgrade(Version::HTTP_11, &[("connection", "Upgrade"), ("upgrade", other)]),
                "{other}"
            );
        }
        let twice = [("connection", "Upgrade"), ("upgrade", "websocket"), ("upgrade", "h2c")];
        assert!(!is_upgrade(Version::HTTP_11, &twice));
    }
}
