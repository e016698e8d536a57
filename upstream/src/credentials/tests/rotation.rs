//! Tests of connections whose certificate or CA is replaced, and of the 401s that concern weir.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use secrecy::ExposeSecret;
use serde_json::json;
use weir_daemon::{Lifecycle, reload::ReloadMetrics};

use super::{load, read};
use crate::{
    Affinity, BoxError, FailureKind, ForwardError, ForwardedBody, FrontProxyFiles, RemoteUser, RequestBody,
    RequestHeaders, Role, SendError, Upstream,
    credentials::{ReloadCause, TlsIdentity},
    error::Retired,
    request::full,
    testing::{Authority, Peer, ServerProtocol, TestBody, TestFile, TestServer, kubeconfig, text},
};

const PROTOCOLS: [ServerProtocol; 2] = [ServerProtocol::Http2, ServerProtocol::Http1];
const WRITE: &str = "/api/v1/namespaces";
const RELAYED: &str = "/api/v1/nodes/a/proxy/stats";

/// The credentials of a passed request.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Sender {
    Client,
    Weir,
    FrontProxy,
}

#[derive(Default)]
struct Apiserver {
    /// Connections with a lower number get 401.
    first_trusted: AtomicUsize,
    /// The requests that a backend has received, and denied with 401.
    denials: AtomicUsize,
}

struct Fixture {
    upstream: Upstream,
    apiserver: Arc<Apiserver>,
    server: TestServer,
    ca: TestFile,
    certificate: TestFile,
    front_proxy: TestFile,
    token: TestFile,
    _files: [TestFile; 2],
}

impl Apiserver {
    /// Responds with the number of the connection and the request's body.
    async fn respond(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<TestBody>, BoxError> {
        let (parts, body) = request.into_parts();
        let connection = parts.extensions.get::<Peer>().unwrap().connection;
        let mut body = format!("{connection}{}", read(body).await);
        let header = |name: &str| parts.headers.get(name).map(|value| value.to_str().unwrap());
        let mut status = StatusCode::CREATED;
        if connection < self.first_trusted.load(Ordering::SeqCst)
            || header("authorization") == Some("Bearer expired")
        {
            status = StatusCode::UNAUTHORIZED;
        } else if parts.uri.query() == Some("deny") {
            self.denials.fetch_add(1, Ordering::SeqCst);
            status = StatusCode::UNAUTHORIZED;
        } else if parts.uri.path().ends_with("/selfsubjectreviews") {
            body = json!({"status": {"userInfo": {"username": header("x-remote-user")}}}).to_string();
        }
        let mut response = text(body);
        *response.status_mut() = status;
        Ok(response)
    }
}

impl Fixture {
    async fn new(protocol: ServerProtocol, token: &str) -> Self {
        let lifecycle = Lifecycle::new();
        let apiserver = Arc::new(Apiserver::default());
        let handler = apiserver.clone();
        let server =
            TestServer::start(&lifecycle, protocol, move |request| handler.clone().respond(request)).await;
        let Authority { ca_pem, client_pem, client_key_pem, .. } = &server.authority;
        let [ca, certificate, front_proxy, key] =
            [ca_pem, client_pem, client_pem, client_key_pem].map(TestFile::new);
        let token = TestFile::new(token);
        let cluster = json!({"server": server.url().to_string(), "certificate-authority": ca.path});
        let user =
            json!({"client-certificate": certificate.path, "client-key": key.path, "tokenFile": token.path});
        let config = TestFile::new(&kubeconfig(&cluster, &user));
        let upstream = load(&config, &lifecycle).await;
        let files = FrontProxyFiles {
            certificate: front_proxy.path.clone(),
            key: key.path.clone(),
            headers: RequestHeaders::default(),
        };
        upstream.enable_front_proxy(files, &lifecycle, &ReloadMetrics::default()).unwrap();
        Self { upstream, apiserver, server, ca, certificate, front_proxy, token, _files: [key, config] }
    }

    fn request(&self, sender: Sender, path: &str, body: &'static str) -> Request<RequestBody> {
        let mut request = Request::post(path);
        if sender == Sender::Weir {
            let token = self.upstream.issue_loopback_token().secret();
            request = request.header("authorization", format!("Bearer {}", token.expose_secret()));
        }
        request.body(full(Bytes::from(body))).unwrap()
    }

    async fn send(
        &self,
        sender: Sender,
        path: &str,
        body: &'static str,
    ) -> Result<Response<ForwardedBody>, ForwardError> {
        let request = self.request(sender, path, body);
        if sender == Sender::FrontProxy {
            return Box::pin(self.upstream.forward_as(
                &RemoteUser::new("bob").unwrap(),
                request,
                Affinity(0),
            ))
            .await;
        }
        Box::pin(self.upstream.forward(request, Affinity(0))).await
    }

    async fn connection_of(&self, sender: Sender, path: &str) -> usize {
        read(self.send(sender, path, "").await.unwrap().into_body()).await.parse().unwrap()
    }

    /// Adds a certificate to a chain or a bundle, which stays valid, and has the kubeconfig's files read.
    async fn replace(&self, file: &TestFile) {
        let pem = std::fs::read_to_string(&file.path).unwrap() + &self.server.authority.ca_pem;
        std::fs::write(&file.path, pem).unwrap();
        assert!(self.upstream.credentials().reload(ReloadCause::Timer, 0).await);
    }

