//! Limits on client connections, and on connections that never send a request.

use std::pin::pin;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::client::{Protocol, TIMEOUT};
use crate::network::{connect, timeout};
use crate::oracle::Selection;
use crate::world::World;

/// Starts a handshake without finishing it, and reconnects whenever it is disconnected.
async fn stall_handshakes(address: std::net::SocketAddr, first_bytes: &[u8]) {
    loop {
        let mut stream = connect(address).await.unwrap();
        // The server may close the connection at any time.
        let _ = stream.write_all(first_bytes).await;
        let _ = stream.read(&mut [0]).await;
    }
}

/// Reads a server metric.
fn metric(world: &World, name: &str) -> u64 {
    world.metric(&format!("weir_{name}")) as u64
}

#[tokio::test(start_paused = true)]
async fn stalled_handshakes_delay_neither_open_streams_nor_new_clients() {
    const HANDSHAKES: usize = 16;
    let world = World::with(181, |settings| {
        settings.connection_limits.handshakes = HANDSHAKES;
        settings.connection_limits.handshake_step_under_load = Duration::from_millis(100);
    })
    .await;
    let maps = world.collection("configmaps");
    let watch = Selection::all(&maps).path(&format!("watch=1&resourceVersion={}", world.head()));
    let mut stream = world.client.watch(&watch).await.assert_mirrored();
    let address = world.client.address();
    // No bytes, the start of a ClientHello, and plain HTTP.
    for first_bytes in [&b""[..], b"\x16\x03\x01\x02\x00\x01\x00", b"GET / HTTP/1.1\r\n"] {
        for _ in 0..2 * HANDSHAKES {
            let stop = world.tasks.token().clone();
            world.tasks.spawn("storm", async move {
                stop.run_until_cancelled(stall_handshakes(address, first_bytes)).await;
            });
        }
    }
    let evicted = r#"client_handshakes_failed_total{reason="hurried"}"#;
    world.until("stalled handshakes are evicted", || metric(&world, evicted) > HANDSHAKES as u64).await;
    for round in 0..3 {
        let written = world.create("team-0", &format!("written-{round}"));
        assert_eq!(stream.change().await.version.rv, written);
        let list = world
            .client
            .with_new_connection()
            .get(&Selection::all(&maps).path("resourceVersion=0"))
            .await
            .assert_mirrored();
        assert!(maps.items(&list).0.at() >= written);
    }
    let timed_out = r#"client_handshakes_failed_total{reason="slow"}"#;
    assert_eq!(metric(&world, timed_out), 0, "a stalled handshake kept its place until its timeout");
}

#[tokio::test(start_paused = true)]
async fn a_connection_over_the_limit_waits_until_another_closes() {
    let world = World::with(182, |settings| settings.connection_limits.connections = 3).await;
    let maps = world.collection("configmaps");
    let list = Selection::all(&maps).path("resourceVersion=0");
    let others = [0; 3].map(|_| world.client.with_new_connection());
    for other in &others {
        other.get(&list).await.assert_mirrored();
    }
    let late = world.client.with_new_connection();
    let mut request = pin!(late.get(&list));
    let full = world
        .until("a connection waits for a permit", || metric(&world, "client_connections_full_total") == 1);
    tokio::select! {
        biased;
        _ = request.as_mut() => panic!("served above the connection limit"),
        () = full => {}
    }
    others[0].get(&list).await.assert_mirrored();
    assert_eq!(metric(&world, "client_connections"), 3);
    others[1].disconnect();
    timeout(TIMEOUT, request).await.expect("a permit is released").assert_mirrored();
}

// Only Linux has a second loopback address by default.
#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_over_the_per_address_limit_are_closed() {
    let world = World::with(184, |settings| settings.connection_limits.per_address = Some(2)).await;
    let list = Selection::all(&world.collection("configmaps")).path("resourceVersion=0");
    let others = [0; 2].map(|_| world.client.with_new_connection());
    for other in &others {
        other.get(&list).await.assert_mirrored();
    }
    let address = world.client.address();
    for refused in 1..=3 {
        let mut stream = connect(address).await.unwrap();
        let ended = timeout(TIMEOUT, stream.read(&mut [0])).await.expect("the connection is closed");
        assert!(!ended.is_ok_and(|read| read > 0));
        assert_eq!(metric(&world, "client_connections_refused_total"), refused);
    }
    // Connect from another loopback address.
    let elsewhere = tokio::net::TcpSocket::new_v4().unwrap();
    elsewhere.bind("127.0.0.2:0".parse().unwrap()).unwrap();
    let _elsewhere = elsewhere.connect(address).await.unwrap();
    world.until("the connection is accepted", || metric(&world, "client_connections") == 4).await;
    for other in &others {
        other.get(&list).await.assert_mirrored();
    }
    others[1].disconnect();
    world.until("the connection is closed", || metric(&world, "client_connections") == 3).await;
    world.client.with_new_connection().get(&list).await.assert_mirrored();
}

#[tokio::test(start_paused = true)]
async fn the_header_timeout_closes_silent_connections_but_not_idle_watches() {
    let world = World::with(183, |settings| settings.header_timeout = Duration::from_millis(300)).await;
    let maps = world.collection("configmaps");
    let watch = Selection::all(&maps).path(&format!("watch=1&resourceVersion={}", world.head()));
    let mut streams = Vec::new();
    for protocol in [Protocol::Http1, Protocol::Http2] {
        streams.push(world.client.with_protocol(protocol).watch(&watch).await.assert_mirrored());
    }
    for (protocol, first_bytes) in [
        (Protocol::Http1, &b""[..]),
        (Protocol::Http1, b"GET /api HTTP/1.1\r\nHost: weir\r\n"),
        (Protocol::Http2, b""),
        (Protocol::Http2, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"),
    ] {
        let mut stream = world.client.connect(protocol).await;
        stream.write_all(first_bytes).await.unwrap();
        let ended = async { while stream.read(&mut [0; 1024]).await.is_ok_and(|read| read > 0) {} };
        timeout(TIMEOUT, ended).await.unwrap_or_else(|_| panic!("{protocol:?} {first_bytes:?}"));
    }
    // A live client that responds to pings but sends no request.
    let io = TokioIo::new(world.client.connect(Protocol::Http2).await);
    let executor = weir_daemon::TaskExecutor::new(world.tasks.clone(), "silent client");
    let (_sender, connection) =
        hyper::client::conn::http2::handshake::<_, _, http_body_util::Empty<bytes::Bytes>>(executor, io)
            .await
            .unwrap();
    let _ = timeout(TIMEOUT, connection).await.expect("the idle connection is closed");
    let written = world.create("team-0", "written");
    for stream in &mut streams {
        assert_eq!(stream.change().await.version.rv, written);
    }
}
