//! Tests of a multiplexed connection with scripted responses against hyper's client.

use std::convert::Infallible;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::stream::{self, BoxStream, StreamExt};
use http::{Request, Response};
use http_body_util::{BodyExt, Empty, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::timeout;
use tokio_util::io::InspectWriter;
use weir_daemon::Lifecycle;
use weir_upstream::TaskExecutor;

use super::*;
use crate::server::write_buffer::LargeFrames;

const TIMEOUT: Duration = Duration::from_secs(60);
/// The period of a timer in the server's task. It is too long to make up for a lost wake-up.
const TASK_TIMER: Duration = Duration::from_secs(600);
const EVENT: &[u8] = &[b'e'; 500];
const CHUNK: &[u8] = &[b'p'; 16_000];
const CHUNKS: usize = 40;

struct Fixture {
    sender: SendRequest<Empty<Bytes>>,
    server: AbortHandle,
    /// Each change sends an event on every `/watch` stream.
    events: watch::Sender<()>,
    writes: Arc<AtomicUsize>,
    /// The number of times that the server has polled its socket for input.
    reads: Arc<AtomicUsize>,
}

/// A reader that counts its polls.
struct CountedReads<R>(R, Arc<AtomicUsize>);

impl<R: AsyncRead + Unpin> AsyncRead for CountedReads<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        self.1.fetch_add(1, Ordering::Relaxed);
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl Fixture {
    async fn new() -> Self {
        let (lifecycle, (client, server)) = (Lifecycle::new(), tokio::io::duplex(50_000));
        let (events, writes) = (watch::Sender::new(()), Arc::new(AtomicUsize::new(0)));
        let (source, counted) = (events.clone(), writes.clone());
        let count = move |_: &[u8]| _ = counted.fetch_add(1, Ordering::Relaxed);
        let reads = Arc::new(AtomicUsize::new(0));
        let (input, output) = tokio::io::split(server);
        let server = tokio::io::join(CountedReads(input, reads.clone()), output);
        let buffer = WriteBuffer::new(InspectWriter::new(server, count), LargeFrames::InStream);
        let service = service_fn(move |request: Request<Incoming>| {
            let frames =
                response_chunks(request.uri().path(), &source).map(Frame::data).map(Ok::<_, Infallible>);
            std::future::ready(Ok::<_, Infallible>(Response::new(StreamBody::new(frames))))
        });
        let executor = StreamExecutor::default();
        let mut builder = Builder::new(executor.clone());
        let connection =
            builder.max_concurrent_streams(None).serve_connection(TokioIo::new(buffer.clone()), service);
        let mut connection = executor.drive(connection, buffer);
        let serving = async move { while timeout(TASK_TIMER, &mut connection).await.is_err() {} };
        let server = lifecycle.spawn("server", serving);
        let executor = TaskExecutor::new(lifecycle.clone(), "client");
        let (sender, connection) = handshake(executor, TokioIo::new(client)).await.unwrap();
        lifecycle.spawn("client", connection.map(drop));
        Self { sender, server, events, writes, reads }
    }

    async fn open(&self, path: &str) -> Incoming {
        let request = Request::get(format!("https://weir{path}")).body(Empty::new()).unwrap();
        timeout(TIMEOUT, self.sender.clone().send_request(request))
            .await
            .expect("response headers")
            .unwrap()
            .into_body()
    }

    /// Sends one event and waits until all `watches` have received it.
    async fn deliver(&self, watches: &mut [Incoming]) {
        self.events.send_replace(());
        join_all(watches.iter_mut().map(|watch| read(watch, EVENT.len()))).await;
    }
}

fn response_chunks(path: &str, events: &watch::Sender<()>) -> BoxStream<'static, Bytes> {
    match path {
        "/watch" => stream::unfold(events.subscribe(), |mut events| async {
            events.changed().await.ok()?;
            Some((EVENT.into(), events))
        })
        .boxed(),
        "/busy" => stream::once(async {
            loop {
                coop::consume_budget().await;
            }
        })
        .boxed(),
        _ => stream::repeat(CHUNK.into()).take(CHUNKS).chain(stream::pending()).boxed(),
    }
}

async fn read(body: &mut Incoming, mut bytes: usize) {
    while bytes > 0 {
        let frame = timeout(TIMEOUT, body.frame()).await.expect("the rest is flushed");
        bytes -= frame.unwrap().unwrap().into_data().unwrap().len();
    }
}

#[tokio::test(start_paused = true)]
async fn all_data_is_flushed_when_a_stream_goes_idle() {
    let fixture = Fixture::new().await;
    read(&mut fixture.open("/state").await, CHUNKS * CHUNK.len()).await;
}

#[tokio::test(start_paused = true)]
async fn an_event_for_many_watches_is_one_write_without_delay() {
    let fixture = Fixture::new().await;
    let mut watches = join_all((0..50).map(|_| fixture.open("/watch"))).await;
    let (before, started) = (fixture.writes.load(Ordering::Relaxed), tokio::time::Instant::now());
    fixture.deliver(&mut watches).await;
    assert_eq!((fixture.writes.load(Ordering::Relaxed) - before, started.elapsed()), (1, Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn an_event_polls_the_connection_once() {
    let fixture = Fixture::new().await;
    let mut watches = [fixture.open("/watch").await];
    // The paused clock advances only once the exchange of settings is over.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let before = fixture.reads.load(Ordering::Relaxed);
    for _ in 0..10 {
        fixture.deliver(&mut watches).await;
    }
    assert_eq!(fixture.reads.load(Ordering::Relaxed) - before, 10);
}

#[tokio::test(start_paused = true)]
async fn another_timer_of_its_task_does_not_poll_the_connection() {
    let fixture = Fixture::new().await;
    let _watch = fixture.open("/watch").await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let before = fixture.reads.load(Ordering::Relaxed);
    tokio::time::sleep(10 * TASK_TIMER).await;
    assert_eq!(fixture.reads.load(Ordering::Relaxed), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_that_exhaust_the_budget_do_not_starve_others() {
    for (busy, watching) in [(1, 1), (1, 2), (2, 1), (2, 4), (3, 3), (3, 300)] {
        let fixture = Fixture::new().await;
        let _busy = join_all((0..busy).map(|_| fixture.open("/busy"))).await;
        let mut watches = join_all((0..watching).map(|_| fixture.open("/watch"))).await;
        for _ in 0..5 {
            fixture.deliver(&mut watches).await;
        }
        fixture.server.abort();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_wake_up_from_another_thread_is_lost() {
    let fixture = Fixture::new().await;
    let mut watches = [fixture.open("/watch").await];
    for _ in 0..2_000 {
        fixture.deliver(&mut watches).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_response_is_dropped_with_its_stream_or_connection() {
    let fixture = Fixture::new().await;
    drop(fixture.open("/watch").await);
    timeout(TIMEOUT, fixture.events.closed()).await.expect("it was reset");
    let _open = fixture.open("/watch").await;
    fixture.server.abort();
    timeout(TIMEOUT, fixture.events.closed()).await.expect("its connection is gone");
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_holds_too_many_streams_is_ended() {
    let fixture = Fixture::new().await;
    let _streams = join_all((0..MAX_UNFINISHED_STREAMS).map(|_| fixture.open("/watch"))).await;
    let request = Request::get("https://weir/watch").body(Empty::new()).unwrap();
    fixture.sender.clone().send_request(request).await.unwrap_err();
}
