//! Tests of retries when upstream closes connections, refuses streams or hangs. Each request is processed
//! once, or its caller learns that the outcome is unknown.

use std::{
    collections::{HashMap, HashSet},
    sync::Mutex,
};

use futures_util::future::join_all;
use http::HeaderValue;
use weir_daemon::Lifecycle;

use super::*;
use crate::replay_body::MAX_BODY_BYTES;
use crate::request::full;
use crate::testing::{Action, FrameServer, ReceivedRequest};
use crate::{Affinity, Upstream};

const ANY: Affinity = Affinity(0);

fn post(token: Option<&str>, body: impl Into<String>) -> Request<RequestBody> {
    let mut request = Request::post("/").body(full(body.into().into())).unwrap();
    if let Some(token) = token {
        let value = HeaderValue::from_str(&format!("Bearer {token}")).unwrap();
        request.headers_mut().insert(header::AUTHORIZATION, value);
    }
    request
}

async fn send(upstream: &Upstream, request: Request<RequestBody>) -> Result<StatusCode, ForwardError> {
    upstream.forward(request, ANY).await.map(|response| response.status())
}

fn created(received: &ReceivedRequest) -> Vec<Action> {
    vec![Action::Respond { stream: received.stream, status: "201" }]
}

/// The bodies of the requests, sorted.
fn bodies(received: &[ReceivedRequest], on: impl Fn(usize) -> bool) -> Vec<&str> {
    let mut bodies: Vec<_> = received
        .iter()
        .filter(|received| on(received.connection))
        .map(|received| received.body.as_str())
        .collect();
    bodies.sort_unstable();
    bodies
}

#[tokio::test]
async fn pf01_writes_beyond_the_last_stream_of_a_goaway_are_sent_once_more_and_the_others_are_not() {
    let lifecycle = Lifecycle::new();
    let server = FrameServer::start(&lifecycle, |received| match (received.connection, received.stream) {
        (0, 5) => vec![Action::GoAway { last: 1 }, Action::Respond { stream: 1, status: "201" }],
        (0, _) => Vec::new(),
        _ => created(received),
    })
    .await;
    let upstream = server.upstream(&lifecycle).await;
    let all = ["a", "b", "c"].map(|body| send(&upstream, post(Some("good"), body)));
    for response in join_all(all).await {
        assert_eq!(response.unwrap(), StatusCode::CREATED);
    }
    let received = server.received();
    assert_eq!(bodies(&received, |connection| connection == 0), ["a", "b", "c"]);
    let first = received.iter().find(|received| received.stream == 1 && received.connection == 0).unwrap();
    let again = bodies(&received, |connection| connection > 0);
    assert_eq!(again.len(), 2);
    assert!(!again.contains(&first.body.as_str()), "it was already processed");
    assert_eq!(server.connections(), 2);
}

#[tokio::test]
async fn pf01_a_write_that_upstream_took_is_not_sent_again_when_the_connection_breaks() {
    let lifecycle = Lifecycle::new();
    let server = FrameServer::start(&lifecycle, |received| {
        vec![Action::GoAway { last: received.stream }, Action::Break]
    })
    .await;
    let upstream = server.upstream(&lifecycle).await;
    let error = send(&upstream, post(Some("good"), "a")).await.unwrap_err();
    assert!(matches!(error, ForwardError::Broken(_)), "{error}");
    assert_eq!(server.received().len(), 1);
}

#[tokio::test]
async fn an_unprocessed_body_is_sent_again_up_to_the_limit_of_the_apiserver() {
    for bytes in [100_000, MAX_BODY_BYTES] {
        let lifecycle = Lifecycle::new();
        let server = FrameServer::start(&lifecycle, |received| match received.connection {
            0 => vec![Action::GoAway { last: 0 }],
            _ => created(received),
        })
        .await;
        let upstream = server.upstream(&lifecycle).await;
        let mut body = "0123456789a".repeat(bytes / 10);
        body.truncate(bytes);
        assert_eq!(send(&upstream, post(Some("good"), body.clone())).await.unwrap(), StatusCode::CREATED);
        assert!(bodies(&server.received(), |_| true) == [&body, &body], "{bytes} bytes");
    }
}

