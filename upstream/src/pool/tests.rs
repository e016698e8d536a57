//! Tests of which requests share connections and concurrency limits.

mod aging;
mod refusals;

use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::{HeaderValue, Method, Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt, Full, StreamBody};
use weir_daemon::Lifecycle;

use super::*;
use crate::{
    Affinity, BoxError, ClientIdentity, ForwardError, RequestBody, Upstream,
    forward::ForwardedBody,
    testing::{Peer, ServerProtocol, TestBody, TestServer, anonymous_upstream, text},
};

const BEARER: &str = "Bearer x";

/// More than a stream's flow-control window.
const UNREAD: usize = 1 << 20;

fn request(method: Method, path: &str) -> Request<RequestBody> {
    let request = Request::builder().method(method).uri(path).header("authorization", BEARER);
    request.body(RequestBody::default()).unwrap()
}

async fn send(upstream: &Upstream, method: Method, path: &str) -> Response<ForwardedBody> {
    upstream.forward(request(method, path), Affinity(0)).await.unwrap()
}

#[tokio::test]
async fn an_instance_at_its_limit_is_skipped_but_not_suspected() {
    let lifecycle = Lifecycle::new();
    let server = TestServer::start(&lifecycle, ServerProtocol::Plain, |_| async { Ok(text("x")) }).await;
    let upstream = anonymous_upstream(&lifecycle, vec![server.url()]).await;
    let instance = Arc::clone(&upstream.instances()[0]);
    let limiter = &instance.client_pool.accepted.reads.limiter;
    let all: Vec<_> = (0..MAX_READS).map(|_| limiter.try_acquire(None).unwrap()).collect();
    let error = upstream.forward(request(Method::GET, "/"), Affinity(0)).await.unwrap_err();
    assert!(matches!(error, ForwardError::Unreachable(ConnectError::Full { .. })), "{error}");
    assert!(!instance.is_suspect());
    let anonymous = upstream.forward(Request::new(RequestBody::default()), Affinity(0)).await;
    assert!(anonymous.is_ok(), "unauthenticated clients have their own limit");
    send(&upstream, Method::POST, "/").await;
    send(&upstream, Method::GET, "/?watch=1").await;
    drop(all);
    let response = send(&upstream, Method::GET, "/").await;
    assert_eq!(limiter.in_flight(), 1, "the response holds the permit");
    drop(response);
    assert_eq!(limiter.in_flight(), 0);
}

fn key(state: CredentialState, client: Option<ClientIdentity>) -> PoolKey {
    PoolKey { state, class: TrafficClass::Reads, client }
}

#[tokio::test]
async fn as_many_accepted_reads_get_a_large_window_as_the_memory_limit_allows() {
    let lifecycle = Lifecycle::new();
    let server = TestServer::start(&lifecycle, ServerProtocol::Plain, |_| async { Ok(text("x")) }).await;
    let upstream = anonymous_upstream(&lifecycle, vec![server.url()]).await;
    upstream.allow_large_windows(Some(64 << 20));
    let instance = Arc::clone(&upstream.instances()[0]);
    let pool = &instance.client_pool;
    let check_out =
        async |key| Box::pin(pool.check_out(&instance.endpoint, key, Checkout::Reuse)).await.unwrap();
    let is_large = |taken: &PooledConnection| {
        Arc::ptr_eq(taken.connections.as_ref().unwrap(), &pool.large_reads.connections)
    };
    let read = key(CredentialState::Accepted, None);
    assert!(!is_large(&check_out(key(CredentialState::Unverified, None)).await));
    for class in [TrafficClass::Streams, TrafficClass::Gets] {
        assert!(!is_large(&check_out(PoolKey { class, ..read }).await));
    }
    let first = check_out(read).await;
    assert!(is_large(&first) && !is_large(&check_out(read).await));
    drop(first);
    assert!(is_large(&check_out(read).await));
}

/// Attributes a request to a client.
fn from_client(client: ClientIdentity, mut request: Request<RequestBody>) -> Request<RequestBody> {
    request.extensions_mut().insert(client);
    request
}

