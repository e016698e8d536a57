//! One listener per instance, serving HTTP/1.1 and HTTP/2 with optional TLS.
//!
//! The handle that [`Sim::serve`] returns owns every task. Dropping it stops the listener and closes all
//! connections, like a process crash.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use futures_util::{Stream, StreamExt, stream};
use http::Request;
use hyper::body::Incoming;
use hyper::rt::Executor;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use hyper_util::server::conn::auto;
use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;
use tracing::debug;

use super::access::ClientCertificate;
use super::handler;
use crate::fault::InstanceId;
use crate::sim::Sim;

/// Listener options of an instance.
#[derive(Debug, Default)]
pub struct Listen {
    /// A bound listener. Defaults to a free port on 127.0.0.1.
    pub listener: Option<TcpListener>,
    /// TLS with this configuration; its ALPN decides whether HTTP/2 is offered.
    pub tls: Option<Arc<ServerConfig>>,
}

/// A listening instance. Dropping it simulates a crash.
#[derive(Debug)]
pub struct Handle {
    addr: SocketAddr,
    tasks: TaskTracker,
    guard: DropGuard,
    go_away: watch::Sender<()>,
}

/// kube-apiserver's HTTP/2 limits.
const MAX_CONCURRENT_STREAMS: u32 = 100;
const FRAME_BYTES: u32 = 262_144;

impl Handle {
    /// The listen address.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Sends GOAWAY on every open connection, as `--goaway-chance` does. In-flight requests, including
    /// watches, continue.
    pub fn go_away(&self) {
        self.go_away.send_replace(());
    }

    /// Stops listening, closes all connections and waits for every task to exit.
    pub async fn shutdown(self) {
        let Self { tasks, guard, .. } = self;
        drop(guard);
        tasks.close();
        tasks.wait().await;
    }
}

impl Sim {
    /// Starts serving an instance.
    ///
    /// # Errors
    ///
    /// If the socket cannot be bound.
    pub async fn serve(&self, instance: usize, listen: Listen) -> io::Result<Handle> {
        let listener = match listen.listener {
            Some(listener) => listener,
            None => TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?,
        };
        let addr = listener.local_addr()?;
        let sockets = stream::unfold(listener, async |listener| Some((accept(&listener).await, listener)));
        Ok(self.serve_streams(instance, addr, listen.tls, sockets))
    }

    /// Like [`Self::serve`], with the connections of another listener at `addr`.
    pub fn serve_streams(
        &self,
        instance: usize,
        addr: SocketAddr,
        tls: Option<Arc<ServerConfig>>,
        streams: impl Stream<Item: AsyncRead + AsyncWrite + Unpin + Send + 'static> + Send + 'static,
    ) -> Handle {
        let stop = CancellationToken::new();
        let tasks = TaskTracker::new();
        let go_away = watch::Sender::new(());
        let server = Server {
            sim: self.clone(),
            id: InstanceId(instance),
            tls: tls.map(TlsAcceptor::from),
            tasks: tasks.clone(),
            go_away: go_away.clone(),
            stop: stop.clone(),
        };
        tasks.spawn(stop.clone().run_until_cancelled_owned(server.run(streams)));
        Handle { addr, tasks, guard: stop.drop_guard(), go_away }
    }
}

async fn accept(listener: &TcpListener) -> TcpStream {
    loop {
        // With Nagle's algorithm, each watch event would wait until the previous one is acknowledged.
        match listener.accept().await.and_then(|(socket, _)| socket.set_nodelay(true).map(|()| socket)) {
            Ok(socket) => return socket,
            Err(error) => debug!(%error, "accept failed"),
        }
    }
}

#[derive(Clone)]
struct Server {
    sim: Sim,
    id: InstanceId,
    tls: Option<TlsAcceptor>,
    go_away: watch::Sender<()>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl Server {
    async fn run(self, streams: impl Stream<Item: AsyncRead + AsyncWrite + Unpin + Send + 'static>) {
        let mut streams = std::pin::pin!(streams);
        while let Some(stream) = streams.next().await {
            let server = self.clone();
            self.tasks.spawn(async move {
                tokio::select! {
                    biased;
                    () = server.stop.cancelled() => {}
                    () = server.connection(stream) => {}
                }
            });
        }
    }

    async fn connection(&self, stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) {
        match &self.tls {
            None => self.serve_http(stream, None).await,
            Some(tls) => match tls.accept(stream).await {
                Ok(stream) => {
                    let client_certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
                    let client_certificate =
                        client_certificate.map(|certificate| ClientCertificate(certificate.to_vec()));
                    self.serve_http(stream, client_certificate).await;
                }
                Err(error) => debug!(%error, "tls handshake failed"),
            },
        }
    }

    async fn serve_http<S>(&self, stream: S, client_certificate: Option<ClientCertificate>)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let executor = TrackedExecutor { tasks: self.tasks.clone(), stop: self.stop.clone() };
        let mut builder = auto::Builder::new(executor);
        builder
            .http2()
            .max_concurrent_streams(MAX_CONCURRENT_STREAMS)
            .initial_stream_window_size(FRAME_BYTES)
            .max_frame_size(FRAME_BYTES);
        let sim = &self.sim;
        let id = self.id;
        let service = service_fn(|mut request: Request<Incoming>| {
            if let Some(client_certificate) = &client_certificate {
                request.extensions_mut().insert(client_certificate.clone());
            }
            handler::handle(sim.clone(), id, request)
        });
        let mut go_away = self.go_away.subscribe();
        let mut connection = std::pin::pin!(builder.serve_connection(TokioIo::new(stream), service));
        let served = tokio::select! {
            served = connection.as_mut() => served,
            _ = go_away.changed() => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };
        if let Err(error) = served {
            debug!(error, "connection ended");
        }
    }
}

/// Executor for hyper's HTTP/2 stream tasks that lets the handle track and cancel them.
#[derive(Clone)]
struct TrackedExecutor {
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl<F> Executor<F> for TrackedExecutor
where
    F: Future + Send + 'static,
    F::Output: Send,
{
    fn execute(&self, future: F) {
        let stop = self.stop.clone();
        self.tasks.spawn(async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                _ = future => {}
            }
        });
    }
}
