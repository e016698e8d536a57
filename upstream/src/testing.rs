//! A small test server: it listens on a free loopback port, runs the test's handler, and counts connections.

use std::convert::Infallible;
use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use rustls_pki_types::PrivatePkcs8KeyDer;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use weir_daemon::Lifecycle;

use crate::{BoxError, Origin, Upstream, UpstreamOptions};

mod frames;

pub(crate) use frames::{Action, FrameServer, ReceivedRequest};

pub(crate) type TestBody = UnsyncBoxBody<Bytes, BoxError>;

/// The server's protocol.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServerProtocol {
    Plain,
    Http2,
    Http1,
}

/// The connection details that the handler receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Peer {
    /// Counted from 0.
    pub(crate) connection: usize,
    pub(crate) has_certificate: bool,
}

/// The server's treatment of new connections, like that of a load balancer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    Serve,
    Close,
    /// Closes a connection when the admission next changes.
    CloseLater,
    Ignore,
}

pub(crate) struct TestServer {
    pub(crate) address: SocketAddr,
    pub(crate) authority: Authority,
    scheme: &'static str,
    connections: Arc<AtomicUsize>,
    pub(crate) admission: watch::Sender<Admission>,
}

/// A CA, with a server certificate and a client certificate that it has signed.
#[derive(Clone)]
pub(crate) struct Authority {
    pub(crate) ca_pem: String,
    pub(crate) server_pem: String,
    pub(crate) server_key_pem: String,
    pub(crate) client_pem: String,
    pub(crate) client_key_pem: String,
    config: Arc<ServerConfig>,
}

impl Authority {
    pub(crate) fn new(alpn: &[&str]) -> Self {
        Self::for_server("127.0.0.1", alpn)
    }

    pub(crate) fn for_server(name: &str, alpn: &[&str]) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let ca = params.self_signed(&key).unwrap();
        let issuer = Issuer::new(params, key);
        let sign = |name: &str| {
            let key = KeyPair::generate().unwrap();
            let params = CertificateParams::new([name.to_owned()]).unwrap();
            (params.signed_by(&key, &issuer).unwrap(), key)
        };
        let (server, server_key) = sign(name);
        let (client, client_key) = sign("client");
        let mut roots = RootCertStore::empty();
        roots.add(ca.der().clone()).unwrap();
        let provider = weir_daemon::tls::provider();
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider))
            .allow_unauthenticated()
            .build()
            .unwrap();
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(verifier)
            .with_single_cert(
                vec![server.der().clone()],
                PrivatePkcs8KeyDer::from(server_key.serialize_der()).into(),
            )
            .unwrap();
        config.alpn_protocols = alpn.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
        Self {
            ca_pem: ca.pem(),
            server_pem: server.pem(),
            server_key_pem: server_key.serialize_pem(),
            client_pem: client.pem(),
            client_key_pem: client_key.serialize_pem(),
            config: Arc::new(config),
        }
    }
}

impl TestServer {
    /// Serves until the lifecycle ends. A handler error breaks the connection (HTTP/1.1) or the stream
    /// (HTTP/2).
    pub(crate) async fn start<H, F>(lifecycle: &Lifecycle, protocol: ServerProtocol, handler: H) -> Self
    where
        H: Fn(Request<Incoming>) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = Result<Response<TestBody>, BoxError>> + Send + 'static,
    {
        let alpn: &[&str] =
            if protocol == ServerProtocol::Http2 { &["h2", "http/1.1"] } else { &["http/1.1"] };
        Self::start_with(lifecycle, protocol, Authority::new(alpn), handler).await
    }

