//! Tests the dialer against healthy, unreachable and disconnecting nodes.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use weir_daemon::StopCause;
use weir_proto::wire::Subscribe;
use weir_proto::wire::feed_client::FeedClient;

use super::*;
use crate::DialError;

/// An empty SETTINGS frame, which is a server's connection preface.
const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];

fn plain() -> Dialer {
    Dialer::new(None, Lifecycle::new())
}

#[tokio::test]
async fn plain_text_is_dialed_only_on_loopback() {
    // A dial of the unspecified address would stay on this machine.
    let address = format!("0.0.0.0:{}", weir_daemon::closed_port().unwrap().port());
    let failed = with_timeout(plain().connect(&address)).await.unwrap_err();
    assert!(matches!(failed, DialError::NotLoopback { .. }), "{failed:?}");
}

#[tokio::test]
async fn closed_port_fails_with_connect_error() {
    let address = weir_daemon::closed_port().unwrap().to_string();
    let failed = with_timeout(plain().connect(&address)).await.unwrap_err();
    assert!(matches!(failed, DialError::Connect { .. }), "{failed:?}");
    assert!(failed.to_string().contains(&address), "{failed}");
    let unknown = with_timeout(plain().connect("no port")).await.unwrap_err();
    assert!(matches!(unknown, DialError::Connect { .. }), "{unknown:?}");
}

#[tokio::test(start_paused = true)]
async fn dial_times_out_if_the_node_accepts_and_hangs() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let ca = PeerCa::generate().unwrap();
    for dialer in [plain(), dialer(tls(&ca, &ca.proxy().unwrap()))] {
        let error = dialer.connect(&address).await.unwrap_err();
        assert!(matches!(error, DialError::Late { .. }), "{error:?}");
    }
}

#[tokio::test]
async fn each_dial_opens_a_new_connection() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let accept = async || {
        let (mut stream, peer) = listener.accept().await.unwrap();
        stream.write_all(&SETTINGS).await.unwrap();
        (stream, peer)
    };
    let dialer = plain();
    let (first, (_first_stream, first_peer)) =
        with_timeout(async { tokio::join!(dialer.connect(&address), accept()) }).await;
    let (second, (_second_stream, second_peer)) =
        with_timeout(async { tokio::join!(dialer.connect(&address), accept()) }).await;
    let _channels = (first.unwrap(), second.unwrap());
    assert_ne!(first_peer, second_peer);
}

#[tokio::test]
async fn server_needs_a_shard_certificate_from_the_peer_ca() {
    let ca = PeerCa::generate().unwrap();
    let other = PeerCa::generate().unwrap();
    let dialer = dialer(tls(&ca, &ca.proxy().unwrap()));
    let impostors = [
        ("a proxy", Node::start(Some(tls(&ca, &ca.proxy().unwrap())))),
        ("of another CA", Node::start(Some(tls(&other, &other.shard(0, 1).unwrap())))),
        ("without certificates", Node::start(None)),
    ];
    for (case, node) in &impostors {
        let failed = with_timeout(dialer.connect(&node.address())).await.unwrap_err();
        assert!(matches!(failed, DialError::Handshake { .. }), "{case}: {failed:?}");
        assert_eq!(node.service.callers(), [], "{case}");
    }
}

#[tokio::test]
async fn rejected_certificate_is_distinguished_from_an_unreachable_node() {
    let ca = PeerCa::generate().unwrap();
    let other = PeerCa::generate().unwrap();
    let node = Node::start(Some(tls(&ca, &ca.shard(0, 1).unwrap())));
    let failed =
        with_timeout(dialer(tls(&ca, &other.proxy().unwrap())).connect(&node.address())).await.unwrap_err();
    assert!(matches!(failed, DialError::Refused { .. }), "{failed:?}");
}

