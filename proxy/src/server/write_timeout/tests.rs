//! Tests of the write timeout, under paused time.

use bytes::{Buf, Bytes};
use futures_util::FutureExt;
use http_body_util::BodyExt;
use tokio::sync::mpsc;
use tokio::time::{advance, timeout};

use super::*;

const TIMEOUT: Duration = Duration::from_secs(60);

/// A connection with one response and the sender that feeds it. The channel closes when the body is dropped.
struct Fixture {
    activity: ConnectionActivity,
    write_timeout: WriteTimeout,
    timed_body: TimedBody,
    bytes: mpsc::Sender<&'static [u8]>,
}

fn track_response(
    write_timeout: &WriteTimeout,
    activity: &ConnectionActivity,
) -> (TimedBody, mpsc::Sender<&'static [u8]>) {
    track(write_timeout, activity, None)
}

fn track(
    write_timeout: &WriteTimeout,
    activity: &ConnectionActivity,
    long_running: Option<LongRunning>,
) -> (TimedBody, mpsc::Sender<&'static [u8]>) {
    let (bytes, source) = mpsc::channel(8);
    let stream = futures_util::stream::unfold(source, |mut source| async move {
        let bytes = source.recv().await?;
        Some((Ok::<_, BoxError>(Segments::from(Bytes::from_static(bytes))), source))
    });
    (write_timeout.track(ProxyBody::stream(stream), long_running, activity.begin()), bytes)
}

fn fixture() -> Fixture {
    let activity = ConnectionActivity::new();
    let write_timeout = WriteTimeout::new(
        activity.clone(),
        Counter::default(),
        PauseLimit::new(MemoryPressure::default()),
        [127, 0, 0, 1].into(),
    );
    let (timed_body, bytes) = track_response(&write_timeout, &activity);
    Fixture { activity, write_timeout, timed_body, bytes }
}

/// Whether all of the connection's responses are aborted within `within`.
async fn are_all_aborted(write_timeout: &WriteTimeout, within: Duration) -> bool {
    timeout(within, write_timeout.all_aborted(TIMEOUT)).await.is_ok()
}