    pub(crate) async fn start_with<H, F>(
        lifecycle: &Lifecycle,
        protocol: ServerProtocol,
        authority: Authority,
        handler: H,
    ) -> Self
    where
        H: Fn(Request<Incoming>) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = Result<Response<TestBody>, BoxError>> + Send + 'static,
    {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let acceptor = TlsAcceptor::from(Arc::clone(&authority.config));
        let connections = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&connections);
        let spawner = lifecycle.clone();
        let (admission, mut admissions) = watch::channel(Admission::Serve);
        lifecycle.spawn("test server", async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let connection = counted.fetch_add(1, Ordering::SeqCst);
                let admission = *admissions.borrow_and_update();
                let mut changes = admissions.clone();
                let acceptor = acceptor.clone();
                let handler = handler.clone();
                let lifecycle = spawner.clone();
                spawner.spawn("test connection", async move {
                    match admission {
                        Admission::Serve => {}
                        Admission::Close => return,
                        Admission::CloseLater => return changes.changed().await.unwrap_or_default(),
                        Admission::Ignore => std::future::pending().await,
                    }
                    if protocol == ServerProtocol::Plain {
                        let peer = Peer { connection, has_certificate: false };
                        return serve(stream, peer, handler).await;
                    }
                    let Ok(stream) = acceptor.accept(stream).await else { return };
                    let session = stream.get_ref().1;
                    let is_http2 = session.alpn_protocol() == Some(b"h2");
                    let peer = Peer { connection, has_certificate: session.peer_certificates().is_some() };
                    if is_http2 {
                        serve_http2(stream, peer, handler, lifecycle).await;
                    } else {
                        serve(stream, peer, handler).await;
                    }
                });
            }
        });
        let scheme = if protocol == ServerProtocol::Plain { "http" } else { "https" };
        Self { address, authority, scheme, connections, admission }
    }

    pub(crate) fn connections(&self) -> usize {
        self.connections.load(Ordering::SeqCst)
    }

    pub(crate) fn url(&self) -> http::Uri {
        format!("{}://{}", self.scheme, self.address).parse().unwrap()
    }

    /// A kubeconfig whose `user` is given in JSON.
    pub(crate) fn kubeconfig(&self, user: &serde_json::Value) -> String {
        use base64::Engine;
        let ca = base64::engine::general_purpose::STANDARD.encode(&self.authority.ca_pem);
        let cluster = serde_json::json!({
            "server": self.url().to_string(),
            "certificate-authority-data": if self.scheme == "https" { Some(ca) } else { None },
        });
        kubeconfig(&cluster, user)
    }

    /// An upstream of this server, with the user given in JSON.
    pub(crate) async fn upstream(&self, lifecycle: &Lifecycle, user: &serde_json::Value) -> Upstream {
        let file = TestFile::new(&self.kubeconfig(user));
        let origin = Origin::Kubeconfig { path: Some(file.path.clone()), context: None };
        Upstream::load(UpstreamOptions::new(origin, Vec::new()), lifecycle).await.unwrap()
    }
}

/// A URL that refuses connections.
pub(crate) fn closed_url() -> http::Uri {
    format!("http://{}", weir_daemon::closed_port().unwrap()).parse().unwrap()
}

/// Plain upstreams of these servers, without credentials.
pub(crate) async fn anonymous_upstream(lifecycle: &Lifecycle, urls: Vec<http::Uri>) -> Upstream {
    Upstream::load(UpstreamOptions::new(Origin::Nothing, urls), lifecycle).await.unwrap()
}

pub(crate) fn kubeconfig(cluster: &serde_json::Value, user: &serde_json::Value) -> String {
    serde_json::json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "one",
        "clusters": [{"name": "one", "cluster": cluster}],
        "users": [{"name": "one", "user": user}],
        "contexts": [{"name": "one", "context": {"cluster": "one", "user": "one"}}],
    })
    .to_string()
}

async fn serve<S, H, F>(stream: S, peer: Peer, handler: H)
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    H: Fn(Request<Incoming>) -> F + Send + 'static,
    F: Future<Output = Result<Response<TestBody>, BoxError>> + Send + 'static,
{
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(peer);
        handler(request)
    });
    let _ = http1::Builder::new()
        .timer(TokioTimer::new())
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades()
        .await;
}

async fn serve_http2<S, H, F>(stream: S, peer: Peer, handler: H, lifecycle: Lifecycle)
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    H: Fn(Request<Incoming>) -> F + Send + 'static,
    F: Future<Output = Result<Response<TestBody>, BoxError>> + Send + 'static,
{
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(peer);
        handler(request)
    });
    let executor = crate::TaskExecutor::new(lifecycle, "test stream");
    let _ = hyper::server::conn::http2::Builder::new(executor)
        .timer(TokioTimer::new())
        .max_concurrent_streams(100)
        .serve_connection(TokioIo::new(stream), service)
        .await;
}

pub(crate) fn text(text: impl Into<Bytes>) -> Response<TestBody> {
    Response::new(Full::new(text.into()).map_err(infallible).boxed_unsync())
}

/// A response whose body never arrives.
pub(crate) fn endless_response() -> Response<TestBody> {
    Response::new(PendingBody.boxed_unsync())
}

struct PendingBody;

impl http_body::Body for PendingBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<http_body::Frame<Bytes>, BoxError>>> {
        Poll::Pending
    }
}

pub(crate) fn infallible(never: Infallible) -> BoxError {
    match never {}
}

/// A temporary file, removed on drop.
pub(crate) struct TestFile {
    pub(crate) path: PathBuf,
}

impl TestFile {
    pub(crate) fn new(text: &(impl AsRef<[u8]> + ?Sized)) -> Self {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let path = std::env::temp_dir().join(format!("weir-upstream-{}-{number}", std::process::id()));
        std::fs::write(&path, text).unwrap();
        Self { path }
    }
}

impl Drop for TestFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.path);
    }
}
