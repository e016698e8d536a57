//! Tests of forwarding: choice of instance and connection, retries, and errors.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use weir_daemon::Lifecycle;

use super::ForwardedBody;
use crate::{
    Affinity, FailureKind, ForwardError, Origin, RequestBody, Upstream, UpstreamOptions,
    request::full,
    testing::{
        Peer, ServerProtocol, TestFile, TestServer, anonymous_upstream, closed_url, endless_response, text,
    },
};

const ANY: Affinity = Affinity(0);

fn request(method: Method, path: &str) -> Request<RequestBody> {
    Request::builder().method(method).uri(path).body(RequestBody::default()).unwrap()
}

async fn read(response: Response<ForwardedBody>) -> String {
    String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().to_vec()).unwrap()
}

/// Starts a server that responds with its name.
async fn named_server(lifecycle: &Lifecycle, name: &'static str) -> TestServer {
    TestServer::start(lifecycle, ServerProtocol::Plain, move |_| async move { Ok(text(name)) }).await
}

/// Reads each request and breaks the connection.
async fn breaking_server(lifecycle: &Lifecycle) -> (TestServer, Arc<AtomicUsize>) {
    let requests = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&requests);
    let server = TestServer::start(lifecycle, ServerProtocol::Plain, move |request| {
        let counted = Arc::clone(&counted);
        async move {
            request.into_body().collect().await?;
            counted.fetch_add(1, Ordering::SeqCst);
            Err("broken on purpose".into())
        }
    })
    .await;
    (server, requests)
}

async fn upstream_of(lifecycle: &Lifecycle, servers: &[&TestServer]) -> Upstream {
    anonymous_upstream(lifecycle, servers.iter().map(|server| server.url()).collect()).await
}

#[tokio::test]
async fn an_unreachable_instance_is_skipped_even_by_writes() {
    let lifecycle = Lifecycle::new();
    let good = named_server(&lifecycle, "good").await;
    let upstream = anonymous_upstream(&lifecycle, vec![closed_url(), good.url()]).await;
    for method in [Method::POST, Method::GET, Method::DELETE] {
        let response = upstream.forward(request(method, "/"), ANY).await.unwrap();
        assert_eq!(read(response).await, "good");
    }
    assert_eq!(
        upstream.instances_by_preference(ANY)[0].name(),
        good.address.to_string(),
        "the suspect comes last"
    );
}

/// An address that drops its first connection and relays the others to a server.
async fn relay_dropping_first(lifecycle: &Lifecycle, server: &TestServer) -> http::Uri {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let to = server.address;
    let spawner = lifecycle.clone();
    lifecycle.spawn("relay", async move {
        drop(listener.accept().await.unwrap());
        loop {
            let (mut client, _) = listener.accept().await.unwrap();
            spawner.spawn("relayed", async move {
                let mut server = tokio::net::TcpStream::connect(to).await.unwrap();
                let _ = tokio::io::copy_bidirectional(&mut client, &mut server).await;
            });
        }
    });
    url.parse().unwrap()
}

#[tokio::test]
async fn a_connection_attempt_that_a_balancer_cuts_is_retried() {
    let lifecycle = Lifecycle::new();
    for (name, is_first) in [("first", true), ("last", false)] {
        let good =
            TestServer::start(&lifecycle, ServerProtocol::Http2, move |_| async move { Ok(text(name)) })
                .await;
        let relay = relay_dropping_first(&lifecycle, &good).await;
        let closed = closed_url();
        let closed = format!("https://{}", closed.authority().unwrap()).parse().unwrap();
        let urls = if is_first { vec![relay, closed] } else { vec![closed, relay] };
        let file = TestFile::new(&good.kubeconfig(&serde_json::json!({})));
        let origin = Origin::Kubeconfig { path: Some(file.path.clone()), context: None };
        let upstream = Upstream::load(UpstreamOptions::new(origin, urls), &lifecycle).await.unwrap();
        let response = upstream.forward(request(Method::POST, "/"), ANY).await.unwrap();
        assert_eq!(read(response).await, name);
    }
}

#[tokio::test]
async fn without_a_reachable_instance_the_error_is_unreachable() {
    let lifecycle = Lifecycle::new();
    let upstream = anonymous_upstream(&lifecycle, vec![closed_url(), closed_url()]).await;
    let error = upstream.forward(request(Method::POST, "/"), ANY).await.unwrap_err();
    assert!(matches!(error, ForwardError::Unreachable(_)));
    assert_eq!(error.kind(), FailureKind::Connect);
    let error = upstream.upgrade(request(Method::POST, "/"), ANY).await.unwrap_err();
    assert!(matches!(error, ForwardError::Unreachable(_)));
}

