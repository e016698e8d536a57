//! A scripted upstream over TLS and HTTP/2. The simulated apiserver parses, merges and stores each write,
//! which costs more than weir's own work; this server only copies bytes. It serves a feed's lists and watches
//! and forwards everything else (discovery, reviews) to an empty simulator.

mod exact;
mod script;

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{Request, Response, Uri};
use http_body::Frame;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Incoming;
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use weir_daemon::Lifecycle;
use weir_daemon::tls::ServerTls;
use weir_sim::{ClusterConfig, Handle, Listen, ResourceInfo, Scope, Sim, SimConfig};
use weir_upstream::TaskExecutor;

pub use self::exact::ExactStream;
pub use self::script::{CollectionShape, LISTED_AT, Resource, Script, StreamVerifier};
use crate::harness::simulated::{TempDir, UpstreamAccess};
use crate::load::collection::query_parameter;

/// The scripted upstream. It listens until its lifecycle stops.
pub struct ScriptedUpstream {
    /// Its URL and kubeconfig.
    pub origin: UpstreamAccess,
    /// A temporary directory for more files.
    pub files: TempDir,
    lists: Arc<AtomicU64>,
    _handle: Handle,
}

#[derive(Clone)]
struct ScriptServer {
    scripts: Vec<Arc<Script>>,
    lists: Arc<AtomicU64>,
    sim: SendRequest<Incoming>,
    tls: TlsAcceptor,
    lifecycle: Lifecycle,
}

type Body = UnsyncBoxBody<Bytes, hyper::Error>;

impl ScriptedUpstream {
    /// Starts listening and writes a kubeconfig for this server.
    pub async fn start(scripts: Vec<Arc<Script>>, lifecycle: &Lifecycle) -> Result<Self> {
        let handle = empty_sim(&scripts).serve(0, Listen::default()).await?;
        let stream = TcpStream::connect(handle.addr()).await?;
        stream.set_nodelay(true)?;
        let executor = TaskExecutor::until_stop(lifecycle.clone(), "stream");
        let (sim, connection) = handshake(executor, TokioIo::new(stream)).await?;
        lifecycle.spawn("connection", async move { drop(connection.await) });
        let tls = ServerTls::self_signed()?;
        let files = TempDir::new()?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let origin = UpstreamAccess::write(&files, listener.local_addr()?, &tls)?;
        let lists = Arc::<AtomicU64>::default();
        let server = ScriptServer {
            scripts,
            lists: lists.clone(),
            sim,
            tls: tls.config.into(),
            lifecycle: lifecycle.clone(),
        };
        lifecycle.spawn("upstream", server.accept(listener));
        Ok(Self { origin, files, lists, _handle: handle })
    }

    /// Number of full lists started since the last call.
    pub fn take_lists(&self) -> u64 {
        self.lists.swap(0, Ordering::Relaxed)
    }
}

impl ScriptServer {
    async fn accept(self, listener: TcpListener) {
        while let Some(Ok((stream, _))) = self.lifecycle.token().run_until_cancelled(listener.accept()).await
        {
            let serving = Box::pin(self.clone().serve(stream));
            // A failed connection shows up as missing updates.
            self.lifecycle.spawn("connection", async move { drop(serving.await) });
        }
    }

    async fn serve(self, stream: TcpStream) -> Result<()> {
        stream.set_nodelay(true)?;
        let stream = TokioIo::new(self.tls.accept(stream).await?);
        let builder = Builder::new(TaskExecutor::until_stop(self.lifecycle.clone(), "stream"));
        Ok(builder.serve_connection(stream, service_fn(move |request| self.clone().respond(request))).await?)
    }

    async fn respond(mut self, request: Request<Incoming>) -> Result<Response<Body>> {
        if let Some(body) = self.scripted(request.uri())? {
            return Ok(Response::builder().header("content-type", "application/json").body(body)?);
        }
        Ok(self.sim.send_request(request).await?.map(Body::new))
    }

    /// The scripted response to `uri`, or `None` to forward the request. A feed uses selectors only to match
    /// nothing.
    fn scripted(&self, uri: &Uri) -> Result<Option<Body>> {
        let is_requested =
            |script: &&Arc<Script>| uri.path().rsplit('/').next() == Some(script.resource().plural);
        let Some(script) = self.scripts.iter().find(is_requested) else { return Ok(None) };
        let parameter = |name| query_parameter(uri.query()?, name);
        let number = |name| parameter(name).and_then(|text| text.parse::<u64>().ok());
        let needed = |name| number(name).with_context(|| format!("{uri} has no {name}"));
        Ok(match (parameter("watch"), parameter("fieldSelector")) {
            (None, None) => {
                let from = number("continue").unwrap_or(0);
                self.lists.fetch_add(u64::from(from == 0), Ordering::Relaxed);
                Some(full_body(script.page(from, number("limit").unwrap_or(u64::MAX))))
            }
            (None, Some(_)) => Some(full_body(script.empty_list())),
            (Some(_), None) => {
                let from = needed("resourceVersion")?.saturating_sub(LISTED_AT.get());
                Some(watch(script.clone(), from, Duration::from_secs(needed("timeoutSeconds")?)))
            }
            (Some(_), Some(_)) => None,
        })
    }
}

fn empty_sim(scripts: &[Arc<Script>]) -> Sim {
    let info = |resource: Resource| {
        ResourceInfo::built_in(resource.mirror().resource, resource.kind, Scope::Namespaced)
    };
    let resources = scripts.iter().map(|script| info(script.resource())).collect();
    let cluster = ClusterConfig { instances: 1, resources, ..ClusterConfig::default() };
    Sim::new(SimConfig { cluster, ..SimConfig::default() })
}

fn full_body(text: String) -> Body {
    Body::new(Full::from(text).map_err(|never| match never {}))
}

fn watch(script: Arc<Script>, from: u64, length: Duration) -> Body {
    let chunks = stream::unfold((script, from), |(script, from)| async move {
        let (lines, next) = script.lines(from).await;
        Some((Ok(Frame::data(Bytes::from(lines))), (script, next)))
    });
    Body::new(StreamBody::new(chunks.take_until(tokio::time::sleep(length))))
}

pub use crate::compat::harness_scripted::*;