#[tokio::test]
async fn a_body_that_is_not_copied_shares_no_connection_and_is_sent_once() {
    let lifecycle = Lifecycle::new();
    let server = FrameServer::start(&lifecycle, |received| match received.body.len() {
        ..=MAX_BODY_BYTES => created(received),
        _ => vec![Action::Refuse { stream: received.stream }],
    })
    .await;
    let upstream = server.upstream(&lifecycle).await;
    send(&upstream, post(None, "before")).await.unwrap();
    let error = send(&upstream, post(None, "x".repeat(MAX_BODY_BYTES + 1))).await.unwrap_err();
    assert!(matches!(error, ForwardError::Broken(_)), "{error}");
    send(&upstream, post(None, "after")).await.unwrap();
    let connections: Vec<_> = server.received().iter().map(|received| received.connection).collect();
    assert_eq!(connections, [0, 1, 0]);
}

#[tokio::test]
async fn a_refused_stream_is_sent_again_a_few_times() {
    let lifecycle = Lifecycle::new();
    let server =
        FrameServer::start(&lifecycle, |received| match (received.body.as_str(), received.connection) {
            ("twice", 2..) => created(received),
            _ => vec![Action::Refuse { stream: received.stream }],
        })
        .await;
    let upstream = server.upstream(&lifecycle).await;
    assert_eq!(send(&upstream, post(Some("good"), "twice")).await.unwrap(), StatusCode::CREATED);
    assert_eq!(server.received().len(), 3);
    let error = send(&upstream, post(Some("good"), "always")).await.unwrap_err();
    assert!(matches!(error, ForwardError::Unreachable(ConnectError::Refused { .. })), "{error}");
    assert_eq!(server.received().len(), 3 + 1 + MAX_REFUSALS);
}

/// Treats unauthenticated requests as kube-apiserver does: a 401, and a GOAWAY that refuses all later
/// streams.
fn authenticate(received: &ReceivedRequest) -> Vec<Action> {
    if received.body.starts_with("good") {
        return created(received);
    }
    let last = received.stream;
    vec![Action::GoAway { last }, Action::Respond { stream: last, status: "401" }]
}