#[tokio::test]
async fn a_lost_read_goes_to_another_instance_once() {
    let lifecycle = Lifecycle::new();
    let (bad, requests) = breaking_server(&lifecycle).await;
    let good = named_server(&lifecycle, "good").await;
    let upstream = upstream_of(&lifecycle, &[&bad, &good]).await;
    assert_eq!(read(upstream.forward(request(Method::GET, "/"), ANY).await.unwrap()).await, "good");
    assert_eq!(requests.load(Ordering::SeqCst), 1);

    let alone = upstream_of(&lifecycle, &[&bad]).await;
    let error = alone.forward(request(Method::HEAD, "/"), ANY).await.unwrap_err();
    assert_eq!(error.kind(), FailureKind::Closed);
    assert_eq!(requests.load(Ordering::SeqCst), 3, "once more on the same instance, then no more");
}

#[tokio::test]
async fn pf01_a_lost_write_is_never_sent_again() {
    let lifecycle = Lifecycle::new();
    let (bad, requests) = breaking_server(&lifecycle).await;
    let good = named_server(&lifecycle, "good").await;
    let upstream = upstream_of(&lifecycle, &[&bad, &good]).await;
    for method in [Method::POST, Method::PUT, Method::PATCH, Method::DELETE] {
        let error = upstream.forward(request(method, "/"), ANY).await.unwrap_err();
        assert!(matches!(error, ForwardError::Broken(_)));
    }
    let with_body = Request::get("/").body(full(Bytes::from_static(b"x"))).unwrap();
    assert!(upstream.forward(with_body, ANY).await.is_err(), "a GET with a body is not retried either");
    assert_eq!(requests.load(Ordering::SeqCst), 5);
    assert_eq!(good.connections(), 0);
}

#[tokio::test]
async fn requests_of_one_affinity_stay_on_one_instance() {
    let lifecycle = Lifecycle::new();
    let one = named_server(&lifecycle, "one").await;
    let two = named_server(&lifecycle, "two").await;
    let upstream = upstream_of(&lifecycle, &[&one, &two]).await;
    for (affinity, name) in [(0, "one"), (1, "two"), (2, "one"), (u64::MAX, "two")] {
        for _ in 0..2 {
            let response = upstream.forward(request(Method::GET, "/"), Affinity(affinity)).await.unwrap();
            assert_eq!(read(response).await, name);
        }
    }
}

#[tokio::test]
async fn streams_fill_a_connection_up_to_the_limit_and_then_the_next() {
    let lifecycle = Lifecycle::new();
    let server = TestServer::start(&lifecycle, ServerProtocol::Http2, |request| async move {
        let peer = *request.extensions().get::<Peer>().unwrap();
        let mut response = endless_response();
        response.headers_mut().insert("connection-number", peer.connection.into());
        Ok(response)
    })
    .await;
    let upstream = server.upstream(&lifecycle, &json!({})).await;
    let mut watches = Vec::new();
    for _ in 0..crate::pool::connections::MAX_STREAMS + 1 {
        watches.push(upstream.forward(request(Method::GET, "/"), ANY).await.unwrap());
    }
    let number = |response: &Response<ForwardedBody>| response.headers()["connection-number"].clone();
    assert_eq!(number(&watches[0]), "0");
    assert_eq!(number(watches.last().unwrap()), "1");
    assert_eq!(server.connections(), 2);
    drop(watches.remove(0));
    let next = upstream.forward(request(Method::GET, "/"), ANY).await.unwrap();
    assert_eq!(number(&next), "0", "a stream slot is free again");
}

#[tokio::test]
async fn a_burst_shares_the_connection_that_its_first_request_opens() {
    let lifecycle = Lifecycle::new();
    let server = TestServer::start(&lifecycle, ServerProtocol::Http2, |_| async move { Ok(text("x")) }).await;
    let upstream = server.upstream(&lifecycle, &json!({})).await;
    let burst = (0..20).map(|_| upstream.forward(request(Method::GET, "/"), ANY));
    for response in futures_util::future::join_all(burst).await {
        assert_eq!(read(response.unwrap()).await, "x");
    }
    assert_eq!(server.connections(), 1);
}

#[tokio::test]
async fn an_http1_connection_is_reused_after_its_response_was_read() {
    let lifecycle = Lifecycle::new();
    let server = named_server(&lifecycle, "x").await;
    let upstream = upstream_of(&lifecycle, &[&server]).await;
    for _ in 0..50 {
        read(upstream.forward(request(Method::GET, "/"), ANY).await.unwrap()).await;
    }
    assert!(server.connections() < 50, "{} connections for 50 requests", server.connections());
}

