//! Tests the admin server over real sockets, and its connection limits over in-memory pipes with paused time.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    time::{Instant, timeout},
};

use super::{Admin, AdminPort, AdminRoute, AdminState, metrics::Metrics, serve};
use crate::{Lifecycle, Readiness, StopCause};

/// A generous timeout for operations that should complete immediately.
const TIMEOUT: Duration = Duration::from_secs(20);

const LOCAL_PEER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 40_000);

struct Running {
    admin: Admin,
    readiness: Readiness,
    lifecycle: Lifecycle,
}

fn start() -> Running {
    let lifecycle = Lifecycle::new();
    let readiness = Readiness::new();
    let port = AdminPort::bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    let metrics = Metrics::new("test", &lifecycle);
    let admin = Admin::start(port, readiness.clone(), metrics, Vec::new(), &lifecycle);
    Running { admin, readiness, lifecycle }
}

fn state() -> AdminState {
    let routes = [
        AdminRoute::new("/public", "text/html", || "for all".to_owned()),
        AdminRoute::new("/users", "application/json", || "alice".to_owned()).loopback_only(),
        AdminRoute::new("/nodes", "application/json", || "node-1".to_owned())
            .loopback_and_siblings_only(|peer| peer == IpAddr::from([192, 0, 2, 1]) || peer.is_loopback()),
    ];
    let metrics = Metrics::new("test", &Lifecycle::new());
    AdminState::new(Readiness::new(), metrics, routes.into())
}

