//! An audit webhook that a test can make fail.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio_rustls::TlsAcceptor;
use weir_daemon::tls::ServerTls;
use weir_daemon::{Lifecycle, Stream};
use weir_upstream::{Origin, TaskExecutor, Upstream, UpstreamOptions};

/// How the webhook responds to an `EventList`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Behavior {
    Accept,
    /// Responds with 503.
    Reject,
    /// Resets the stream.
    Abort,
}

/// A running webhook, which stops with its lifecycle.
pub(super) struct Webhook {
    /// A client for the webhook.
    pub(super) upstream: Upstream,
    state: Arc<Mutex<State>>,
}

struct State {
    behavior: Behavior,
    received_events: Vec<Value>,
}

impl Webhook {
    pub(super) async fn start(tasks: &Lifecycle) -> Self {
        let tls = ServerTls::self_signed().unwrap();
        let listener = crate::network::listen();
        let url = format!("https://{}", listener.local_address());
        let state = Arc::new(Mutex::new(State { behavior: Behavior::Accept, received_events: Vec::new() }));
        let (shared, spawner) = (state.clone(), tasks.clone());
        let acceptor = TlsAcceptor::from(tls.config);
        tasks.spawn("webhook", async move {
            loop {
                let (stream, _) = listener.accept().await;
                let connection = serve(stream, acceptor.clone(), shared.clone(), spawner.clone());
                spawner.spawn("webhook connection", connection);
            }
        });
        Self { upstream: upstream(&url, &tls.ca_pem.unwrap(), tasks).await, state }
    }

    pub(super) fn set_behavior(&self, behavior: Behavior) {
        self.state.lock().unwrap().behavior = behavior;
    }

    /// The accepted events, in order.
    pub(super) fn received_events(&self) -> Vec<Value> {
        self.state.lock().unwrap().received_events.clone()
    }
}

impl State {
    fn respond(&mut self, list: &[u8]) -> Result<Response<Full<Bytes>>, &'static str> {
        let mut list: Value = serde_json::from_slice(list).unwrap();
        assert_eq!((&list["kind"], &list["apiVersion"]), (&json!("EventList"), &json!("audit.k8s.io/v1")));
        let mut response = Response::new(Full::default());
        match self.behavior {
            Behavior::Accept => self.received_events.append(list["items"].as_array_mut().unwrap()),
            Behavior::Reject => *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE,
            Behavior::Abort => return Err("broken on purpose"),
        }
        Ok(response)
    }
}

async fn serve(stream: Stream, tls: TlsAcceptor, state: Arc<Mutex<State>>, tasks: Lifecycle) {
    let stream = TokioIo::new(tls.accept(stream).await.unwrap());
    let service = service_fn(|request: Request<Incoming>| {
        let state = state.clone();
        async move {
            let list = request.into_body().collect().await.unwrap().to_bytes();
            state.lock().unwrap().respond(&list)
        }
    });
    let server = http2::Builder::new(TaskExecutor::new(tasks, "webhook stream"));
    let _ = server.serve_connection(stream, service).await;
}

/// Builds a client for the webhook from a temporary kubeconfig.
async fn upstream(url: &str, ca_pem: &str, tasks: &Lifecycle) -> Upstream {
    let name = format!("weir-webhook-{}", url.rsplit(':').next().unwrap());
    let directory = std::env::temp_dir().join(format!("{name}-{}", std::process::id()));
    std::fs::create_dir(&directory).unwrap();
    let (ca, path) = (directory.join("ca.crt"), directory.join("kubeconfig"));
    std::fs::write(&ca, ca_pem).unwrap();
    let config = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "webhook",
        "clusters": [{"name": "webhook", "cluster": {"server": url, "certificate-authority": ca}}],
        "users": [{"name": "weir", "user": {}}],
        "contexts": [{"name": "webhook", "context": {"cluster": "webhook", "user": "weir"}}],
    });
    std::fs::write(&path, config.to_string()).unwrap();
    let origin = Origin::Kubeconfig { path: Some(path), context: None };
    let upstream = Upstream::load(UpstreamOptions::new(origin, Vec::new()), tasks).await.unwrap();
    std::fs::remove_dir_all(directory).unwrap();
    upstream
}