#[tokio::test]
async fn a_review_is_sent_with_the_callers_authorization_header() {
    let lifecycle = Lifecycle::new();
    let server = TestServer::start(&lifecycle, ServerProtocol::Http2, |request| async move {
        let (parts, body) = request.into_parts();
        let header = |name| parts.headers[name].to_str().unwrap().to_owned();
        let body = body.collect().await?.to_bytes();
        let mut response = text(format!(
            "{} {} {} {} {}",
            parts.method,
            parts.uri.path(),
            header(header::AUTHORIZATION),
            header(header::USER_AGENT),
            String::from_utf8_lossy(&body)
        ));
        *response.status_mut() = StatusCode::CREATED;
        Ok(response)
    })
    .await;
    let upstream = server.upstream(&lifecycle, &json!({"token": "weirs-own"})).await;
    let caller = HeaderValue::from_static("bearer callers");
    let response = upstream.review(&caller, Bytes::from_static(b"{}"), ANY).await.unwrap();
    assert_eq!(response.status, StatusCode::CREATED);
    let version = env!("CARGO_PKG_VERSION");
    assert_eq!(
        response.body,
        format!(
            "POST /apis/authorization.k8s.io/v1/selfsubjectaccessreviews bearer callers weir/{version} (review) {{}}"
        )
    );
}

#[tokio::test]
async fn a_review_is_retried_once_and_has_a_timeout() {
    let lifecycle = Lifecycle::new();
    let (bad, requests) = breaking_server(&lifecycle).await;
    let good = named_server(&lifecycle, "good").await;
    let upstream = upstream_of(&lifecycle, &[&bad, &good]).await;
    let caller = HeaderValue::from_static("Bearer x");
    let response = upstream.review(&caller, Bytes::from_static(b"{}"), ANY).await.unwrap();
    assert_eq!((response.body.as_ref(), requests.load(Ordering::SeqCst)), (&b"good"[..], 1));

    let silent =
        TestServer::start(&lifecycle, ServerProtocol::Plain, |_| async move { Ok(endless_response()) }).await;
    let upstream = upstream_of(&lifecycle, &[&silent]).await;
    // Connect before pausing time, so that only the response can time out.
    let watch = upstream.forward(request(Method::GET, "/"), ANY).await.unwrap();
    tokio::time::pause();
    let error = upstream.review(&caller, Bytes::new(), ANY).await.unwrap_err();
    assert_eq!(error.kind(), FailureKind::Timeout);
    drop(watch);
}

#[tokio::test]
async fn an_upgrade_has_its_own_http1_connection_and_only_a_101_is_one() {
    let lifecycle = Lifecycle::new();
    let spawner = lifecycle.clone();
    let server = TestServer::start(&lifecycle, ServerProtocol::Http2, move |mut request| {
        let spawner = spawner.clone();
        async move {
            assert_eq!(request.version(), http::Version::HTTP_11);
            if request.uri().path() == "/no" {
                let mut refused = text("no upgrade");
                *refused.status_mut() = StatusCode::FORBIDDEN;
                return Ok(refused);
            }
            let upgraded = hyper::upgrade::on(&mut request);
            spawner.spawn("echo", async move {
                let (mut read, mut write) = tokio::io::split(TokioIo::new(upgraded.await.unwrap()));
                tokio::io::copy(&mut read, &mut write).await.unwrap();
                write.shutdown().await.unwrap();
            });
            let mut response = text("");
            *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
            response.headers_mut().insert(header::UPGRADE, HeaderValue::from_static("echo"));
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
            Ok(response)
        }
    })
    .await;
    let upstream = server.upstream(&lifecycle, &json!({})).await;
    let upgrade_request = |path: &str| {
        let mut request = request(Method::GET, path);
        request.headers_mut().insert(header::UPGRADE, HeaderValue::from_static("echo"));
        request.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
        request
    };
    let refused = upstream.upgrade(upgrade_request("/no"), ANY).await.unwrap();
    assert_eq!(refused.status(), StatusCode::FORBIDDEN);
    assert_eq!(read(refused).await, "no upgrade");

    let mut response = upstream.upgrade(upgrade_request("/yes"), ANY).await.unwrap();
    assert_eq!(response.status(), StatusCode::SWITCHING_PROTOCOLS);
    let mut tunnel = TokioIo::new(hyper::upgrade::on(&mut response).await.unwrap());
    tunnel.write_all(b"hello").await.unwrap();
    tunnel.shutdown().await.unwrap();
    let mut echoed = String::new();
    tunnel.read_to_string(&mut echoed).await.unwrap();
    assert_eq!(echoed, "hello", "the other direction still works after a half-close");
}
