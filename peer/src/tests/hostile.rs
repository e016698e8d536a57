//! Tests the peer server against garbage, silent clients, oversized messages and too many connections.

use std::net::Shutdown;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use socket2::SockRef;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::Instant;
use weir_proto::limits::MAX_MESSAGE_BYTES;
use weir_proto::wire::Mirror;

use super::*;
use crate::server::{HANDSHAKE_TIMEOUT, MAX_PENDING_HANDSHAKES};

fn node_with_tls(ca: &PeerCa) -> Node {
    Node::start(Some(tls(ca, &ca.shard(0, 1).unwrap())))
}

/// Sends `garbage` and reads until the node closes the connection.
async fn send_garbage(node: &Node, garbage: &[u8]) {
    let mut stream = TcpStream::connect(node.address).await.unwrap();
    // The node may close before it has read everything.
    let _ = stream.write_all(garbage).await;
    let _ = SockRef::from(&stream).shutdown(Shutdown::Write);
    let _ = stream.read_to_end(&mut Vec::new()).await;
}

#[tokio::test]
async fn garbage_closes_only_its_own_connection() {
    let seed: u64 = rand::random();
    let mut random = StdRng::seed_from_u64(seed);
    let ca = PeerCa::generate().unwrap();
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    let after_preface = |bytes: &[u8]| [preface.as_slice(), bytes].concat();
    let mut inputs = vec![
        b"GET / HTTP/1.1\r\nHost: node\r\n\r\n".to_vec(),
        preface.to_vec(),
        after_preface(&[0xff; 64]),
        // A SETTINGS frame with an invalid length, and one that claims 16 MB.
        after_preface(&[0, 0, 5, 4, 0, 0, 0, 0, 0, 1, 2, 3, 4, 5]),
        after_preface(&[0xff, 0xff, 0xff, 4, 0, 0, 0, 0, 0]),
        // A truncated TLS handshake record, and a record that is not a handshake.
        vec![0x16, 3, 1, 0x40, 0, 1],
        vec![0x17, 3, 3, 0, 4, 1, 2, 3, 4],
        vec![0; 70_000],
    ];
    for _ in 0..32 {
        let mut garbage = vec![0; random.random_range(1..4_000)];
        random.fill(garbage.as_mut_slice());
        inputs.push(garbage.clone());
        inputs.push(after_preface(&garbage));
    }
    for node in [Node::start(None), node_with_tls(&ca)] {
        for (number, garbage) in inputs.iter().enumerate() {
            let result = tokio::time::timeout(TIMEOUT, send_garbage(&node, garbage)).await;
            assert!(result.is_ok(), "input {number} of seed {seed} kept its connection open");
        }
        wait_until("the connections are closed", || node.lifecycle().len() == 1).await;
        assert!(!node.lifecycle().is_stopping(), "seed {seed}");
        assert_eq!(node.service.callers(), []);
    }
}

#[tokio::test(start_paused = true)]
async fn silent_connection_times_out() {
    let ca = PeerCa::generate().unwrap();
    // Send only the start of the HTTP/2 preface or of the TLS handshake.
    for (node, prefix) in [(Node::start(None), b"PRI * ".as_slice()), (node_with_tls(&ca), &[0x16, 3, 1])] {
        let start = Instant::now();
        let mut stream = TcpStream::connect(node.address).await.unwrap();
        stream.write_all(prefix).await.unwrap();
        stream.read_to_end(&mut Vec::new()).await.unwrap();
        assert!(start.elapsed() >= HANDSHAKE_TIMEOUT, "closed after {:?}", start.elapsed());
        wait_until("the connection is closed", || node.lifecycle().len() == 1).await;
    }
}

#[tokio::test]
async fn silent_connection_does_not_block_shutdown() {
    let ca = PeerCa::generate().unwrap();
    for node in [Node::start(None), node_with_tls(&ca)] {
        let _silent = TcpStream::connect(node.address).await.unwrap();
        wait_until("the connection is accepted", || node.lifecycle().len() == 2).await;
        node.lifecycle().stop(weir_daemon::StopCause::Requested);
        assert_eq!(node.lifecycle().stopped(HANDSHAKE_TIMEOUT / 2).await.left, [] as [&str; 0]);
    }
}

#[tokio::test]
async fn a_peer_evicts_the_oldest_pending_handshake() {
    let ca = PeerCa::generate().unwrap();
    let node = node_with_tls(&ca);
    weir_daemon::limits::raise_open_files().unwrap();
    let mut silent = Vec::new();
    for _ in 0..MAX_PENDING_HANDSHAKES {
        silent.push(TcpStream::connect(node.address).await.unwrap());
    }
    wait_until("all connections are accepted", || node.lifecycle().len() > MAX_PENDING_HANDSHAKES).await;
    let dialer = dialer(tls(&ca, &ca.proxy().unwrap()));
    dialer.connect(&node.address()).await.unwrap();
    assert_eq!(with_timeout(silent[0].read(&mut [0])).await.unwrap(), 0);
}

#[tokio::test]
async fn message_size_is_limited() {
    let node = Node::start(None);
    let channel = with_timeout(Dialer::new(None, Lifecycle::new()).connect(&node.address())).await.unwrap();
    let call_with_size = async |bytes: usize| {
        let mirror = Mirror { group: "g".repeat(bytes), ..Mirror::default() };
        let request = WindowRequest { mirrors: vec![mirror], ..WindowRequest::default() };
        with_timeout(ShardClient::new(channel.clone()).window(request)).await
    };
    call_with_size(MAX_MESSAGE_BYTES - 64).await.unwrap();
    let error = call_with_size(MAX_MESSAGE_BYTES).await.unwrap_err();
    assert_eq!(error.code(), tonic::Code::OutOfRange, "{error}");
    assert_eq!(node.service.callers().len(), 1);
    with_timeout(call(&channel)).await.unwrap();
}
