//! Test fixtures: scripted upstreams, raw HTTP/1.1 clients, and a passthrough between them on a loopback
//! port.

use std::{
    convert::Infallible,
    future::Future,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use http::{Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::{
    body::Incoming,
    client::conn::http2::SendRequest,
    server::conn::{http1, http2},
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::mpsc,
};
use tokio_rustls::TlsAcceptor;
use weir_daemon::{Lifecycle, tls::ServerTls};
use weir_upstream::{BoxError, Origin, RequestBody, TaskExecutor, Upstream, UpstreamOptions};

use crate::drain::Drain;
use crate::pass::Pass;
use crate::passthrough::{ConnectionPermits, Passthrough, boxed_body};

/// A timeout that only a hung test reaches.
const DEADLINE: Duration = Duration::from_secs(10);

/// The time within which closing one side must reach the other.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) type BodySender = mpsc::Sender<Result<Frame<Bytes>, BoxError>>;

/// A scripted upstream.
pub(super) struct ScriptedUpstream {
    pub(super) url: http::Uri,
    requests: Arc<AtomicUsize>,
}

/// A client that writes and reads HTTP/1.1 by hand.
pub(super) struct RawClient(TcpStream);

/// A body that the test feeds frame by frame. It ends when the sender is dropped or sends an error.
pub(super) fn channel_body() -> (BodySender, RequestBody) {
    let (sender, mut receiver) = mpsc::channel(4);
    let frames = futures_util::stream::poll_fn(move |context| receiver.poll_recv(context));
    (sender, StreamBody::new(frames).boxed_unsync())
}

impl ScriptedUpstream {
    /// HTTP/1.1 without TLS. An error of the handler breaks the connection.
    pub(super) async fn http1<H, F>(lifecycle: &Lifecycle, handler: H) -> Self
    where
        H: Fn(Request<Incoming>) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = Result<Response<RequestBody>, BoxError>> + Send + 'static,
    {
        let (listener, address) = bind().await;
        let (requests, service) = counted(handler);
        let spawner = lifecycle.clone();
        lifecycle.spawn("scripted upstream", async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let service = service.clone();
                spawner.spawn("scripted connection", async move {
                    let service = service_fn(service);
                    let connection = http1::Builder::new().serve_connection(TokioIo::new(stream), service);
                    let _ = connection.with_upgrades().await;
                });
            }
        });
        Self { url: format!("http://{address}").parse().unwrap(), requests }
    }

    /// HTTP/2 over TLS.
    pub(super) async fn http2<H, F>(lifecycle: &Lifecycle, handler: H) -> Self
    where
        H: Fn(Request<Incoming>) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = Result<Response<RequestBody>, BoxError>> + Send + 'static,
    {
        let (listener, address) = bind().await;
        let acceptor = TlsAcceptor::from(ServerTls::self_signed().unwrap().config);
        let (requests, service) = counted(handler);
        let spawner = lifecycle.clone();
        lifecycle.spawn("scripted upstream", async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let stream = acceptor.accept(stream).await.unwrap();
                assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
                let service = service.clone();
                let executor = TaskExecutor::new(spawner.clone(), "scripted stream");
                spawner.spawn("scripted connection", async move {
                    let service = service_fn(service);
                    let builder = http2::Builder::new(executor);
                    let _ = builder.serve_connection(TokioIo::new(stream), service).await;
                });
            }
        });
        Self { url: format!("https://{address}").parse().unwrap(), requests }
    }

    /// Reads one request's headers, hands them to the test, writes `response` and closes.
    pub(super) async fn raw(lifecycle: &Lifecycle, response: &'static str) -> (Self, mpsc::Receiver<String>) {
        let (listener, address) = bind().await;
        let (heads, seen) = mpsc::channel(8);
        let requests = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&requests);
        lifecycle.spawn("raw upstream", async move {
            loop {
                let mut client = RawClient(listener.accept().await.unwrap().0);
                let head = client.head().await;
                counted.fetch_add(1, Ordering::SeqCst);
                heads.send(head).await.unwrap();
                client.write(response).await;
            }
        });
        (Self { url: format!("http://{address}").parse().unwrap(), requests }, seen)
    }

    /// Like `raw`, but keeps each connection open, and also hands the test all further bytes until it closes.
    pub(super) async fn recording(
        lifecycle: &Lifecycle,
        response: &'static str,
    ) -> (Self, mpsc::Receiver<(String, String)>) {
        let (listener, address) = bind().await;
        let (seen, all) = mpsc::channel(8);
        let requests = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&requests);
        let spawner = lifecycle.clone();
        lifecycle.spawn("recording upstream", async move {
            loop {
                let mut client = RawClient(listener.accept().await.unwrap().0);
                let counted = Arc::clone(&counted);
                let seen = seen.clone();
                spawner.spawn("recorded connection", async move {
                    let head = client.head().await;
                    counted.fetch_add(1, Ordering::SeqCst);
                    client.write(response).await;
                    let _ = seen.send((head, client.rest().await)).await;
                });
            }
        });
        (Self { url: format!("http://{address}").parse().unwrap(), requests }, all)
    }

    pub(super) fn requests(&self) -> usize {
        self.requests.load(Ordering::SeqCst)
    }
}

