//! A watch over WebSocket moves and ends like any other. The real suite compares its frames with the apiserver's.

use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio_rustls::client::TlsStream;
use weir_daemon::Stream;
use weir_sim::User;

use crate::client::{Protocol, TIMEOUT};
use crate::network::timeout;
use crate::stream::Event;
use crate::world::World;

const TEXT: u8 = 0x81;
const CLOSE: u8 = 0x88;

struct Socket(BufReader<TlsStream<Stream>>);

impl Socket {
    /// Watches config maps as `reader-0`, with the key of the example in RFC 6455.
    async fn open(world: &World, answered_by: &str) -> Self {
        let mut stream = BufReader::new(world.client.connect(Protocol::Http1).await);
        let request = format!(
            "GET /api/v1/configmaps?watch=1&resourceVersion={} HTTP/1.1\r\nHost: weir\r\n\
             Authorization: Bearer reader-0\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nOrigin: https://weir.test\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n",
            world.head()
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert!(timeout(TIMEOUT, stream.read_line(&mut head)).await.unwrap().unwrap() > 0, "{head}");
        }
        assert!(head.starts_with("HTTP/1.1 101"), "{head}");
        assert!(head.contains("sec-websocket-accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n"), "{head}");
        assert!(head.contains(&format!("weir-answered-by: {answered_by}\r\n")), "{head}");
        Self(stream)
    }

    /// The first byte and the payload of the next frame.
    async fn frame(&mut self) -> (u8, Vec<u8>) {
        let kind = timeout(TIMEOUT, self.0.read_u8()).await.unwrap().unwrap();
        let length = match self.0.read_u8().await.unwrap() {
            126 => self.0.read_u16().await.unwrap(),
            short => short.into(),
        };
        let mut payload = vec![0; length.into()];
        self.0.read_exact(&mut payload).await.unwrap();
        (kind, payload)
    }

    async fn assert_sees_a_write(&mut self, world: &World, name: &str) {
        let written = world.create("team-0", name);
        let (kind, event) = self.frame().await;
        assert_eq!(kind, TEXT);
        assert!(matches!(Event::parse(&event), Event::Change(change) if change.version.rv == written));
    }

    async fn assert_closes_normally(mut self) {
        assert_eq!(self.frame().await, (CLOSE, 1000_u16.to_be_bytes().to_vec()));
        assert_eq!(timeout(TIMEOUT, self.0.read(&mut [0])).await.unwrap().unwrap(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_passed_watch_moves_to_its_mirror_and_ends_with_its_permission() {
    let world = World::with(811, |settings| {
        settings.add_readers(1);
    })
    .await;
    let maps = world.collection("configmaps");
    world.hold_reviews(true);
    let mut socket = Socket::open(&world, "passed; no permit").await;
    socket.assert_sees_a_write(&world, "passed").await;
    world.hold_reviews(false);
    world.until("the watch has moved", || world.interests(&maps) == 1).await;
    socket.assert_sees_a_write(&world, "mirrored").await;
    world.sim.with_users(|users| users.set("reader-0", User::named("reader-0")));
    socket.assert_closes_normally().await;
}

#[tokio::test(start_paused = true)]
async fn a_quiet_watch_outlasts_the_timeouts_of_its_connection_and_ends_at_shutdown() {
    let mut world = World::with(812, |settings| {
        settings.add_readers(1);
        settings.header_timeout = Duration::from_secs(2);
        settings.write_timeout = Duration::from_millis(500);
    })
    .await;
    let mut socket = Socket::open(&world, "mirror").await;
    socket.0.write_all(b"\x89\x80mask").await.unwrap();
    assert_eq!(socket.frame().await, (0x8a, Vec::new()));
    let mut silent = world.client.connect(Protocol::Http1).await;
    // It ends at the header timeout, with or without an error.
    let _ = timeout(TIMEOUT, silent.read(&mut [0])).await.unwrap();
    socket.assert_sees_a_write(&world, "late").await;
    let (left, ()) = tokio::join!(world.stop(), socket.assert_closes_normally());
    assert_eq!(left, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_leaves_frees_its_watch() {
    let world = World::with(813, |settings| settings.add_readers(1)).await;
    let maps = world.collection("configmaps");
    let socket = Socket::open(&world, "mirror").await;
    assert_eq!(world.interests(&maps), 1);
    drop(socket);
    world.until("the watch has ended", || world.interests(&maps) == 0).await;
}

#[tokio::test(start_paused = true)]
async fn unread_watches_beyond_the_limit_of_an_address_lose_their_connection() {
    const MAY_PAUSE: usize = 128;
    let world = World::with(814, |settings| {
        settings.add_readers(1);
        settings.write_timeout = Duration::from_millis(500);
    })
    .await;
    world.create("team-0", "large");
    let mut unread = Vec::new();
    for _ in 0..=MAY_PAUSE {
        unread.push(Socket::open(&world, "mirror").await);
    }
    let connections = world.metric("weir_client_connections");
    // More than two sockets can buffer.
    for number in 0..35 {
        let patch = format!(r#"{{"data":{{"large":"{number}{}"}}}}"#, "x".repeat(200_000));
        world.patch("team-0", "large", &patch);
    }
    // A watch may take all of those events as one chunk, and its timeout starts only once another event waits.
    let mut names = (0..).map(|number| format!("small-{number}"));
    let has_ended = || {
        world.create("team-0", &names.next().unwrap());
        world.metric("weir_client_connections") < connections
    };
    world.until("a connection has ended", has_ended).await;
    assert_eq!(world.metric("weir_client_answers_unread_total"), 1.0);
}