#[tokio::test]
async fn lost_connection_fails_all_calls_without_reconnecting() {
    let dialer = plain();
    let node = Node::start(None);
    let lost = CancellationToken::new();
    let channel = with_timeout(dialer.connect_and_notify(&node.address(), lost.clone())).await.unwrap();
    let mut list =
        with_timeout(ShardClient::new(channel.clone()).list(List::default())).await.unwrap().into_inner();
    assert!(!lost.is_cancelled());

    // With no grace period, the connections are aborted.
    node.lifecycle().stop(StopCause::Requested);
    let stopped = node.lifecycle().stopped(Duration::ZERO).await;
    assert!(stopped.left.contains(&"peer connection".into()), "{stopped:?}");
    assert!(with_timeout(list.message()).await.is_err(), "the in-flight call fails");
    with_timeout(lost.cancelled()).await;
    let again = with_timeout(async {
        // The address becomes free once the aborted tasks are dropped.
        loop {
            match PeerPort::bind(node.address, None) {
                Ok(port) => return drop(port),
                Err(_) => tokio::task::yield_now().await,
            }
        }
    });
    again.await;
    let node = Node::start_at(node.address, None);
    for _ in 0..3 {
        assert!(with_timeout(call(&channel)).await.is_err(), "later calls fail too");
    }
    assert_eq!(with_timeout(call(&channel)).await.unwrap_err().code(), tonic::Code::Unavailable);
    assert_eq!(node.service.callers(), [], "the channel does not reconnect");
    let redialed = with_timeout(dialer.connect(&node.address())).await.unwrap();
    with_timeout(call(&redialed)).await.unwrap();
}

#[tokio::test]
async fn shutdown_lets_open_streams_finish() {
    let ca = PeerCa::generate().unwrap();
    let node = Node::start(Some(tls(&ca, &ca.shard(0, 1).unwrap())));
    let dialer = dialer(tls(&ca, &ca.proxy().unwrap()));
    let channel = with_timeout(dialer.connect(&node.address())).await.unwrap();
    let mut feed = FeedClient::new(channel.clone());
    let mut stream = with_timeout(feed.subscribe(Subscribe::default())).await.unwrap().into_inner();
    node.lifecycle().stop(StopCause::Requested);
    let (stopped, ended) =
        with_timeout(async { tokio::join!(node.lifecycle().stopped(TIMEOUT), stream.message()) }).await;
    assert!(ended.unwrap().is_none(), "the stream ends cleanly");
    assert_eq!(stopped.left, [] as [&str; 0]);
}

#[tokio::test]
async fn connection_task_exits_when_the_channel_is_dropped() {
    let node = Node::start(None);
    let lifecycle = Lifecycle::new();
    let channel = with_timeout(Dialer::new(None, lifecycle.clone()).connect(&node.address())).await.unwrap();
    with_timeout(call(&channel)).await.unwrap();
    assert!(!lifecycle.is_empty());
    drop(channel);
    wait_until("the dialer's tasks exit", || lifecycle.is_empty()).await;
    wait_until("the node's connection task exits", || node.lifecycle().len() == 1).await;
}

/// This happens when clients disconnect while chunks of their lists are in flight.
#[tokio::test]
async fn ov08_frames_for_closed_streams_do_not_close_the_connection() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let calls = async {
        let channel = plain().connect(&listener.local_addr().unwrap().to_string()).await.unwrap();
        for _ in 0..1_500 {
            let request = http::Request::new(tonic::body::Body::empty());
            tower::ServiceExt::oneshot(channel.clone(), request).await.unwrap();
        }
    };
    tokio::select! {
        () = with_timeout(calls) => {}
        ended = respond_twice(&listener) => panic!("{ended:?}"),
    }
}

/// Responds to each request with 200, and again two requests later.
async fn respond_twice(listener: &TcpListener) -> std::io::Result<()> {
    const HEADERS: u8 = 1;
    let ok = |stream: u32| [&[0, 0, 1, HEADERS, 5][..], &stream.to_be_bytes(), &[0x88]].concat();
    let (mut socket, _) = listener.accept().await?;
    socket.write_all(&SETTINGS).await?;
    let mut preface = [0; 24];
    let mut head = [0; 9];
    socket.read_exact(&mut preface).await?;
    loop {
        socket.read_exact(&mut head).await?;
        let [a, b, c, kind, _flags, id @ ..] = head;
        socket.read_exact(&mut vec![0; u32::from_be_bytes([0, a, b, c]) as usize]).await?;
        if kind == HEADERS {
            let stream = u32::from_be_bytes(id);
            socket.write_all(&[ok(stream), stream.checked_sub(4).map_or_default(ok)].concat()).await?;
        }
    }
}
