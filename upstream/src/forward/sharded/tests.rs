//! Tests of the checks for `shardSelector`, against servers with and without the feature.

use std::sync::{Arc, Mutex};

use http::{Method, Request, StatusCode};
use hyper::body::Incoming;
use weir_daemon::Lifecycle;

use crate::testing::{Peer, ServerProtocol, TestServer, anonymous_upstream, text};
use crate::{
    Affinity, BoxError, ForwardError, MustBeFiltered, RequestBody, SelectorIgnored, ShardSupport, Upstream,
};

/// The status and body for a connection's number and a URI.
type Script = fn(usize, &str) -> (u16, &'static str);
/// The method and connection of each request.
type Log = Arc<Mutex<Vec<(Method, usize)>>>;

const SHARDED: (u16, &str) = (200, r#"{"metadata":{"shardInfo":{"selector":"s"}},"items":[]}"#);
const PLAIN: (u16, &str) = (200, r#"{"metadata":{},"items":[]}"#);
const FORBIDDEN: (u16, &str) = (403, "{}");

async fn start(lifecycle: &Lifecycle, scripts: &[Script]) -> (Upstream, Log) {
    let log = Log::default();
    let mut urls = Vec::new();
    for &script in scripts {
        let log = log.clone();
        let handler = move |request: Request<Incoming>| {
            let connection = request.extensions().get::<Peer>().unwrap().connection;
            log.lock().unwrap().push((request.method().clone(), connection));
            let (status, body) = script(connection, &request.uri().to_string());
            let mut response = text(body);
            *response.status_mut() = StatusCode::from_u16(status).unwrap();
            std::future::ready(Ok::<_, BoxError>(response))
        };
        urls.push(TestServer::start(lifecycle, ServerProtocol::Plain, handler).await.url());
    }
    (anonymous_upstream(lifecycle, urls).await, log)
}

async fn delete(upstream: &Upstream) -> Option<u16> {
    let request = Request::delete("/api/v1/namespaces/a/pods?shardSelector=s").body(RequestBody::default());
    match Box::pin(upstream.delete_shard(None, request.unwrap(), Affinity(0))).await {
        // The proxy responds with 503, so that the client tries again.
        Err(ForwardError::Unreachable(_)) => Some(503),
        response => response.unwrap().map(|response| response.status().as_u16()),
    }
}

#[tokio::test]
async fn every_instance_must_return_shard_info() {
    let lifecycle = Lifecycle::new();
    let new: Script = |_, _| SHARDED;
    let old: Script = |_, _| PLAIN;
    let failing: Script = |_, _| (503, "{}");
    let forbidding: Script = |_, _| FORBIDDEN;
    let only_pods: Script = |_, uri| if uri.contains("/pods?") { SHARDED } else { FORBIDDEN };
    for (scripts, expected) in [
        ([new, only_pods], ShardSupport::Honoured),
        ([new, old], ShardSupport::Ignored),
        ([failing, old], ShardSupport::Ignored),
        ([new, failing], ShardSupport::Unknown),
        ([new, forbidding], ShardSupport::Forbidden),
    ] {
        let (upstream, _) = start(&lifecycle, &scripts).await;
        assert_eq!(upstream.shard_support().await, expected);
    }
}

#[tokio::test]
async fn a_deletion_is_sent_only_on_a_connection_that_has_shown_the_feature() {
    // A load balancer, whose first connection reaches a new apiserver and whose second reaches an old one.
    let balanced: Script = |connection, _| if connection == 0 { SHARDED } else { PLAIN };
    let lifecycle = Lifecycle::new();
    let (upstream, log) = start(&lifecycle, &[balanced]).await;
    assert_eq!(delete(&upstream).await, Some(200));
    assert_eq!(delete(&upstream).await, None);
    let expected = [(Method::GET, 0), (Method::DELETE, 0), (Method::GET, 1), (Method::GET, 1)];
    assert_eq!(*log.lock().unwrap(), expected);
}

#[tokio::test]
async fn custom_resources_show_the_feature_by_rejecting_a_malformed_selector() {
    let lifecycle = Lifecycle::new();
    let custom: Script = |_, uri| match uri.ends_with("malformed") {
        true => (500, r#"{"message":"invalid shard selector: no"}"#),
        false => PLAIN,
    };
    let failing: Script =
        |_, uri| if uri.ends_with("malformed") { (500, r#"{"message":"etcd is down"}"#) } else { PLAIN };
    let forbidding: Script = |_, _| FORBIDDEN;
    for (script, status, is_sent) in
        [(custom, Some(200), true), (failing, Some(503), false), (forbidding, Some(403), false)]
    {
        let (upstream, log) = start(&lifecycle, &[script]).await;
        assert_eq!(delete(&upstream).await, status);
        assert_eq!(log.lock().unwrap().contains(&(Method::DELETE, 0)), is_sent);
    }
}

#[tokio::test]
async fn watches_share_one_check_of_their_connection_and_are_not_sent_unless_it_passes() {
    // The response to a check, the checks and watches that three watches then cause, and their result.
    for (response, expected, result) in [
        (Some(SHARDED), (1..=1, 3), "200"),
        (Some(PLAIN), (2..=2, 0), "withheld"),
        (Some(FORBIDDEN), (3..=3, 0), "withheld after 403"),
        (Some((403, "<html>")), (3..=3, 0), "403"),
        (Some((429, "{}")), (3..=3, 0), "429"),
        (Some((503, "{}")), (3..=3, 0), "503"),
        (None, (1..=3, 0), "timeout"),
    ] {
        let lifecycle = Lifecycle::new();
        let log = Arc::new(Mutex::new(Vec::new()));
        let requests = log.clone();
        let handler = move |request: Request<Incoming>| {
            requests.lock().unwrap().push(request.uri().query().unwrap().contains("watch"));
            async move {
                let Some((status, body)) = response else { return std::future::pending().await };
                let mut response = text(body);
                *response.status_mut() = StatusCode::from_u16(status).unwrap();
                if body.starts_with('{') {
                    response.headers_mut().insert("audit-id", http::HeaderValue::from_static("1"));
                }
                Ok(response)
            }
        };
        let server = TestServer::start(&lifecycle, ServerProtocol::Http2, handler).await;
        let upstream = server.upstream(&lifecycle, &serde_json::json!({})).await;
        let watch = |_| {
            let request = Request::get("/api/v1/pods?watch=1&shardSelector=s")
                .extension(MustBeFiltered { collection: "/api/v1/pods".to_owned() });
            upstream.forward(request.body(RequestBody::default()).unwrap(), Affinity(0))
        };
        for forwarded in futures_util::future::join_all((0..3).map(watch)).await {
            let forwarded = match forwarded {
                Ok(response) => response.status().as_str().to_owned(),
                Err(ForwardError::Timeout) => "timeout".to_owned(),
                Err(ForwardError::Response(cause)) => {
                    match cause.downcast::<SelectorIgnored>().unwrap().refusal {
                        Some(status) => format!("withheld after {}", status.as_str()),
                        None => "withheld".to_owned(),
                    }
                }
                Err(error) => panic!("{error}"),
            };
            assert_eq!(forwarded, result);
        }
        let count = |is_watch| log.lock().unwrap().iter().filter(|logged| **logged == is_watch).count();
        assert!(expected.0.contains(&count(false)) && count(true) == expected.1, "{response:?} {log:?}");
        assert_eq!(server.connections(), 1);
    }
}
