//! Tests of the write timeout, under paused time.

use bytes::{Buf, Bytes};
use futures_util::FutureExt;
use http_body_util::BodyExt;
use tokio::sync::mpsc;
use tokio::time::{advance, timeout};

use super::*;

const UNREAD: Duration = Duration::from_secs(60);

/// A connection with one response and the sender that feeds it. The channel closes when the body is dropped.
struct Sent {
    activity: Activity,
    answers: Answers,
    answering: Answering,
    bytes: mpsc::Sender<&'static [u8]>,
}

fn answer(answers: &Answers, activity: &Activity) -> (Answering, mpsc::Sender<&'static [u8]>) {
    let (bytes, source) = mpsc::channel(8);
    let stream = futures_util::stream::unfold(source, |mut source| async move {
        let bytes = source.recv().await?;
        Some((Ok::<_, BoxError>(Segments::from(Bytes::from_static(bytes))), source))
    });
    (answers.send(ProxyBody::stream(stream), activity.begin()), bytes)
}

fn sent() -> Sent {
    let activity = Activity::new();
    let answers = Answers::new(activity.clone(), Counter::default());
    let (answering, bytes) = answer(&answers, &activity);
    Sent { activity, answers, answering, bytes }
}

/// Whether all of the connection's responses are aborted within `within`.
async fn is_given_up(answers: &Answers, within: Duration) -> bool {
    timeout(within, answers.given_up(UNREAD)).await.is_ok()
}

async fn text(answering: &mut Answering) -> String {
    let mut data = answering.frame().await.unwrap().unwrap().into_data().unwrap();
    String::from_utf8(data.copy_to_bytes(data.remaining()).to_vec()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn an_unread_response_is_aborted_and_its_body_dropped() {
    let Sent { answers, mut answering, bytes, .. } = sent();
    bytes.send(b"first").await.unwrap();
    bytes.send(b"second").await.unwrap();
    assert_eq!(text(&mut answering).await, "first");
    let began = Instant::now();
    assert!(is_given_up(&answers, 10 * UNREAD).await);
    assert!((UNREAD..=2 * UNREAD).contains(&began.elapsed()), "{:?}", began.elapsed());
    assert!(bytes.is_closed(), "the body was dropped");
    assert_eq!(answers.0.given_up.get(), 1);
    let error = answering.frame().await.unwrap().unwrap_err();
    assert!(error.is::<Unread>(), "an aborted response must not look complete: {error}");
    drop(answering);
    assert!(answers.0.under_way.lock().answers.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_response_that_was_never_polled_is_aborted() {
    let Sent { answers, answering: _answering, bytes, .. } = sent();
    bytes.send(b"first").await.unwrap();
    assert!(is_given_up(&answers, 10 * UNREAD).await);
    assert!(bytes.is_closed());
}

#[tokio::test(start_paused = true)]
async fn a_response_without_data_is_never_aborted() {
    let Sent { answers, mut answering, bytes, .. } = sent();
    bytes.send(b"event").await.unwrap();
    assert_eq!(text(&mut answering).await, "event");
    assert!(!is_given_up(&answers, 100 * UNREAD).await, "not polled, no data");
    assert!(answering.frame().now_or_never().is_none());
    assert!(!is_given_up(&answers, 100 * UNREAD).await, "polled, no data");
    bytes.send(b"another").await.unwrap();
    assert_eq!(text(&mut answering).await, "another");
    assert_eq!(answers.0.given_up.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_slow_reader_gets_everything_in_its_order() {
    let Sent { answers, mut answering, bytes, .. } = sent();
    let pieces: [&[u8]; 6] = [b"a", b"b", b"c", b"d", b"e", b"f"];
    for piece in pieces {
        bytes.send(piece).await.unwrap();
    }
    drop(bytes);
    for piece in pieces {
        assert_eq!(text(&mut answering).await.as_bytes(), piece);
        assert!(!is_given_up(&answers, UNREAD).await);
    }
    assert!(answering.frame().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_check_does_not_replace_the_readers_waker() {
    let Sent { answers, mut answering, bytes, .. } = sent();
    assert!(!is_given_up(&answers, UNREAD).await);
    let looks = async {
        advance(3 * UNREAD).await;
        answers.look(UNREAD);
        bytes.send(b"late").await.unwrap();
    };
    let reads = timeout(10 * UNREAD, text(&mut answering));
    let (read, ()) = tokio::join!(biased; reads, looks);
    assert_eq!(read.expect("it is woken"), "late");
}

#[tokio::test(start_paused = true)]
async fn a_connection_lives_for_as_long_as_one_of_its_requests_does() {
    let Sent { activity, answers, answering: _unread, bytes, .. } = sent();
    bytes.send(b"unread").await.unwrap();
    let undecided = activity.begin();
    let (mut read, more) = answer(&answers, &activity);
    assert!(read.frame().now_or_never().is_none());
    assert!(!is_given_up(&answers, 10 * UNREAD).await);
    assert!(bytes.is_closed(), "only the unread response is aborted");
    more.send(b"event").await.unwrap();
    assert_eq!(text(&mut read).await, "event");
    drop(read);
    assert!(!is_given_up(&answers, 10 * UNREAD).await, "one request has no response yet");
    drop(undecided);
    assert!(is_given_up(&answers, UNREAD).await);
}
