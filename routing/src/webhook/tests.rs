//! The webhook's server, over TLS on loopback.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Instant;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::client::conn::http1::{SendRequest, handshake};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use weir_daemon::clients::ListenerCertificate;
use weir_daemon::tls::{provider, server_verifier};

use super::*;
use crate::install::tests::install;

struct Client {
    sender: SendRequest<Full<Bytes>>,
    state: watch::Sender<Arc<State>>,
}

impl Client {
    /// Starts a webhook and connects to it.
    async fn start() -> Self {
        let lifecycle = Lifecycle::new();
        let tls = ClientTls::new(ListenerCertificate::Loopback, None).unwrap();
        let port = ClientPort::bind((Ipv4Addr::LOCALHOST, 0).into(), tls.clone()).unwrap();
        let address = port.local_address();
        let verifier = server_verifier(Path::new("ca"), tls.ca_pem().unwrap().as_bytes()).unwrap();
        let state = watch::Sender::new(Arc::new(State { install: Ok(install()), has_fallback: true }));
        lifecycle.spawn("webhook", Webhook::new(state.subscribe(), lifecycle.clone()).run(port, tls));
        let config = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
        let config = config.unwrap().dangerous().with_custom_certificate_verifier(verifier);
        let connector = TlsConnector::from(Arc::new(config.with_no_client_auth()));
        let stream = TcpStream::connect(address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        let stream = connector.connect("localhost".try_into().unwrap(), stream).await.unwrap();
        let (sender, connection) = handshake(TokioIo::new(stream)).await.unwrap();
        lifecycle.spawn("client", async move { drop(connection.await) });
        Self { sender, state }
    }

    async fn send(&mut self, method: Method, path: &str, body: impl Into<Bytes>) -> (u16, Value) {
        let request = Request::builder().method(method).uri(path).body(Full::new(body.into())).unwrap();
        self.sender.ready().await.unwrap();
        let (parts, body) = self.sender.send_request(request).await.unwrap().into_parts();
        (parts.status.as_u16(), serde_json::from_slice(&body.collect().await.unwrap().to_bytes()).unwrap())
    }

    /// The patch for [`review`], as text.
    async fn patch(&mut self, path: &str) -> String {
        let (code, review) = self.send(Method::POST, path, review()).await;
        assert!(code == 200 && review["response"]["allowed"] == true, "{review}");
        let patch = STANDARD.decode(review["response"]["patch"].as_str().unwrap_or_default());
        String::from_utf8(patch.unwrap()).unwrap()
    }
}

/// The review of a pod with three containers of 30 variables each.
fn review() -> String {
    let env: Value =
        (0..30).map(|index| json!({"name": format!("VARIABLE_{index}"), "value": "a value"})).collect();
    let container =
        json!({"name": "app", "env": env, "volumeMounts": [{"name": "token", "mountPath": "/token"}]});
    let sources = json!([{"serviceAccountToken": {}}, {"configMap": {"name": "kube-root-ca.crt"}}]);
    let volumes = json!([{"name": "token", "projected": {"sources": sources}}]);
    let pod = json!({"spec": {"containers": vec![container; 3], "volumes": volumes}});
    let request =
        json!({"uid": "u", "kind": {"kind": "Pod"}, "operation": "CREATE", "namespace": "a", "object": pod});
    json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": request}).to_string()
}

#[tokio::test]
async fn the_path_tells_the_label_of_the_namespace_and_the_state_is_the_latest() {
    let mut client = Client::start().await;
    assert_eq!(client.patch("/route?timeout=2s").await, "");
    assert!(client.patch("/route/required?timeout=2s").await.contains("10.0.0.2"));
    assert!(client.patch("/route/preferred").await.contains("10.0.0.3"));
    client.state.send_replace(Arc::default());
    let patch = client.patch("/route/preferred").await;
    assert!(patch.contains("not-routed") && !patch.contains("hostAliases"), "{patch}");
}

#[tokio::test]
async fn an_invalid_request_is_refused_with_its_cause_and_the_connection_goes_on() {
    let mut client = Client::start().await;
    for (method, path, body, code, cause) in [
        (Method::POST, "/route/off", review(), 404, "paths are"),
        (Method::GET, "/route", String::new(), 405, "only POST"),
        (Method::POST, "/route", String::new(), 400, "EOF"),
        (Method::POST, "/route", "{}".to_owned(), 400, "missing field"),
        (Method::POST, "/route", review().replace("\"CREATE\"", "1"), 400, "invalid type"),
        (Method::POST, "/route", review().replace("\"a value\"", &"[".repeat(200)), 400, "recursion"),
        (Method::POST, "/route", review().replace("io/v1", "io/v2"), 400, "admission.k8s.io/v1"),
        (Method::POST, "/route", review().replace("\"uid\"", "\"id\""), 400, "request.uid"),
        (Method::POST, "/route", " ".repeat(MAX_BODY_BYTES + 1), 413, "larger than"),
    ] {
        let (given, status) = client.send(method, path, body).await;
        assert!(given == code && status["message"].as_str().unwrap().contains(cause), "{status}");
    }
    for _ in 0..=MAX_LARGE_BODIES {
        let large = review() + &" ".repeat(LARGE_BODY_BYTES);
        assert_eq!(client.send(Method::POST, "/route", large).await.0, 200);
    }
}

#[tokio::test]
#[ignore = "a benchmark"]
async fn webhook_time() {
    const REVIEWS: usize = 5_000;
    let mut client = Client::start().await;
    let body = Bytes::from(review());
    let mut times = Vec::new();
    for _ in 0..REVIEWS {
        let start = Instant::now();
        let (_, review) = client.send(Method::POST, "/route/preferred", body.clone()).await;
        times.push(start.elapsed());
        assert_eq!(review["response"]["patchType"], "JSONPatch");
    }
    times.sort();
    let median = times[REVIEWS / 2];
    let tail = times[REVIEWS * 99 / 100];
    println!(
        "webhook, {REVIEWS} reviews of {} bytes over TLS: median {median:?}, 99th percentile {tail:?}",
        body.len()
    );
}
