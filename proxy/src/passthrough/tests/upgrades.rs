//! Tests of how upgrade requests are forwarded, and of rejected or mismatched upgrades.

use weir_daemon::Lifecycle;

use super::scripted::{RawClient, ScriptedUpstream, start_proxy, within};

const UPGRADED: &str = concat!(
    "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: SPDY/3.1\r\n",
    "X-Stream-Protocol-Version: v4.channel.k8s.io\r\n\r\n",
);

const OPENED: &str = concat!(
    "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n",
    "Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\nSec-WebSocket-Protocol: v4.channel.k8s.io\r\n\r\n",
);

/// An exec request with these header lines.
fn exec(lines: &str) -> String {
    format!("GET /api/v1/namespaces/a/pods/b/exec?command=sh HTTP/1.1\r\nHost: weir\r\n{lines}\r\n")
}

/// Sends an exec request with these header lines. Returns the headers that upstream and the client receive.
async fn sent(lines: &str, response: &'static str) -> (String, String) {
    let lifecycle = Lifecycle::new();
    let (upstream, mut heads) = ScriptedUpstream::raw(&lifecycle, response).await;
    let address = start_proxy(&lifecycle, vec![upstream.url.clone()]).await;
    let mut client = RawClient::connect(address).await;
    client.write(&exec(lines)).await;
    let response = client.head().await;
    (within(heads.recv()).await.unwrap(), response)
}

/// The values of a header in their order.
fn values<'a>(head: &'a str, name: &str) -> Vec<&'a str> {
    let lines = head.lines().filter_map(|line| line.split_once(": "));
    lines.filter(|(found, _)| found.eq_ignore_ascii_case(name)).map(|(_, value)| value).collect()
}