/// Sends a request without a body and returns the raw response.
async fn send(address: SocketAddr, request: &str) -> String {
    let exchange = async {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(format!("{request} HTTP/1.1\r\nhost: test\r\n\r\n").as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response
    };
    timeout(TIMEOUT, exchange).await.expect("the server responds and closes the connection")
}

/// Sends a GET and returns the status code and body.
async fn get(address: SocketAddr, path: &str) -> (u16, String) {
    let response = send(address, &format!("GET {path}")).await;
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
}

#[tokio::test]
async fn binds_beyond_loopback() {
    let everywhere = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
    assert_ne!(AdminPort::bind(everywhere).unwrap().local_address().port(), 0);
}

#[tokio::test]
async fn starting_process_is_live_but_not_ready() {
    let Running { admin, readiness, lifecycle: _lifecycle } = start();
    let address = admin.local_address();
    let pods = readiness.condition("mirror pods");
    let nodes = readiness.condition("mirror nodes");
    nodes.set(true);
    assert_eq!(get(address, "/livez").await, (200, "ok".into()));
    assert_eq!(get(address, "/readyz").await, (503, "started\nmirror pods\n".into()));
    let verbose = "[-]started failed\n[-]mirror pods failed\n[+]mirror nodes ok\nreadyz check failed\n";
    assert_eq!(get(address, "/readyz?verbose").await, (503, verbose.into()));
    readiness.started();
    pods.set(true);
    assert_eq!(get(address, "/readyz").await, (200, "ok".into()));
    assert_eq!(get(address, "/readyz?verboser=1").await, (200, "ok".into()));
    let verbose = "[+]started ok\n[+]mirror pods ok\n[+]mirror nodes ok\nreadyz check passed\n";
    assert_eq!(get(address, "/readyz?a=b&verbose=true").await, (200, verbose.into()));
}

#[tokio::test]
async fn metrics_use_the_negotiated_format() {
    for (accept, content_type, has_eof) in [
        ("*/*", "text/plain; version=0.0.4", false),
        ("application/openmetrics-text", "application/openmetrics-text; version=1.0.0", true),
    ] {
        let (response, _) =
            send_raw(format!("GET /metrics HTTP/1.1\r\naccept: {accept}\r\n\r\n").as_bytes()).await;
        let (head, page) = response.split_once("\r\n\r\n").unwrap();
        assert!(head.starts_with("HTTP/1.1 200 "), "{head}");
        assert!(head.contains(&format!("content-type: {content_type}; charset=utf-8")), "{head}");
        assert!(page.contains("weir_tasks 0\n"), "{page}");
        assert_eq!(page.ends_with("# EOF\n"), has_eof, "{page}");
    }
}

#[tokio::test]
async fn rejects_unknown_paths_and_methods() {
    let Running { admin, readiness: _readiness, lifecycle: _lifecycle } = start();
    let address = admin.local_address();
    for path in ["/", "/livez/", "/LIVEZ", "/readyz/mirror", "/healthz"] {
        assert_eq!(get(address, path).await, (404, "not found\n".into()), "{path}");
    }
    let rejection = send(address, "POST /livez").await;
    assert!(
        rejection.starts_with("HTTP/1.1 405 ") && rejection.contains("allow: GET, HEAD\r\n"),
        "{rejection}"
    );
    let head = send(address, "HEAD /livez").await;
    assert!(head.starts_with("HTTP/1.1 200 ") && head.contains("content-length: 2\r\n"), "{head}");
    assert!(head.ends_with("\r\n\r\n"), "{head}");
}

#[tokio::test]
async fn serves_during_drain_and_stops_last() {
    let Running { admin, readiness, lifecycle } = start();
    let address = admin.local_address();
    readiness.started();
    let (finish, finished) = tokio::sync::oneshot::channel::<()>();
    lifecycle.spawn("drain", async { finished.await.unwrap() });
    lifecycle.stop(StopCause::Requested);
    let draining = async {
        while readiness.is_ready() {
            tokio::task::yield_now().await;
        }
    };
    timeout(TIMEOUT, draining).await.unwrap();
    assert_eq!(get(address, "/readyz").await, (503, "not draining\n".into()));
    assert_eq!(get(address, "/livez").await, (200, "ok".into()));
    finish.send(()).unwrap();
    let stopped = lifecycle.stopped(TIMEOUT).await;
    assert!(stopped.left.is_empty() && stopped.cause == StopCause::Requested, "{stopped:?}");
    assert_eq!(get(address, "/livez").await, (200, "ok".into()), "live after all other tasks exit");
    admin.shutdown().await;
    assert!(TcpStream::connect(address).await.is_err(), "the listener is closed");
}

#[tokio::test]
async fn admin_panic_stops_the_process() {
    let Running { admin, readiness: _readiness, lifecycle } = start();
    admin.tasks.spawn("admin connection", async { panic!("on purpose") });
    let stopped = lifecycle.stopped(TIMEOUT).await;
    assert_eq!(stopped.cause, StopCause::Ended { task: "admin".into() });
}

#[tokio::test]
async fn a_probe_evicts_the_oldest_idle_connection_and_no_other() {
    let Running { admin, readiness: _readiness, lifecycle: _lifecycle } = start();
    let address = admin.local_address();
    crate::limits::raise_open_files().unwrap();
    let mut silent = Vec::new();
    for _ in 0..serve::MAX_CONNECTIONS {
        silent.push(TcpStream::connect(address).await.unwrap());
    }
    assert_eq!(get(address, "/livez").await, (200, "ok".into()));
    for (stream, is_open) in silent.iter_mut().zip([false, true]) {
        let _ = stream.write_all(b"GET /livez HTTP/1.1\r\n\r\n").await;
        let mut response = String::new();
        let _ = stream.read_to_string(&mut response).await;
        assert_eq!(response.ends_with("ok"), is_open, "{response}");
    }
}

#[tokio::test]
async fn an_unread_page_holds_a_permit_and_a_probe_needs_none() {
    let state = state();
    let (mut peer, io) = tokio::io::duplex(64);
    let unread = async {
        never_reads(&mut peer).await;
        peer.read_u8().await.unwrap();
        assert_eq!(state.pages.available_permits(), super::MAX_PAGES - 1);
    };
    tokio::select! {
        biased;
        () = unread => {}
        () = serve::connection(io, LOCAL_PEER, state.clone()) => panic!("the page fits into the pipe"),
    }
    let _all = state.pages.try_acquire_many(super::MAX_PAGES.try_into().unwrap()).unwrap();
    let (mut peer, io) = tokio::io::duplex(1024);
    peer.write_all(b"GET /livez HTTP/1.1\r\n\r\n").await.unwrap();
    serve::connection(io, LOCAL_PEER, state.clone()).await;
    let mut response = String::new();
    peer.read_to_string(&mut response).await.unwrap();
    assert!(response.ends_with("ok"), "{response}");
}

/// Writes `bytes` to a connection. Returns the response and the time until the connection closed.
async fn send_raw(bytes: &[u8]) -> (String, Duration) {
    send_raw_from(LOCAL_PEER, bytes).await
}

/// Like `send_raw`, on an in-memory connection that the server takes to come from `address`.
async fn send_raw_from(address: SocketAddr, bytes: &[u8]) -> (String, Duration) {
    let (mut peer, io) = tokio::io::duplex(64 << 10);
    let start = Instant::now();
    let client = async {
        // The server may close before it has read everything.
        let _ = peer.write_all(bytes).await;
        let mut response = String::new();
        let _ = peer.read_to_string(&mut response).await;
        response
    };
    let ((), response) = tokio::join!(serve::connection(io, address, state()), client);
    (response, start.elapsed())
}

#[tokio::test]
async fn loopback_only_route_needs_a_loopback_peer_and_host() {
    for (peer, headers, is_served) in [
        ("127.0.0.1:1", "host: 127.0.0.1:9090\r\n", true),
        ("127.0.0.1:1", "host: LocalHost\r\n", true),
        ("[::1]:1", "host: [::1]:9090\r\n", true),
        ("[::ffff:127.0.0.1]:1", "host: localhost:9090\r\n", true),
        ("192.0.2.1:1", "host: localhost\r\nx-forwarded-for: 127.0.0.1\r\n", false),
        ("[::ffff:192.0.2.1]:1", "host: 127.0.0.1\r\n", false),
        ("127.0.0.1:1", "host: rebound.test:9090\r\n", false),
        ("127.0.0.1:1", "host: localhost.rebound.test\r\n", false),
        ("127.0.0.1:1", "host: 127.0.0.1.rebound.test\r\n", false),
        ("127.0.0.1:1", "host: 0.0.0.0:9090\r\n", false),
        ("127.0.0.1:1", "host: localhost\r\nhost: rebound.test\r\n", false),
        ("127.0.0.1:1", "", false),
    ] {
        let get = async |path: &str| {
            let request = format!("GET {path} HTTP/1.1\r\n{headers}\r\n");
            send_raw_from(peer.parse().unwrap(), request.as_bytes()).await.0
        };
        let response = get("/users").await;
        let status = if is_served { "HTTP/1.1 200 " } else { "HTTP/1.1 403 " };
        assert!(response.starts_with(status), "{peer} {headers:?}: {response}");
        assert_eq!(response.contains("alice"), is_served, "{peer} {headers:?}: {response}");
        assert!(get("/public").await.ends_with("for all"), "{peer} {headers:?}");
    }
}

#[tokio::test]
async fn a_route_for_siblings_is_refused_to_other_machines_and_to_web_sites() {
    for (peer, host, is_served) in [
        ("127.0.0.1:1", "localhost:9090", true),
        ("127.0.0.1:1", "weir-6d4b-2xq7k", true),
        ("192.0.2.1:1", "weir-6d4b-2xq7k", true),
        ("[::ffff:192.0.2.1]:1", "192.0.2.9:9090", true),
        ("192.0.2.2:1", "weir-6d4b-2xq7k", false),
        ("192.0.2.2:1", "localhost\r\nx-forwarded-for: 192.0.2.1", false),
        ("127.0.0.1:1", "rebound.test", false),
        ("127.0.0.1:1", "rebound:9090", false),
    ] {
        let request = format!("GET /nodes HTTP/1.1\r\nhost: {host}\r\n\r\n");
        let response = send_raw_from(peer.parse().unwrap(), request.as_bytes()).await.0;
        let status = if is_served { "HTTP/1.1 200 " } else { "HTTP/1.1 403 " };
        assert!(response.starts_with(status), "{peer} {host}: {response}");
        assert_eq!(response.contains("node-1"), is_served, "{peer} {host}: {response}");
    }
}

#[tokio::test]
async fn routes_are_read_only_and_have_a_content_security_policy() {
    let (response, _) = send_raw(b"GET /public HTTP/1.1\r\n\r\n").await;
    for header in [
        "content-type: text/html\r\n",
        "content-security-policy: default-src 'none'; script-src 'self';",
        "x-content-type-options: nosniff\r\n",
    ] {
        assert!(response.contains(header), "{response}");
    }
    let (response, _) = send_raw(b"POST /public HTTP/1.1\r\n\r\n").await;
    assert!(response.starts_with("HTTP/1.1 405 "), "{response}");
}

#[tokio::test(start_paused = true)]
async fn incomplete_request_headers_time_out() {
    for head in ["", "GET /livez HTTP/1.1\r\nhost:"] {
        let (response, elapsed) = send_raw(head.as_bytes()).await;
        assert_eq!((response.as_str(), elapsed), ("", serve::CONNECTION_TIMEOUT), "{head:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn oversized_request_headers_get_431() {
    let long = format!("GET /livez HTTP/1.1\r\nlong: {}\r\n\r\n", "x".repeat(serve::MAX_HEADER_BYTES));
    let many = format!("GET /livez HTTP/1.1\r\n{}\r\n", "many: x\r\n".repeat(serve::MAX_HEADERS + 1));
    for head in [long, many] {
        let (response, _) = send_raw(head.as_bytes()).await;
        assert!(response.starts_with("HTTP/1.1 431 "), "{response}");
    }
}

#[tokio::test(start_paused = true)]
async fn client_that_does_not_read_times_out() {
    // The metrics response is larger than the pipe's buffer.
    let (mut peer, io) = tokio::io::duplex(64);
    let start = Instant::now();
    let connection = tokio::join!(serve::connection(io, LOCAL_PEER, state()), never_reads(&mut peer));
    assert_eq!((connection.0, start.elapsed()), ((), serve::CONNECTION_TIMEOUT));
}

async fn never_reads(peer: &mut (impl AsyncWrite + Unpin)) {
    peer.write_all(b"GET /metrics HTTP/1.1\r\n\r\n").await.unwrap();
}