fn counted<H, F>(
    handler: H,
) -> (Arc<AtomicUsize>, impl Fn(Request<Incoming>) -> F + Clone + Send + Sync + 'static)
where
    H: Fn(Request<Incoming>) -> F + Clone + Send + Sync + 'static,
{
    let requests = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&requests);
    let service = move |request| {
        counter.fetch_add(1, Ordering::SeqCst);
        handler(request)
    };
    (requests, service)
}

pub(super) fn text(text: &'static str) -> RequestBody {
    Full::new(Bytes::from_static(text.as_bytes())).map_err(|never| match never {}).boxed_unsync()
}

pub(super) async fn bind() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// An upstream client that skips certificate verification.
pub(super) async fn upstream(lifecycle: &Lifecycle, urls: Vec<http::Uri>) -> Upstream {
    static COUNT: AtomicUsize = AtomicUsize::new(0);
    let number = COUNT.fetch_add(1, Ordering::Relaxed);
    let path = std::env::temp_dir().join(format!("weir-passthrough-{}-{number}", std::process::id()));
    let cluster = r#"{"server": "https://127.0.0.1:1", "insecure-skip-tls-verify": true}"#;
    let text = format!(
        r#"{{"apiVersion": "v1", "kind": "Config", "current-context": "one",
        "clusters": [{{"name": "one", "cluster": {cluster}}}],
        "users": [{{"name": "one", "user": {{"token": "of-weir"}}}}],
        "contexts": [{{"name": "one", "context": {{"cluster": "one", "user": "one"}}}}]}}"#
    );
    std::fs::write(&path, text).unwrap();
    let origin = Origin::Kubeconfig { path: Some(path.clone()), context: None };
    let upstream = Upstream::load(UpstreamOptions::new(origin, urls), lifecycle).await.unwrap();
    std::fs::remove_file(path).unwrap();
    upstream
}

/// The passthrough in front of these upstreams, speaking HTTP/1.1 or HTTP/2 by prior knowledge.
pub(super) async fn start_proxy(lifecycle: &Lifecycle, urls: Vec<http::Uri>) -> SocketAddr {
    let (listener, address) = bind().await;
    let passthrough = Passthrough::new(upstream(lifecycle, urls).await, lifecycle.clone(), Drain::new());
    serve(lifecycle, listener, passthrough);
    address
}

pub(super) fn serve(lifecycle: &Lifecycle, listener: TcpListener, passthrough: Passthrough) {
    serve_with_permits(lifecycle, listener, Arc::new(()), passthrough);
}