#[tokio::test]
async fn unauthenticated_clients_have_their_own_connections() {
    let lifecycle = Lifecycle::new();
    let server = FrameServer::start(&lifecycle, authenticate).await;
    let upstream = server.upstream(&lifecycle).await;
    for (token, body, connection) in [
        // Both credentials are unverified.
        (Some("good"), "good 0", 0),
        (Some("wrong"), "bad", 0),
        (Some("good"), "good 1", 1),
        (None, "bad", 2),
        (Some("wrong"), "bad", 3),
        (Some("good"), "good 2", 1),
        (Some("also-wrong"), "bad", 4),
        (Some("wrong-again"), "bad", 5),
        (Some("also-good"), "good 3", 6),
        (Some("also-good"), "good 4", 1),
        (Some("good"), "good 5", 1),
        // A known credential that becomes invalid closes the shared connection, but only once.
        (Some("also-good"), "bad", 1),
        (Some("also-good"), "bad", 7),
        (Some("good"), "good 6", 8),
    ] {
        send(&upstream, post(token, body)).await.unwrap();
        assert_eq!(server.received().last().unwrap().connection, connection, "{token:?} {body}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unauthenticated_clients_do_not_fail_other_requests() {
    const WRITES: usize = 200;
    let lifecycle = Lifecycle::new();
    // Delay the 401 for a new invalid token until another request follows on the connection, and refuse that
    // one.
    let waiting = Mutex::new(HashMap::new());
    let processed = Arc::new(Mutex::new(Vec::new()));
    let recorder = Arc::clone(&processed);
    let script = Arc::new(move |received: &ReceivedRequest| {
        let mut waiting = waiting.lock().unwrap();
        if let Some(last) = waiting.remove(&received.connection) {
            let mut actions = vec![Action::GoAway { last }, Action::Respond { stream: last, status: "401" }];
            if received.stream < last {
                // Its stream was opened earlier and only its body ended later, so it counts as processed.
                recorder.lock().unwrap().push(received.body.clone());
                actions.extend(authenticate(received));
            }
            return actions;
        }
        if received.body == "new" {
            waiting.insert(received.connection, received.stream);
            return Vec::new();
        }
        recorder.lock().unwrap().push(received.body.clone());
        authenticate(received)
    });
    let server = FrameServer::start(&lifecycle, move |received| script(received)).await;
    let upstream = server.upstream(&lifecycle).await;
    let unauthenticated = async {
        for number in 0_usize.. {
            let wrong = format!("wrong {number}");
            for (token, body) in [(None, "bad"), (Some("wrong"), "bad"), (Some(wrong.as_str()), "new")] {
                assert_eq!(send(&upstream, post(token, body)).await.unwrap(), StatusCode::UNAUTHORIZED);
            }
        }
    };
    let callers = join_all((0..4).map(|caller| {
        let upstream = &upstream;
        async move {
            for number in 0..WRITES / 4 {
                let body = format!("good {caller} {number}");
                let status = send(upstream, post(Some("good"), body.clone())).await.unwrap();
                assert_eq!(status, StatusCode::CREATED, "{body}");
                let good = HeaderValue::from_static("Bearer good");
                let response = upstream.review(&good, "good review".into(), ANY).await.unwrap();
                assert_eq!(response.status, StatusCode::CREATED);
            }
        }
    }));
    tokio::select! {
        () = unauthenticated => unreachable!("the loop is endless"),
        _ = callers => {}
    }
    let mut writes = std::mem::take(&mut *processed.lock().unwrap());
    writes.retain(|body| body.starts_with("good ") && body != "good review");
    assert_eq!((writes.len(), writes.iter().collect::<HashSet<_>>().len()), (WRITES, WRITES), "once each");
    assert!(
        server.connections() > 3,
        "{} connections: no shared connection was closed",
        server.connections()
    );
}

#[tokio::test]
async fn a_read_on_a_connection_that_ends_and_stays_silent_is_repeated_and_a_write_is_not() {
    let lifecycle = Lifecycle::new();
    let server = FrameServer::start(&lifecycle, |received| match (received.connection, received.stream) {
        (0, 1) => Vec::new(),
        (0, 3) => vec![Action::GoAway { last: 3 }],
        _ => created(received),
    })
    .await;
    let upstream = server.upstream(&lifecycle).await;
    // Unauthenticated requests share connections across all classes of traffic.
    let read = async { upstream.forward(Request::new(RequestBody::default()), ANY).await };
    let write = async { send(&upstream, post(None, "taken")).await };
    // This request reveals that the connection is closing.
    let later = async {
        while server.received().len() < 2 {
            tokio::task::yield_now().await;
        }
        send(&upstream, post(None, "later")).await
    };
    tokio::select! {
        biased;
        (read, later) = async { tokio::join!(read, later) } => {
            assert_eq!((read.unwrap().status(), later.unwrap()), (StatusCode::CREATED, StatusCode::CREATED));
        }
        response = write => unreachable!("the server never responds to it: {response:?}"),
    }
    let received = server.received();
    assert_eq!(bodies(&received, |_| true), ["", "", "later", "taken"]);
}

#[tokio::test]
async fn a_read_and_a_review_leave_an_instance_that_has_vanished() {
    use crate::testing::{ServerProtocol, TestServer, anonymous_upstream, text};

    let lifecycle = Lifecycle::new();
    let lost = TestServer::start(&lifecycle, ServerProtocol::Plain, |_| std::future::pending()).await;
    let working =
        TestServer::start(&lifecycle, ServerProtocol::Plain, |_| async { Ok(text("working")) }).await;
    let upstream = anonymous_upstream(&lifecycle, vec![lost.url(), working.url()]).await;
    upstream.follow_readiness();
    let read = upstream.forward(Request::default(), Affinity(0));
    let token = HeaderValue::from_static("Bearer x");
    let review = upstream.review(&token, bytes::Bytes::new(), Affinity(0));
    // As beside every review for which a read waits.
    let probes = upstream.responds_after(Duration::ZERO);
    let all = Box::pin(async { tokio::join!(read, review, probes) });
    let (read, review, _) = tokio::time::timeout(Duration::from_secs(60), all).await.unwrap();
    assert_eq!(read.unwrap().status(), 200);
    assert_eq!(review.unwrap().body, "working");
}