async fn text(timed_body: &mut TimedBody) -> String {
    let mut data = timed_body.frame().await.unwrap().unwrap().into_data().unwrap();
    String::from_utf8(data.copy_to_bytes(data.remaining()).to_vec()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn an_unread_response_is_aborted_and_its_body_dropped() {
    let Fixture { write_timeout, mut timed_body, bytes, .. } = fixture();
    bytes.send(b"first").await.unwrap();
    bytes.send(b"second").await.unwrap();
    assert_eq!(text(&mut timed_body).await, "first");
    let started = Instant::now();
    assert!(are_all_aborted(&write_timeout, 10 * TIMEOUT).await);
    assert!((TIMEOUT..=2 * TIMEOUT).contains(&started.elapsed()), "{:?}", started.elapsed());
    assert!(bytes.is_closed(), "the body was dropped");
    assert_eq!(write_timeout.0.aborted.get(), 1);
    let error = timed_body.frame().await.unwrap().unwrap_err();
    assert!(error.is::<WriteTimedOut>(), "an aborted response must not look complete: {error}");
    drop(timed_body);
    assert!(write_timeout.0.registry.lock().bodies.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_response_that_was_never_polled_is_aborted() {
    let Fixture { write_timeout, timed_body: _unread, bytes, .. } = fixture();
    bytes.send(b"first").await.unwrap();
    assert!(are_all_aborted(&write_timeout, 10 * TIMEOUT).await);
    assert!(bytes.is_closed());
}

#[tokio::test(start_paused = true)]
async fn a_response_without_data_is_never_aborted() {
    let Fixture { write_timeout, mut timed_body, bytes, .. } = fixture();
    bytes.send(b"event").await.unwrap();
    assert_eq!(text(&mut timed_body).await, "event");
    assert!(!are_all_aborted(&write_timeout, 100 * TIMEOUT).await, "not polled, no data");
    assert!(timed_body.frame().now_or_never().is_none());
    assert!(!are_all_aborted(&write_timeout, 100 * TIMEOUT).await, "polled, no data");
    bytes.send(b"another").await.unwrap();
    assert_eq!(text(&mut timed_body).await, "another");
    assert_eq!(write_timeout.0.aborted.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_idle_watch_is_checked_only_once_its_client_stops_reading() {
    let Fixture { write_timeout, mut timed_body, bytes, .. } = fixture();
    assert!(timed_body.frame().now_or_never().is_none());
    let mut checks = Box::pin(write_timeout.all_aborted(TIMEOUT));
    let mut polls = 0;
    let counted = poll_fn(|context| {
        polls += 1;
        checks.poll_unpin(context)
    });
    assert!(timeout(100 * TIMEOUT, counted).await.is_err());
    assert_eq!(polls, 2, "at the start and at the end");
    bytes.send(b"read").await.unwrap();
    bytes.send(b"unread").await.unwrap();
    assert_eq!(text(&mut timed_body).await, "read");
    assert!(timeout(2 * TIMEOUT, checks).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_slow_reader_gets_everything_in_its_order() {
    let Fixture { write_timeout, mut timed_body, bytes, .. } = fixture();
    let chunks: [&[u8]; 6] = [b"a", b"b", b"c", b"d", b"e", b"f"];
    for chunk in chunks {
        bytes.send(chunk).await.unwrap();
    }
    drop(bytes);
    for chunk in chunks {
        assert_eq!(text(&mut timed_body).await.as_bytes(), chunk);
        assert!(!are_all_aborted(&write_timeout, TIMEOUT).await);
    }
    assert!(timed_body.frame().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_check_does_not_replace_the_readers_waker() {
    let Fixture { write_timeout, mut timed_body, bytes, .. } = fixture();
    assert!(!are_all_aborted(&write_timeout, TIMEOUT).await);
    let checks = async {
        advance(3 * TIMEOUT).await;
        write_timeout.check(TIMEOUT);
        bytes.send(b"late").await.unwrap();
    };
    let reads = timeout(10 * TIMEOUT, text(&mut timed_body));
    let (read, ()) = tokio::join!(biased; reads, checks);
    assert_eq!(read.expect("it is woken"), "late");
}

#[tokio::test(start_paused = true)]
async fn a_connection_lives_for_as_long_as_one_of_its_requests_does() {
    let Fixture { activity, write_timeout, timed_body: _unread, bytes, .. } = fixture();
    bytes.send(b"unread").await.unwrap();
    let pending_request = activity.begin();
    let (mut read, more) = track_response(&write_timeout, &activity);
    assert!(read.frame().now_or_never().is_none());
    assert!(!are_all_aborted(&write_timeout, 10 * TIMEOUT).await);
    assert!(bytes.is_closed(), "only the unread response is aborted");
    more.send(b"event").await.unwrap();
    assert_eq!(text(&mut read).await, "event");
    drop(read);
    assert!(!are_all_aborted(&write_timeout, 10 * TIMEOUT).await, "one request has no response yet");
    drop(pending_request);
    assert!(are_all_aborted(&write_timeout, TIMEOUT).await);
}

#[tokio::test(start_paused = true)]
async fn a_bounded_number_of_long_running_responses_may_pause() {
    let Fixture { write_timeout, activity, timed_body: _idle, bytes: _sender } = fixture();
    let unread = |_| {
        let (body, bytes) = track(&write_timeout, &activity, Some(LongRunning::default()));
        bytes.try_send(b"event").unwrap();
        (body, bytes)
    };
    let mut responses: Vec<_> = (0..=MAX_PAUSED / 2).map(unread).collect();
    assert!(!are_all_aborted(&write_timeout, 100 * TIMEOUT).await);
    assert_eq!(write_timeout.0.aborted.get(), 1, "the one beyond the address's share");
    for (body, _) in responses.iter_mut().filter(|(_, bytes)| !bytes.is_closed()) {
        assert_eq!(text(body).await, "event");
    }
    assert_eq!(write_timeout.0.pauses.paused.in_flight(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_watch_may_pause_for_an_hour() {
    let Fixture { write_timeout, activity, timed_body: _idle, bytes: _sender } = fixture();
    let (_body, bytes) = track(&write_timeout, &activity, Some(LongRunning { is_watch: true }));
    bytes.try_send(b"event").unwrap();
    assert!(!are_all_aborted(&write_timeout, 10 * TIMEOUT).await);
    assert!(!bytes.is_closed());
    assert!(!are_all_aborted(&write_timeout, 60 * TIMEOUT).await);
    assert!(bytes.is_closed());
}

#[tokio::test(start_paused = true)]
async fn a_shortage_of_memory_aborts_a_paused_watch_and_spares_an_idle_one() {
    let Fixture { activity, write_timeout, timed_body: mut idle, bytes: idle_bytes } = fixture();
    assert!(idle.frame().now_or_never().is_none());
    let (_paused, bytes) = track(&write_timeout, &activity, Some(LongRunning { is_watch: true }));
    bytes.send(b"event").await.unwrap();
    for is_short in [false, true] {
        write_timeout.0.pauses.memory.set_short_of_memory(is_short);
        assert!(!are_all_aborted(&write_timeout, 2 * TIMEOUT).await);
        assert_eq!((bytes.is_closed(), idle_bytes.is_closed()), (is_short, false));
    }
}