/// Like `serve`, but each connection holds a clone of `permits`.
pub(super) fn serve_with_permits(
    lifecycle: &Lifecycle,
    listener: TcpListener,
    permits: Arc<()>,
    passthrough: Passthrough,
) {
    let spawner = lifecycle.clone();
    lifecycle.spawn("front", async move {
        loop {
            let (stream, peer) = listener.accept().await.unwrap();
            let passthrough = passthrough.clone();
            let connection_permits = ConnectionPermits::new(permits.clone());
            let executor = TaskExecutor::new(spawner.clone(), "front stream");
            spawner.spawn("front connection", async move {
                let mut preface = [0; 3];
                stream.peek(&mut preface).await.unwrap();
                let service = service_fn(move |mut request: Request<Incoming>| {
                    let passthrough = passthrough.clone();
                    request.extensions_mut().insert(connection_permits.clone());
                    request.extensions_mut().insert(crate::passthrough::PeerAddress(peer.ip()));
                    async move {
                        Ok::<_, Infallible>(
                            passthrough.forward(request.map(boxed_body), Pass::NotMirrored).await,
                        )
                    }
                });
                let stream = TokioIo::new(stream);
                if &preface == b"PRI" {
                    let mut builder = http2::Builder::new(executor);
                    let _ = builder.max_header_list_size(1 << 20).serve_connection(stream, service).await;
                } else {
                    let mut builder = http1::Builder::new();
                    let connection = builder.timer(TokioTimer::new()).serve_connection(stream, service);
                    let _ = connection.with_upgrades().await;
                }
            });
        }
    });
}

/// An HTTP/2 client of the front.
pub(super) async fn http2_client(lifecycle: &Lifecycle, address: SocketAddr) -> SendRequest<RequestBody> {
    let stream = TcpStream::connect(address).await.unwrap();
    let executor = TaskExecutor::new(lifecycle.clone(), "client stream");
    let (sender, connection) =
        hyper::client::conn::http2::handshake(executor, TokioIo::new(stream)).await.unwrap();
    lifecycle.spawn("client", async move {
        let _ = connection.await;
    });
    sender
}

impl RawClient {
    pub(super) async fn connect(address: SocketAddr) -> Self {
        Self(TcpStream::connect(address).await.unwrap())
    }

    pub(super) async fn write(&mut self, text: &str) {
        self.0.write_all(text.as_bytes()).await.unwrap();
    }

    pub(super) async fn close_write(&mut self) {
        self.0.shutdown().await.unwrap();
    }

    /// Reads the headers, including the empty line.
    pub(super) async fn head(&mut self) -> String {
        self.until("\r\n\r\n").await
    }

    pub(super) async fn until(&mut self, end: &str) -> String {
        let mut text = Vec::new();
        while !text.ends_with(end.as_bytes()) {
            let byte = within(self.0.read_u8()).await;
            let byte =
                byte.unwrap_or_else(|error| panic!("{error} after {:?}", String::from_utf8_lossy(&text)));
            text.push(byte);
        }
        String::from_utf8(text).unwrap()
    }

    /// Reads until the connection closes or fails.
    pub(super) async fn rest(&mut self) -> String {
        let mut text = Vec::new();
        let _ = within(self.0.read_to_end(&mut text)).await;
        String::from_utf8_lossy(&text).into_owned()
    }
}

/// Awaits a future with the clock capped at one second from now. A busy machine may take longer in real time,
/// but no later timer fires.
pub(super) async fn within_a_second<T>(future: impl Future<Output = T>) -> T {
    tokio::time::pause();
    let started_at = Instant::now();
    let clock = async {
        let mut advanced = Duration::ZERO;
        while started_at.elapsed() < DEADLINE {
            let now = started_at.elapsed().min(CLOSE_TIMEOUT);
            tokio::time::advance(now - advanced).await;
            advanced = now;
        }
    };
    let output = tokio::select! {
        biased;
        output = future => output,
        () = clock => panic!("timed out after one second"),
    };
    tokio::time::resume();
    output
}

/// Awaits a future with a timeout.
pub(super) async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(DEADLINE, future).await.expect("the future completes before the timeout")
}
