//! Tests of requests sent as the front proxy: their headers and connections, and those that are never sent.

use std::sync::{Arc, Mutex};

use http::StatusCode;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde_json::json;
use weir_daemon::Lifecycle;
use weir_daemon::reload::ReloadMetrics;

use super::*;
use crate::{
    BoxError, ConnectError, FrontProxyFiles,
    testing::{Peer, ServerProtocol, TestBody, TestFile, TestServer, text},
};

/// A request that the server received, with its connection and authenticated user.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Received {
    peer: Peer,
    path: String,
    user: String,
    headers: HeaderMap,
}

type RequestLog = Arc<Mutex<Vec<Received>>>;

/// A fake apiserver. If `trusts_front_proxy` is set, it trusts the front-proxy headers of a client with a certificate.
#[derive(Clone)]
struct FakeApiserver {
    log: RequestLog,
    trusts_front_proxy: bool,
    /// The statuses of the next SelfSubjectReviews, last first. Later ones get 201.
    review_failures: Arc<Mutex<Vec<StatusCode>>>,
}

impl FakeApiserver {
    async fn respond(self, request: Request<Incoming>) -> Result<Response<TestBody>, BoxError> {
        let peer: Peer = *request.extensions().get().unwrap();
        let path = request.uri().path().to_owned();
        let header = |name: &str| request.headers().get(name).map(|value| value.to_str().unwrap().to_owned());
        let authenticated = match peer.has_certificate {
            true if self.trusts_front_proxy => header("x-remote-user"),
            true => Some("front-proxy".to_owned()),
            false => header("authorization"),
        };
        let user = authenticated.unwrap_or_default();
        let headers = request.headers().clone();
        let review = json!({ "status": { "userInfo": { "username": user } } });
        self.log.lock().unwrap().push(Received { peer, path: path.clone(), user, headers });
        let _ = request.into_body().collect().await;
        if path.ends_with("/selfsubjectreviews") {
            let mut response = text(review.to_string());
            *response.status_mut() =
                self.review_failures.lock().unwrap().pop().unwrap_or(StatusCode::CREATED);
            return Ok(response);
        }
        Ok(text("answer"))
    }
}

/// An upstream configured as a front proxy, with the requests that the server received.
struct Fixture {
    upstream: Upstream,
    log: RequestLog,
    review_failures: Arc<Mutex<Vec<StatusCode>>>,
    _lifecycle: Lifecycle,
    _server: TestServer,
}

impl Fixture {
    async fn new(protocol: ServerProtocol, trusts_front_proxy: bool) -> Self {
        let lifecycle = Lifecycle::new();
        let log = RequestLog::default();
        let apiserver =
            FakeApiserver { log: log.clone(), trusts_front_proxy, review_failures: Arc::default() };
        let review_failures = apiserver.review_failures.clone();
        let server =
            TestServer::start(&lifecycle, protocol, move |request| apiserver.clone().respond(request)).await;
        let upstream = server.upstream(&lifecycle, &json!({ "token": "of-weir" })).await;
        let certificate = TestFile::new(&server.authority.client_pem);
        let key = TestFile::new(&server.authority.client_key_pem);
        let files = FrontProxyFiles {
            certificate: certificate.path.clone(),
            key: key.path.clone(),
            headers: RequestHeaders::default(),
        };
        upstream.enable_front_proxy(files, &lifecycle, &ReloadMetrics::default()).unwrap();
        Self { upstream, log, review_failures, _lifecycle: lifecycle, _server: server }
    }

    /// The requests other than SelfSubjectReviews.
    fn forwarded(&self) -> Vec<Received> {
        let log = self.log.lock().unwrap();
        log.iter().filter(|received| !received.path.ends_with("/selfsubjectreviews")).cloned().collect()
    }
}

fn bob() -> RemoteUser {
    RemoteUser::new("bob").unwrap().in_groups(["devs"]).unwrap()
}

fn request(path: &str) -> Request<RequestBody> {
    let request = Request::builder().uri(path).header("authorization", "Bearer of-bob");
    request.header("x-remote-group", "system:masters").body(RequestBody::default()).unwrap()
}