#[tokio::test]
async fn no_client_gets_more_than_its_share_of_a_class() {
    let lifecycle = Lifecycle::new();
    let server = TestServer::start(&lifecycle, ServerProtocol::Plain, |_| async { Ok(text("x")) }).await;
    let upstream = anonymous_upstream(&lifecycle, vec![server.url()]).await;
    let instance = Arc::clone(&upstream.instances()[0]);
    let greedy = ClientIdentity { credential: 1, address: 9 };
    let other = ClientIdentity { credential: 2, address: 9 };
    let forward = async |client, method, path| {
        upstream.forward(from_client(client, request(method, path)), Affinity(0)).await
    };
    let unread = |pool: &SubPool, client| {
        let acquire = || pool.try_acquire(&instance.endpoint, key(CredentialState::Accepted, Some(client)));
        (0..).map_while(|_| acquire().ok()).collect::<Vec<_>>()
    };
    let ClassPools { reads, streams, .. } = &instance.client_pool.accepted;
    let read_permits = unread(reads, greedy);
    let stream_permits = unread(streams, greedy);
    assert_eq!((read_permits.len(), stream_permits.len()), (MAX_READS / 4, MAX_STREAMED / 2));
    let error = forward(greedy, Method::GET, "/").await.unwrap_err();
    assert!(matches!(error, ForwardError::Unreachable(ConnectError::Share { .. })), "{error}");
    let _relayed_permits = unread(&instance.client_pool.relayed.authenticated, greedy);
    let tunnel =
        upstream.upgrade(from_client(greedy, request(Method::GET, "/")), Affinity(0)).await.unwrap_err();
    assert!(matches!(tunnel, ForwardError::Unreachable(ConnectError::Share { .. })), "{tunnel}");
    forward(greedy, Method::POST, "/").await.unwrap();
    let response = forward(other, Method::GET, "/").await.unwrap();
    drop((read_permits, stream_permits));
    forward(greedy, Method::GET, "/").await.unwrap();
    drop(response);
    assert_eq!((reads.limiter.in_flight(), streams.limiter.in_flight()), (0, 0));
    upstream.grow_stream_pools(2 * MAX_STREAMED);
    assert_eq!(unread(&upstream.instances()[0].client_pool.accepted.streams, greedy).len(), MAX_STREAMED);
}

#[tokio::test]
async fn unauthenticated_clients_are_limited_by_source_address() {
    let lifecycle = Lifecycle::new();
    let server = TestServer::start(&lifecycle, ServerProtocol::Plain, |_| async { Ok(text("x")) }).await;
    let upstream = anonymous_upstream(&lifecycle, vec![server.url()]).await;
    let instance = Arc::clone(&upstream.instances()[0]);
    let pool = &instance.client_pool.unauthenticated;
    let client = |credential, address| Some(ClientIdentity { credential, address });
    let acquire =
        |client| pool.try_acquire(&instance.endpoint, key(CredentialState::Unauthenticated, client));
    let permits: Vec<_> = (0..).map_while(|number| acquire(client(number, 1)).ok()).collect();
    assert_eq!(permits.len(), MAX_UNAUTHENTICATED / 4);
    let anonymous = from_client(client(0, 1).unwrap(), Request::new(RequestBody::default()));
    let error = upstream.forward(anonymous, Affinity(0)).await.unwrap_err();
    assert!(matches!(error, ForwardError::Unreachable(ConnectError::Share { .. })), "{error}");
    assert!(acquire(client(0, 2)).is_ok());
}

/// Starts a server that responds with the number of the connection.
async fn connection_echo_server(lifecycle: &Lifecycle) -> TestServer {
    TestServer::start(lifecycle, ServerProtocol::Http2, |request| async move {
        let Peer { connection, .. } = *request.extensions().get().unwrap();
        Ok(text(connection.to_string()))
    })
    .await
}

#[tokio::test]
async fn each_class_of_request_has_and_reuses_its_own_connection() {
    let lifecycle = Lifecycle::new();
    let server = connection_echo_server(&lifecycle).await;
    let upstream = server.upstream(&lifecycle, &serde_json::json!({})).await;
    let requests = [
        (Method::POST, "/api/v1/pods"),
        (Method::GET, "/api/v1/pods"),
        (Method::GET, "/api/v1/pods?watch=1"),
        (Method::DELETE, "/api/v1/pods/a"),
        (Method::GET, "/api/v1/watch/pods"),
    ];
    send(&upstream, Method::GET, "/").await;
    let mut connections = Vec::new();
    for (method, path) in requests.clone().into_iter().chain(requests) {
        let body = send(&upstream, method, path).await.into_body().collect().await.unwrap();
        connections.push(String::from_utf8(body.to_bytes().to_vec()).unwrap());
    }
    assert_eq!(
        connections,
        ["1", "2", "3", "1", "3", "1", "2", "3", "1", "3"],
        "0 served the unverified credential"
    );
    let review = upstream.review(&HeaderValue::from_static(BEARER), Bytes::new(), Affinity(0)).await.unwrap();
    assert_eq!(review.body, "4");
}

/// Starts a server with large responses to reads and small ones to writes.
async fn large_response_server(lifecycle: &Lifecycle) -> TestServer {
    TestServer::start(lifecycle, ServerProtocol::Http2, |request| async move {
        let body: TestBody = match *request.method() {
            Method::GET => {
                Full::new(Bytes::from(vec![b' '; UNREAD])).map_err(|never| match never {}).boxed_unsync()
            }
            _ => return Ok(text("written")),
        };
        Ok(Response::new(body))
    })
    .await
}

