//! Requests share their dials while an instance refuses connections.

use futures_util::future::join_all;

use super::*;
use crate::health::PROBE_INTERVAL;
use crate::testing::Admission;

/// Requests for different sub-pools. A log has a connection to itself.
const PATHS: [(Method, &str); 4] = [
    (Method::GET, "/"),
    (Method::PUT, "/"),
    (Method::GET, "/?watch=1"),
    (Method::GET, "/api/v1/namespaces/default/pods/a/log"),
];

async fn is_passed(upstream: &Upstream, (method, path): (Method, &str)) -> bool {
    upstream.forward(request(method, path), Affinity(0)).await.is_ok()
}

/// A server behind a load balancer without a backend, which has already failed a request and a probe.
async fn outage(lifecycle: &Lifecycle, protocol: ServerProtocol) -> (TestServer, Upstream) {
    let server = TestServer::start(lifecycle, protocol, |_| async { Ok(text("")) }).await;
    let upstream = server.upstream(lifecycle, &serde_json::json!({})).await;
    server.admission.send_replace(Admission::Close);
    assert!(!is_passed(&upstream, (Method::GET, "/")).await);
    assert_eq!(server.connections(), 2, "a load balancer may cut one connection and accept the next");
    assert!(!is_passed(&upstream, (Method::GET, "/")).await);
    assert_eq!(server.connections(), 4, "the instance is not silent yet");
    upstream.instances()[0].endpoint.start_probe(None);
    tokio::time::pause();
    tokio::time::advance(PROBE_INTERVAL).await;
    tokio::time::resume();
    (server, upstream)
}

async fn until_connections(server: &TestServer, count: usize) {
    while server.connections() < count {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_lone_request_dials_once_and_the_first_after_the_outage_passes() {
    let lifecycle = Lifecycle::new();
    let (server, upstream) = outage(&lifecycle, ServerProtocol::Http2).await;
    for request in PATHS {
        let before = server.connections();
        assert!(!is_passed(&upstream, request).await);
        assert_eq!(server.connections() - before, 1);
    }
    server.admission.send_replace(Admission::Serve);
    assert!(is_passed(&upstream, (Method::PUT, "/")).await);
}

#[tokio::test]
async fn the_requests_that_arrive_during_a_dial_share_the_next() {
    for protocol in [ServerProtocol::Http2, ServerProtocol::Http1] {
        let lifecycle = Lifecycle::new();
        let (server, upstream) = outage(&lifecycle, protocol).await;
        let before = server.connections();
        let requests = PATHS.into_iter().cycle().take(200).map(|request| is_passed(&upstream, request));
        assert_eq!(join_all(requests).await, [false; 200]);
        assert_eq!(server.connections() - before, 2);
    }
}

#[tokio::test]
async fn a_refusal_from_before_the_apiserver_was_back_fails_no_later_request() {
    let lifecycle = Lifecycle::new();
    let (server, upstream) = outage(&lifecycle, ServerProtocol::Http2).await;
    let before = server.connections();
    server.admission.send_replace(Admission::CloseLater);
    let later = async {
        until_connections(&server, before + 1).await;
        server.admission.send_replace(Admission::Serve);
        // These wait for the early request's dial, whose refusal is still on its way.
        join_all(PATHS.into_iter().cycle().take(20).map(|request| is_passed(&upstream, request))).await
    };
    let (_, later) = tokio::join!(is_passed(&upstream, (Method::GET, "/")), later);
    assert_eq!(later, [true; 20]);
}

#[tokio::test]
async fn a_dial_that_hangs_keeps_no_other_request_from_the_apiserver() {
    let lifecycle = Lifecycle::new();
    let (server, upstream) = outage(&lifecycle, ServerProtocol::Http2).await;
    let before = server.connections();
    server.admission.send_replace(Admission::Ignore);
    let later = async {
        until_connections(&server, before + 1).await;
        server.admission.send_replace(Admission::Serve);
        is_passed(&upstream, (Method::GET, "/api/v1/namespaces/default/pods/a/log")).await
    };
    tokio::select! {
        biased;
        _ = is_passed(&upstream, (Method::GET, "/")) => panic!("the later request has waited for this dial's timeout"),
        is_passed = later => assert!(is_passed),
    }
}