#[tokio::test]
async fn only_authenticated_users_use_front_proxy_connections() {
    for protocol in [ServerProtocol::Http2, ServerProtocol::Http1] {
        let fixture = Fixture::new(protocol, true).await;
        for _ in 0..3 {
            let response =
                fixture.upstream.forward_as(&bob(), request("/as-bob"), Affinity(0)).await.unwrap();
            response.into_body().collect().await.unwrap();
            let response = fixture.upstream.forward(request("/by-token"), Affinity(0)).await.unwrap();
            response.into_body().collect().await.unwrap();
        }
        for received in fixture.forwarded() {
            let is_fronted = received.path == "/as-bob";
            assert_eq!(received.peer.has_certificate, is_fronted, "{received:?}");
            assert_eq!(received.user, if is_fronted { "bob" } else { "Bearer of-bob" });
            if is_fronted {
                assert_eq!(received.headers.get_all("x-remote-group").iter().collect::<Vec<_>>(), ["devs"]);
                assert!(!received.headers.contains_key("authorization"));
            }
        }
        assert_eq!(fixture.forwarded().len(), 6);
        let log = fixture.log.lock().unwrap();
        let checks: Vec<_> =
            log.iter().filter(|received| received.path.ends_with("/selfsubjectreviews")).collect();
        assert_eq!(checks.len(), 1, "one check for the pooled connection: {checks:?}");
        assert!(checks[0].user.starts_with("weir:nobody:"));
        assert_eq!(checks[0].headers["x-remote-group"], "weir:front-proxy-check");
    }
}

#[tokio::test]
async fn an_upstream_that_takes_the_certificate_for_a_users_is_sent_nothing() {
    for protocol in [ServerProtocol::Http2, ServerProtocol::Http1] {
        let fixture = Fixture::new(protocol, false).await;
        let error = fixture.upstream.forward_as(&bob(), request("/as-bob"), Affinity(0)).await.unwrap_err();
        let is_untrusted = |error: &ForwardError| {
            matches!(error, ForwardError::Unreachable(ConnectError::NotFrontProxy { .. }))
        };
        assert!(is_untrusted(&error), "{error:?}");
        let error = fixture.upstream.upgrade_as(&bob(), request("/exec"), Affinity(0)).await.unwrap_err();
        assert!(is_untrusted(&error), "{error:?}");
        assert_eq!(fixture.forwarded(), []);
        fixture.upstream.forward(request("/by-token"), Affinity(0)).await.unwrap();
    }
}

#[tokio::test]
async fn a_check_that_gets_429_or_5xx_is_repeated_before_the_connection_is_used() {
    for protocol in [ServerProtocol::Http2, ServerProtocol::Http1] {
        let fixture = Fixture::new(protocol, true).await;
        *fixture.review_failures.lock().unwrap() =
            vec![StatusCode::INTERNAL_SERVER_ERROR, StatusCode::TOO_MANY_REQUESTS];
        fixture.upstream.forward_as(&bob(), request("/as-bob"), Affinity(0)).await.unwrap();
        let log = fixture.log.lock().unwrap();
        let [checks @ .., forwarded] = &log[..] else { panic!("no request") };
        assert_eq!((checks.len(), forwarded.user.as_str()), (3, "bob"), "{log:?}");
        for check in checks {
            assert!(check.path.ends_with("/selfsubjectreviews") && check.peer == forwarded.peer, "{log:?}");
        }
    }
}

#[tokio::test]
async fn a_connection_whose_check_stays_inconclusive_carries_nothing() {
    let fixture = Fixture::new(ServerProtocol::Http2, true).await;
    *fixture.review_failures.lock().unwrap() = vec![StatusCode::TOO_MANY_REQUESTS; 100];
    let error = fixture.upstream.forward_as(&bob(), request("/as-bob"), Affinity(0)).await.unwrap_err();
    assert!(matches!(error, ForwardError::Unreachable(ConnectError::Timeout { .. })), "{error:?}");
    assert_eq!(fixture.forwarded(), []);
    assert_eq!(fixture.log.lock().unwrap().len(), 4, "the attempts are bounded");

    fixture.review_failures.lock().unwrap().clear();
    fixture.upstream.forward_as(&bob(), request("/as-bob"), Affinity(0)).await.unwrap();
    assert_eq!(fixture.log.lock().unwrap().len(), 6, "another check, and the request");
}