#[tokio::test]
async fn ug02_repeated_protocol_headers_reach_upstream_line_by_line() {
    let versions = ["v5.channel.k8s.io", "v4.channel.k8s.io", "v3.channel.k8s.io", "channel.k8s.io"];
    let lines: String =
        versions.iter().map(|version| format!("X-Stream-Protocol-Version: {version}\r\n")).collect();
    let (seen, response) =
        sent(&format!("Connection: Upgrade\r\nUpgrade: SPDY/3.1\r\n{lines}"), UPGRADED).await;
    assert_eq!(values(&seen, "x-stream-protocol-version"), versions, "{seen}");
    assert_eq!(values(&response, "x-stream-protocol-version"), ["v4.channel.k8s.io"], "{response}");

    let list = "v5.channel.k8s.io,v4.channel.k8s.io ,  v3.channel.k8s.io";
    let lines = format!(
        "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
         Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Protocol: {list}\r\n\
         Sec-WebSocket-Protocol: channel.k8s.io\r\nSec-WebSocket-Extensions: permessage-deflate; x=\"a,b\"\r\n"
    );
    let (seen, response) = sent(&lines, OPENED).await;
    assert_eq!(values(&seen, "sec-websocket-protocol"), [list, "channel.k8s.io"], "{seen}");
    assert_eq!(values(&seen, "sec-websocket-extensions"), [r#"permessage-deflate; x="a,b""#]);
    assert_eq!(values(&response, "sec-websocket-accept"), ["s3pPLMBiTxaQ9kYGzzhZRbK+xOo="]);
}

#[tokio::test]
async fn ug03_upgrade_headers_are_regenerated_and_other_hop_by_hop_headers_removed() {
    for lines in [
        "connection: keep-alive, Upgrade\r\nupgrade: SPDY/3.1\r\n",
        "CONNECTION: upgrade\r\nUPGRADE: spdy/3.1\r\n",
        "Connection: X-Hop\r\nConnection: UPGRADE\r\nUpgrade: SPDY/3.1\r\nX-Hop: 1\r\n",
    ] {
        let lines = format!("{lines}Keep-Alive: 5\r\nProxy-Connection: keep-alive\r\nTE: gzip\r\n");
        let (seen, response) = sent(&lines, UPGRADED).await;
        assert!(response.starts_with("HTTP/1.1 101 "), "{response}");
        assert_eq!(values(&seen, "connection"), ["Upgrade"], "{seen}");
        assert!(values(&seen, "upgrade")[0].eq_ignore_ascii_case("SPDY/3.1"), "{seen}");
        for name in ["keep-alive", "proxy-connection", "te", "x-hop"] {
            assert_eq!(values(&seen, name), [""; 0], "{seen}");
        }
        assert_eq!(values(&response, "upgrade"), ["SPDY/3.1"]);
    }
}

#[tokio::test]
async fn au03_a_refused_upgrades_connection_forwards_no_further_bytes() {
    let refused = "HTTP/1.1 403 Forbidden\r\nContent-Length: 2\r\n\r\nno";
    let lifecycle = Lifecycle::new();
    let (upstream, mut seen) = ScriptedUpstream::recording(&lifecycle, refused).await;
    let address = start_proxy(&lifecycle, vec![upstream.url.clone()]).await;
    let mut client = RawClient::connect(address).await;
    let request = exec("Connection: Upgrade\r\nUpgrade: SPDY/3.1\r\nAuthorization: Bearer one\r\n");
    let next = "GET /api/v1/secrets HTTP/1.1\r\nHost: weir\r\nX-Remote-User: admin\r\nAuthorization: Bearer two\r\n\r\n";
    // Pipeline the next request, as if the tunnel were open.
    client.write(&format!("{request}{next}")).await;
    assert!(client.head().await.starts_with("HTTP/1.1 403 Forbidden\r\n"));
    assert_eq!(client.until("no").await, "no");
    let (head, rest) = within(seen.recv()).await.unwrap();
    assert!(head.contains("/exec?") && head.contains("authorization: Bearer one"), "{head}");
    assert_eq!(rest, "", "the connection ends with the refusal");

    assert!(client.head().await.starts_with("HTTP/1.1 403 Forbidden\r\n"), "it was a request like any other");
    assert_eq!(upstream.requests(), 2, "on a connection of its own");
}

#[tokio::test]
async fn au03_only_supported_and_requested_protocols_are_upgraded() {
    let plain = "HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n";
    for other in ["h2c", "TLS/1.0", "websocket, h2c", "tcp"] {
        let (seen, response) = sent(&format!("Connection: Upgrade\r\nUpgrade: {other}\r\n"), plain).await;
        assert_eq!((values(&seen, "upgrade"), values(&seen, "connection")), (vec![], vec![]), "{seen}");
        assert!(response.starts_with("HTTP/1.1 400 "), "{response}");
    }
    let (_, response) = sent("Connection: Upgrade\r\nUpgrade: websocket\r\n", UPGRADED).await;
    assert!(response.starts_with("HTTP/1.1 502 "), "{response}");
}

/// weir passes every upgrade through, so upstream authenticates the token and removes it from the
/// subprotocols.
#[tokio::test]
async fn au15_a_token_among_the_protocols_of_a_websocket_goes_to_upstream_as_it_is() {
    let token = "base64url.bearer.authorization.k8s.io.b2YtY2xpZW50";
    for protocols in [
        format!("Sec-WebSocket-Protocol: {token}, v4.channel.k8s.io\r\n"),
        format!("Sec-WebSocket-Protocol: v4.channel.k8s.io\r\nSec-WebSocket-Protocol: {token}\r\n"),
        format!("Sec-WebSocket-Protocol: {token},{token}\r\n"),
        "Sec-WebSocket-Protocol: base64url.bearer.authorization.k8s.io.*\r\n".to_owned(),
    ] {
        let lines = format!("Connection: Upgrade\r\nUpgrade: websocket\r\n{protocols}");
        let (seen, response) = sent(&lines, OPENED).await;
        let original: Vec<_> = protocols.lines().filter_map(|line| Some(line.split_once(": ")?.1)).collect();
        assert_eq!(values(&seen, "sec-websocket-protocol"), original, "{seen}");
        assert_eq!(values(&seen, "authorization"), [""; 0], "weir makes no credential of it");
        assert_eq!(values(&response, "sec-websocket-protocol"), ["v4.channel.k8s.io"], "{response}");
        assert!(!response.contains(token));
    }
}

#[tokio::test]
async fn an_upgrade_carries_the_address_of_its_client_whatever_the_client_claims() {
    for (connection, expected) in
        [("Upgrade", "192.0.2.1, 127.0.0.1"), ("Upgrade, X-Forwarded-For", "127.0.0.1")]
    {
        let lines =
            format!("Connection: {connection}\r\nUpgrade: SPDY/3.1\r\nX-Forwarded-For: 192.0.2.1\r\n");
        let (seen, _) = sent(&lines, UPGRADED).await;
        assert_eq!(values(&seen, "x-forwarded-for"), [expected], "{seen}");
    }
}
