//! Tests of opening, using and closing upgrade tunnels.

use std::{io, sync::Arc, time::Duration};

use futures_util::stream;
use http::{HeaderValue, Response, StatusCode, header};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::mpsc,
};
use tokio_util::io::StreamReader;
use weir_daemon::{Lifecycle, StopCause};

use super::scripted::{
    RawClient, ScriptedUpstream, serve_with_permits, start_proxy, text, within, within_a_second,
};
use crate::drain::Drain;
use crate::passthrough::{Passthrough, tunnel::CLOSE_TIMEOUT, tunnel::relay};

const EXEC_REQUEST: &str = concat!(
    "POST /api/v1/namespaces/a/pods/b/exec?command=sh&command=-c HTTP/1.1\r\nHost: weir\r\n",
    "Connection: Upgrade\r\nUpgrade: SPDY/3.1\r\nX-Stream-Protocol-Version: v5\r\n",
    "X-Stream-Protocol-Version: v4\r\nContent-Length: 0\r\n\r\n",
);

/// An upstream that upgrades and hands its end of the tunnel to the test.
async fn upgrading(lifecycle: &Lifecycle) -> (ScriptedUpstream, mpsc::Receiver<OnUpgrade>) {
    let (tunnels, upgraded) = mpsc::channel(1);
    let upstream = ScriptedUpstream::http1(lifecycle, move |mut request| {
        let tunnels = tunnels.clone();
        async move {
            let is_intact = request.headers()[header::UPGRADE] == "SPDY/3.1"
                && request.headers()[header::CONNECTION] == "Upgrade"
                && request.headers().get_all("x-stream-protocol-version").iter().eq(["v5", "v4"])
                && request.uri().query() == Some("command=sh&command=-c");
            if !is_intact {
                return Err(format!("{:?}", request.headers()).into());
            }
            tunnels.send(hyper::upgrade::on(&mut request)).await?;
            let mut response = Response::new(text(""));
            *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
            let headers = response.headers_mut();
            headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
            headers.insert(header::UPGRADE, HeaderValue::from_static("SPDY/3.1"));
            headers.insert("x-stream-protocol-version", HeaderValue::from_static("v5"));
            Ok(response)
        }
    })
    .await;
    (upstream, upgraded)
}

/// Both ends of an open tunnel.
async fn tunnel(lifecycle: &Lifecycle) -> (RawClient, TokioIo<Upgraded>) {
    let (upstream, mut upgraded) = upgrading(lifecycle).await;
    let address = start_proxy(lifecycle, vec![upstream.url.clone()]).await;
    let mut client = RawClient::connect(address).await;
    client.write(EXEC_REQUEST).await;
    let head = client.head().await;
    assert!(head.starts_with("HTTP/1.1 101 Switching Protocols\r\n"), "{head}");
    for line in ["connection: Upgrade", "upgrade: SPDY/3.1", "x-stream-protocol-version: v5"] {
        assert!(head.contains(&format!("{line}\r\n")), "{head}");
    }
    let server = within(upgraded.recv()).await.unwrap();
    (client, TokioIo::new(within(server).await.unwrap()))
}

async fn read(server: &mut TokioIo<Upgraded>, length: usize) -> String {
    let mut text = vec![0; length];
    within(server.read_exact(&mut text)).await.unwrap();
    String::from_utf8(text).unwrap()
}

#[tokio::test]
async fn a_tunnel_carries_bytes_both_ways_and_half_of_it_may_close() {
    let lifecycle = Lifecycle::new();
    let (mut client, mut server) = tunnel(&lifecycle).await;
    client.write("stdin").await;
    assert_eq!(read(&mut server, 5).await, "stdin");
    server.write_all(b"stdout").await.unwrap();
    assert_eq!(client.until("stdout").await, "stdout");

    client.close_write().await;
    let mut rest = String::new();
    within(server.read_to_string(&mut rest)).await.unwrap();
    assert_eq!(rest, "", "the end of stdin has come through");
    server.write_all(b"still here").await.unwrap();
    assert_eq!(client.until("still here").await, "still here");
    server.shutdown().await.unwrap();
    assert_eq!(client.rest().await, "");
}

#[tokio::test]
async fn the_end_of_either_leg_ends_the_other_within_a_second() {
    let lifecycle = Lifecycle::new();
    let (mut client, server) = tunnel(&lifecycle).await;
    drop(server);
    assert_eq!(within_a_second(client.rest()).await, "");

    let (client, mut server) = tunnel(&lifecycle).await;
    drop(client);
    let mut rest = String::new();
    let _ = within_a_second(server.read_to_string(&mut rest)).await;
    assert_eq!(rest, "");
}

#[tokio::test]
async fn a_slow_client_that_sends_pings_gets_the_output_of_a_closed_upstream() {
    let output = vec![b'x'; 64 << 10];
    let (mut client, client_end) = tokio::io::duplex(4);
    let (mut server, upstream_end) = tokio::io::duplex(output.len());
    server.write_all(&output).await.unwrap();
    drop(server);
    let read_late = async move {
        for _ in 0..3 {
            client.write_all(b"ping").await.unwrap();
        }
        let mut received = Vec::new();
        client.read_to_end(&mut received).await.unwrap();
        received
    };
    let (ended, received) = within(async { tokio::join!(relay(client_end, upstream_end), read_late) }).await;
    ended.unwrap();
    assert!(received == output, "{} bytes", received.len());
}