#[tokio::test]
async fn ug07_unread_responses_do_not_block_writes() {
    let lifecycle = Lifecycle::new();
    let server = large_response_server(&lifecycle).await;
    let upstream = server.upstream(&lifecycle, &serde_json::json!({})).await;
    send(&upstream, Method::POST, "/").await;
    let mut unread = Vec::new();
    for number in 0..200 {
        let path = if number % 2 == 0 { "/api/v1/pods?watch=1" } else { "/api/v1/pods" };
        unread.push(send(&upstream, Method::GET, path).await);
    }
    for _ in 0..100 {
        let written = send(&upstream, Method::POST, "/api/v1/pods").await.into_body().collect();
        let written =
            tokio::time::timeout(Duration::from_secs(20), written).await.expect("the write completes");
        assert_eq!(written.unwrap().to_bytes(), "written");
    }
    assert_eq!(
        server.connections(),
        6,
        "two for each unread class, one for writes and one for the unverified credential"
    );
    drop(unread);
}

#[tokio::test]
async fn each_open_log_has_an_http2_connection_of_its_own() {
    let lifecycle = Lifecycle::new();
    let server = TestServer::start(&lifecycle, ServerProtocol::Http2, |request| async move {
        Ok(text(format!("{:?}", request.version())))
    })
    .await;
    let upstream = server.upstream(&lifecycle, &serde_json::json!({})).await;
    let logs =
        || upstream.forward(request(Method::GET, "/api/v1/namespaces/a/pods/b/log?follow=1"), Affinity(0));
    for round in 0..2 {
        let open = [logs().await.unwrap(), logs().await.unwrap(), logs().await.unwrap()];
        assert_eq!(server.connections(), 3, "round {round}");
        for response in open {
            assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "HTTP/2.0");
        }
    }
}

#[tokio::test]
async fn unread_small_frames_do_not_end_the_connection_that_other_watches_share() {
    // Two such streams cost h2 2 × 20,000 × 248 bytes = 9.9 MB, more than half of the 16 MiB that all streams may buffer.
    const FRAMES: usize = 20_000;
    let lifecycle = Lifecycle::new();
    let finished = Arc::new(Semaphore::new(0));
    let signal = Arc::clone(&finished);
    let server = TestServer::start(&lifecycle, ServerProtocol::Http2, move |request| {
        let signal = Arc::clone(&signal);
        async move {
            if request.uri().path() != "/api/v1/watch/pods" {
                return Ok(text(request.extensions().get::<Peer>().unwrap().connection.to_string()));
            }
            let frames = stream::iter(1..=FRAMES).map(move |number| {
                signal.add_permits(usize::from(number == FRAMES));
                Ok::<_, BoxError>(Frame::data(Bytes::from_static(b"1234567\n")))
            });
            Ok(Response::new(StreamBody::new(frames).boxed_unsync()))
        }
    })
    .await;
    let upstream = server.upstream(&lifecycle, &serde_json::json!({})).await;
    let connection_of_watches = async || {
        let response = send(&upstream, Method::GET, "/api/v1/watch/nodes").await;
        response.into_body().collect().await.unwrap().to_bytes()
    };
    send(&upstream, Method::GET, "/").await;
    let before = connection_of_watches().await;
    let first = send(&upstream, Method::GET, "/api/v1/watch/pods").await;
    let second = send(&upstream, Method::GET, "/api/v1/watch/pods").await;
    let sent = tokio::time::timeout(Duration::from_secs(60), finished.acquire_many(2)).await;
    drop(sent.expect("the server sends all frames"));
    assert_eq!(connection_of_watches().await, before);
    for stalled in [first, second] {
        assert_eq!(stalled.into_body().collect().await.unwrap().to_bytes().len(), 8 * FRAMES);
    }
}

#[tokio::test]
async fn the_total_limit_is_reported_if_the_per_client_limit_is_reached_too() {
    let upstream = anonymous_upstream(&Lifecycle::new(), vec!["http://127.0.0.1:1".parse().unwrap()]).await;
    let instance = Arc::clone(&upstream.instances()[0]);
    let reads = &instance.client_pool.accepted.reads;
    let acquire = |client| reads.try_acquire(&instance.endpoint, key(CredentialState::Accepted, client));
    let greedy = Some(ClientIdentity { credential: 1, address: 9 });
    let mut permits: Vec<_> = std::iter::from_fn(|| acquire(greedy).ok()).collect();
    assert!(matches!(acquire(greedy), Err(ConnectError::Share { .. })));
    permits.extend(std::iter::from_fn(|| acquire(None).ok()));
    assert!(matches!(acquire(greedy), Err(ConnectError::Full { .. })));
    assert_eq!(permits.len(), MAX_READS);
}