#[tokio::test]
async fn a_repeated_check_still_detects_an_upstream_that_ignores_the_headers() {
    let fixture = Fixture::new(ServerProtocol::Http2, false).await;
    *fixture.review_failures.lock().unwrap() = vec![StatusCode::SERVICE_UNAVAILABLE];
    let error = fixture.upstream.forward_as(&bob(), request("/as-bob"), Affinity(0)).await.unwrap_err();
    assert!(matches!(error, ForwardError::Unreachable(ConnectError::NotFrontProxy { .. })), "{error:?}");
    assert_eq!(fixture.forwarded(), []);
    assert_eq!(fixture.log.lock().unwrap().len(), 2);
}

#[tokio::test]
async fn an_upgrade_has_its_own_connection_that_is_verified_first() {
    let fixture = Fixture::new(ServerProtocol::Http2, true).await;
    let response = fixture.upstream.upgrade_as(&bob(), request("/exec"), Affinity(0)).await.unwrap();
    assert_eq!(response.status(), StatusCode::OK);
    let log = fixture.log.lock().unwrap();
    let [check, exec] = &log[..] else { panic!("{log:?}") };
    assert_eq!((check.peer, exec.user.as_str()), (exec.peer, "bob"));
    assert!(check.path.ends_with("/selfsubjectreviews") && exec.peer.has_certificate);
}

#[tokio::test]
async fn without_a_front_proxy_certificate_no_user_is_forwarded() {
    let lifecycle = Lifecycle::new();
    let log = RequestLog::default();
    let apiserver =
        FakeApiserver { log: log.clone(), trusts_front_proxy: true, review_failures: Arc::default() };
    let server = TestServer::start(&lifecycle, ServerProtocol::Http2, move |request| {
        apiserver.clone().respond(request)
    })
    .await;
    let upstream = server.upstream(&lifecycle, &json!({ "token": "of-weir" })).await;
    assert!(!upstream.is_front_proxy());
    upstream.forward_as(&bob(), request("/as-bob"), Affinity(0)).await.unwrap_err();
    assert_eq!(server.connections(), 0);
}

#[tokio::test]
async fn a_subject_access_review_uses_weirs_own_credentials() {
    let fixture = Fixture::new(ServerProtocol::Http2, true).await;
    let response = fixture.upstream.review_subject("{}".into(), Affinity(0)).await.unwrap();
    assert_eq!((response.status, &response.body[..]), (StatusCode::OK, &b"answer"[..]));
    let forwarded = fixture.forwarded();
    assert_eq!(forwarded.len(), 1);
    assert_eq!(forwarded[0].path, "/apis/authorization.k8s.io/v1/subjectaccessreviews");
    assert_eq!((forwarded[0].user.as_str(), forwarded[0].peer.has_certificate), ("Bearer of-weir", false));
}

#[test]
fn a_request_without_a_user_ends_the_process_before_it_is_sent_as_the_front_proxy() {
    let names = RequestHeaders::default();
    let check = |pool_kind: PoolKind, headers: &HeaderMap| {
        std::panic::catch_unwind(|| pool_kind.assert_user(headers, Some(&names))).is_ok()
    };
    let mut headers = HeaderMap::new();
    assert!(check(PoolKind::Client, &headers) && check(PoolKind::Own, &headers));
    assert!(!check(PoolKind::FrontProxy, &headers));
    headers.insert("x-remote-user", http::HeaderValue::from_static(""));
    assert!(!check(PoolKind::FrontProxy, &headers));
    headers.insert("x-remote-user", http::HeaderValue::from_static("bob"));
    assert!(check(PoolKind::FrontProxy, &headers));
    assert!(std::panic::catch_unwind(|| PoolKind::FrontProxy.assert_user(&headers, None)).is_err());
}