#[tokio::test]
async fn a_tunnel_ends_when_its_client_is_gone_although_upstream_only_writes() {
    let (client, client_end) = tokio::io::duplex(4);
    drop(client);
    let upstream = tokio::io::join(tokio::io::repeat(b'y'), tokio::io::sink());
    within(relay(client_end, upstream)).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn after_a_reset_by_upstream_a_client_gets_the_output_and_has_a_minute_to_close() {
    let (mut client, client_end) = tokio::io::duplex(4);
    let output = stream::iter([Ok(&b"last words"[..]), Err(io::Error::from(io::ErrorKind::ConnectionReset))]);
    let upstream = tokio::io::join(StreamReader::new(output), tokio::io::sink());
    let (started_at, mut received) = (tokio::time::Instant::now(), String::new());
    let both = async { tokio::join!(relay(client_end, upstream), client.read_to_string(&mut received)) };
    let (ended, _) = tokio::time::timeout(2 * CLOSE_TIMEOUT, both).await.unwrap();
    assert_eq!((ended.unwrap_err().kind(), &*received), (io::ErrorKind::TimedOut, "last words"));
    assert_eq!(started_at.elapsed().as_secs(), 60);
}

#[tokio::test]
async fn stopping_the_process_ends_tunnels() {
    let lifecycle = Lifecycle::new();
    let upstream_lifecycle = Lifecycle::new();
    let (upstream, mut upgraded) = upgrading(&upstream_lifecycle).await;
    let front_lifecycle = Lifecycle::new();
    let (listener, address) = super::scripted::bind().await;
    let to = super::scripted::upstream(&lifecycle, vec![upstream.url.clone()]).await;
    super::scripted::serve(&front_lifecycle, listener, Passthrough::new(to, lifecycle.clone(), Drain::new()));
    let mut client = RawClient::connect(address).await;
    client.write(EXEC_REQUEST).await;
    client.head().await;
    let _far = within(upgraded.recv()).await.unwrap().await.unwrap();
    lifecycle.stop(StopCause::Requested);
    let stopped = lifecycle.stopped(Duration::from_secs(10)).await;
    assert!(stopped.left.is_empty(), "{:?}", stopped.left);
    assert_eq!(client.rest().await, "");
}

#[tokio::test]
async fn a_tunnel_keeps_its_connections_permits_until_it_closes() {
    let lifecycle = Lifecycle::new();
    let (upstream, mut upgraded) = upgrading(&lifecycle).await;
    let (listener, address) = super::scripted::bind().await;
    let to = super::scripted::upstream(&lifecycle, vec![upstream.url.clone()]).await;
    let permits = Arc::new(());
    let permits_in_use = || Arc::strong_count(&permits) - 2;
    serve_with_permits(
        &lifecycle,
        listener,
        permits.clone(),
        Passthrough::new(to, lifecycle.clone(), Drain::new()),
    );
    assert_eq!(permits_in_use(), 0);
    let mut client = RawClient::connect(address).await;
    client.write(EXEC_REQUEST).await;
    client.head().await;
    let mut server = TokioIo::new(within(upgraded.recv()).await.unwrap().await.unwrap());
    client.write("stdin").await;
    assert_eq!(read(&mut server, 5).await, "stdin");
    // Let the server finish with the connection.
    for _ in 0..1_000 {
        tokio::task::yield_now().await;
    }
    assert_eq!(permits_in_use(), 1);
    drop((client, server));
    within(async {
        while permits_in_use() > 0 {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_response_other_than_101_is_relayed_normally() {
    let lifecycle = Lifecycle::new();
    let refusing = ScriptedUpstream::http1(&lifecycle, |_| async {
        let mut response = Response::new(text("no such pod"));
        *response.status_mut() = StatusCode::NOT_FOUND;
        Ok(response)
    })
    .await;
    let address = start_proxy(&lifecycle, vec![refusing.url.clone()]).await;
    let mut client = RawClient::connect(address).await;
    for _ in 0..2 {
        client.write(EXEC_REQUEST).await;
        let head = client.head().await;
        assert!(head.starts_with("HTTP/1.1 404 Not Found\r\n"), "{head}");
        assert_eq!(client.until("no such pod").await, "no such pod", "and the connection goes on");
    }
}

#[tokio::test]
async fn a_write_that_asks_for_an_upgrade_is_sent_once() {
    let lifecycle = Lifecycle::new();
    let (raw, mut heads) = ScriptedUpstream::raw(&lifecycle, "").await;
    let address = start_proxy(&lifecycle, vec![raw.url.clone()]).await;
    let mut client = RawClient::connect(address).await;
    client.write(&EXEC_REQUEST.replace("POST", "GET")).await;
    let head = client.head().await;
    assert!(head.starts_with("HTTP/1.1 502 ") && !head.contains("retry-after"), "{head}");
    assert!(within(heads.recv()).await.is_some());
    assert_eq!(raw.requests(), 1);
}