    /// Checks that replacing `file` retires the connections of `affected`, and no others.
    async fn assert_retires(&self, file: &TestFile, identity: TlsIdentity, affected: &[Sender]) {
        let senders = [Sender::Client, Sender::Weir, Sender::FrontProxy];
        let mut unread = Vec::new();
        for sender in senders {
            for path in [WRITE, RELAYED] {
                unread.push(self.send(sender, path, "").await.unwrap());
                self.connection_of(sender, path).await;
            }
        }
        let first_new = self.server.connections();
        let before = self.upstream.credentials().fingerprint(identity);
        self.replace(file).await;
        let mut tick = tokio::time::interval(std::time::Duration::from_millis(10));
        while self.upstream.credentials().fingerprint(identity) == before {
            tick.tick().await;
        }
        // The second round follows the end of the responses that were in flight.
        for _ in 0..2 {
            for sender in senders {
                for path in [WRITE, RELAYED] {
                    let is_new = self.connection_of(sender, path).await >= first_new;
                    assert_eq!(is_new, affected.contains(&sender), "{sender:?} {path}");
                }
            }
            for response in unread.drain(..) {
                read(response.into_body()).await;
            }
        }
    }
}

#[tokio::test]
async fn a_replaced_ca_retires_all_pooled_connections() {
    let fixture = Fixture::new(ServerProtocol::Http2, "valid").await;
    let all = [Sender::Client, Sender::Weir, Sender::FrontProxy];
    fixture.assert_retires(&fixture.ca, TlsIdentity::Anonymous, &all).await;
}

#[tokio::test]
async fn a_replaced_certificate_retires_only_the_connections_that_presented_it() {
    let fixture = Fixture::new(ServerProtocol::Http2, "valid").await;
    fixture.assert_retires(&fixture.certificate, TlsIdentity::Own, &[Sender::Weir]).await;
    let fixture = Fixture::new(ServerProtocol::Http2, "valid").await;
    fixture.assert_retires(&fixture.front_proxy, TlsIdentity::FrontProxy, &[Sender::FrontProxy]).await;
}

#[tokio::test]
async fn an_own_connection_sends_nothing_with_a_replaced_certificate() {
    for protocol in PROTOCOLS {
        let fixture = Fixture::new(protocol, "valid").await;
        let connection = fixture.upstream.instances()[0].connect(Role::Feed).await.unwrap();
        let open = connection.send(Request::new(Bytes::new())).await.unwrap();
        fixture.replace(&fixture.certificate).await;
        assert_eq!(read(open.into_body()).await, "0");
        assert_eq!(connection.is_closed(), protocol == ServerProtocol::Http2);
        let next = connection.send(Request::new(Bytes::new())).await;
        if connection.is_closed() {
            assert!(matches!(next, Err(SendError::Credentials(cause)) if cause.is::<Retired>()));
        } else {
            assert_eq!(read(next.unwrap().into_body()).await, "1");
        }
    }
}

#[tokio::test]
async fn a_write_on_a_connection_that_upstream_no_longer_trusts_moves_to_a_new_one() {
    for sender in [Sender::Weir, Sender::FrontProxy] {
        let fixture = Fixture::new(ServerProtocol::Http2, "valid").await;
        assert_eq!(fixture.connection_of(sender, WRITE).await, 0);
        fixture.apiserver.first_trusted.store(1, Ordering::SeqCst);
        assert_eq!(read(fixture.send(sender, WRITE, " body").await.unwrap().into_body()).await, "1 body");
    }
}

#[tokio::test]
async fn a_write_with_weirs_expired_token_is_sent_again_with_the_new_one() {
    for protocol in PROTOCOLS {
        let fixture = Fixture::new(protocol, "expired").await;
        std::fs::write(&fixture.token.path, "valid").unwrap();
        assert_eq!(fixture.send(Sender::Weir, WRITE, "body").await.unwrap().status(), 201);
    }
}

#[tokio::test]
async fn a_lasting_401_for_weir_is_an_error_and_no_response() {
    let fixture = Fixture::new(ServerProtocol::Http2, "valid").await;
    for path in [WRITE, RELAYED] {
        for sender in [Sender::Weir, Sender::FrontProxy] {
            fixture.apiserver.first_trusted.store(0, Ordering::SeqCst);
            fixture.connection_of(sender, path).await;
            fixture.apiserver.first_trusted.store(usize::MAX, Ordering::SeqCst);
            assert_eq!(fixture.send(sender, path, "").await.unwrap_err().kind(), FailureKind::Credentials);
        }
        assert_eq!(fixture.send(Sender::Client, path, "").await.unwrap().status(), 401);
    }
    let exec = fixture.request(Sender::Weir, RELAYED, "");
    assert_eq!(
        fixture.upstream.upgrade(exec, Affinity(0)).await.unwrap_err().kind(),
        FailureKind::Credentials
    );
}

#[tokio::test]
async fn the_401_of_a_backend_is_relayed_and_its_request_is_not_repeated() {
    let fixture = Fixture::new(ServerProtocol::Http2, "valid").await;
    for sender in [Sender::Client, Sender::Weir, Sender::FrontProxy] {
        for path in [WRITE, RELAYED] {
            let response = fixture.send(sender, &format!("{path}?deny"), "body").await.unwrap();
            assert_eq!(response.status(), 401);
            assert!(read(response.into_body()).await.ends_with("body"));
            assert_eq!(fixture.apiserver.denials.swap(0, Ordering::SeqCst), 1);
        }
    }
}
