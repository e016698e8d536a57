//! Checks that tokens, keys and object contents never leak into logs, metrics, audit events, errors or files.
//! Processes run at trace level with unique canary values, and all their output is searched.

mod client;
mod keys;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};

use http::Method;
use rustix::process::Signal;
use serde_json::json;
use weir_daemon::clients::{ClientTls, ListenerCertificate};
use weir_sim::{Handle, Listen, Node, Op, PolicyRule, Sim, SimConfig, User};

use self::client::Client;
use self::keys::Keys;
use crate::dev::{LIMIT, Running};

/// Canaries: weir's own token, client tokens and object contents.
const OWN: &str = "canary-own-token";
pub(crate) const READER: &str = "canary-reader-token";
const UNKNOWN: &str = "canary-unknown-token";
const KEPT: &str = "canary-kept-body";
const WRITTEN: &str = "canary-written-body";

/// Startup log message when client certificates are not requested.
const NO_CLIENT_CERTIFICATES: &str = "client certificate authentication is disabled";
/// Startup log message when secrets are mirrored and nothing is audited.
const UNAUDITED: &str = "are not audited";

/// The start of a line of the access log.
const ACCESS_LOG: &str = "weir::access: request";

/// An in-process apiserver, weir's kubeconfig for it, and TLS keys for weir.
pub(crate) struct Cluster {
    pub(crate) sim: Sim,
    _handle: Handle,
    url: String,
    directory: PathBuf,
    keys: Keys,
}

impl Cluster {
    pub(crate) async fn start(name: &str) -> Self {
        let reader = PolicyRule::new(&["get", "list", "watch", "create"], "", &["configmaps", "secrets"]);
        let users = vec![
            (OWN.to_owned(), User::admin("weir")),
            (READER.to_owned(), User::named("reader").with_rule(reader)),
        ];
        let sim = Sim::new(SimConfig { users, ..SimConfig::default() });
        for resource in ["configmaps", "secrets"] {
            let resource = sim.resource(resource).unwrap();
            let body = format!(r#"{{"metadata":{{"name":"kept"}},"data":{{"value":"{KEPT}"}}}}"#);
            let body = Node::parse(body.as_bytes()).unwrap();
            sim.apply(Op::Create { resource, namespace: Some("default".to_owned()), body }).unwrap();
        }
        let directory = std::env::temp_dir().join(format!("weir-canaries-{}-{name}", std::process::id()));
        std::fs::create_dir_all(&directory).unwrap();
        let keys = Keys::new(&directory);
        sim.with_users(|users| users.trust_front_proxy(&keys.front));
        let tls = ClientTls::new(ListenerCertificate::Loopback, Some(keys.ca("front"))).unwrap();
        let handle = sim.serve(0, Listen { listener: None, tls: Some(tls.config()) }).await.unwrap();
        std::fs::write(directory.join("ca.crt"), tls.ca_pem().unwrap()).unwrap();
        let url = format!("https://{}", handle.addr());
        let kubeconfig = format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: c\n\
             clusters: [{{name: c, cluster: {{server: \"{url}\", certificate-authority: {:?}}}}}]\n\
             users: [{{name: u, user: {{token: {OWN}}}}}]\ncontexts: [{{name: c, context: {{cluster: c, user: u}}}}]\n",
            directory.join("ca.crt")
        );
        std::fs::write(directory.join("kubeconfig"), kubeconfig).unwrap();
        Self { sim, _handle: handle, url, directory, keys }
    }

    pub(crate) fn kubeconfig(&self) -> String {
        self.directory.join("kubeconfig").display().to_string()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        drop(std::fs::remove_dir_all(&self.directory));
    }
}

/// Sends authorized, unauthenticated and invalid requests over both protocols. Only authorized responses may
/// contain object contents.
async fn send_requests(running: &Running, keys: Option<&Keys>) {
    let token = |token: &str| json!({ "token": token });
    let mut readers = vec![
        Client::of(running, "token", token(READER), keys).await,
        Client::of(running, "http1", token(READER), keys).await.over_http1(READER),
    ];
    if let Some(keys) = keys {
        readers.push(Client::of(running, "certificate", keys.reader(), Some(keys)).await);
    }
    for reader in &readers {
        reads_and_writes(reader).await;
    }
    for unknown in [
        Client::of(running, "unknown", token(UNKNOWN), keys).await,
        Client::of(running, "unknown-http1", token(UNKNOWN), keys).await.over_http1(UNKNOWN),
    ] {
        let (code, body) = unknown.send(Method::GET, "/api/v1/secrets?resourceVersion=0", "").await;
        assert!(code == 401 && !body.contains("canary"), "{code} {body}");
    }
}

async fn reads_and_writes(reader: &Client) {
    for resource in ["configmaps", "secrets"] {
        let all = format!("/api/v1/namespaces/default/{resource}");
        let watch = format!("{all}?watch=1&resourceVersion=0");
        assert_eq!(reader.send(Method::GET, &format!("{watch}&timeoutSeconds=1"), "").await.0, 200);
        for path in [format!("{all}?resourceVersion=0"), watch, format!("{all}/kept")] {
            let (code, body) = reader.send(Method::GET, &path, "").await;
            assert!(code == 200 && body.contains(KEPT), "{path}: {code} {body}");
        }
        let name = &reader.name;
        let made = format!(r#"{{"metadata":{{"name":"made-{name}"}},"data":{{"value":"{WRITTEN}"}}}}"#);
        assert_eq!(reader.send(Method::POST, &all, &made).await.0, 201);
    }
    for path in
        ["/api/v1/configmaps?limit=no", "/api/v1/pods", "/nope", "/api/v1/configmaps?shardSelector=no"]
    {
        let (code, body) = reader.send(Method::GET, path, "").await;
        assert!(code >= 400 && !body.contains("canary"), "{path}: {code} {body}");
    }
}

/// Collects all files below a directory except kubeconfigs, which are meant to hold a token.
fn files(directory: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        if path.is_dir() {
            files(&path, found);
        } else if !name.contains("kubeconfig") {
            found.push(path);
        }
    }
}

/// Asserts that no file left by the process contains a canary, key files aside.
fn assert_no_leak(running: &Running, canaries: &[String]) {
    let mut found = Vec::new();
    files(&running.directory, &mut found);
    assert!(found.iter().any(|path| path.ends_with("log")), "{found:?}");
    for path in found.iter().filter(|path| path.extension().is_none_or(|end| end != "key")) {
        let text = String::from_utf8_lossy(&std::fs::read(path).unwrap()).into_owned();
        for canary in canaries {
            let line = text.lines().find(|line| line.contains(canary.as_str()));
            assert!(line.is_none(), "{canary} in {}: {line:?}", path.display());
        }
    }
}

/// The token and body canaries, plus fragments of the key files in the process's directory.
fn canaries(running: &Running) -> Vec<String> {
    let mut canaries: Vec<_> = [OWN, READER, UNKNOWN, KEPT, WRITTEN].map(str::to_owned).into();
    let mut found = Vec::new();
    files(&running.directory, &mut found);
    for key in found.iter().filter(|path| path.extension().is_some_and(|end| end == "key")) {
        let text = std::fs::read_to_string(key).unwrap();
        canaries.extend(text.lines().filter(|line| line.len() > 32).map(|line| line[8..40].to_owned()));
    }
    canaries
}

fn metrics(address: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(LIMIT)).unwrap();
    write!(stream, "GET /metrics HTTP/1.1\r\nhost: weir\r\n\r\n").unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    text
}

fn log(running: &Running) -> String {
    std::fs::read_to_string(running.directory.join("log")).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn serve_leaks_no_secrets() {
    let cluster = Cluster::start("serve").await;
    let (kubeconfig, audit) = (cluster.kubeconfig(), cluster.directory.join("audit.log"));
    let keys = cluster.keys.arguments();
    let mut flags = vec![
        "--kubeconfig",
        &kubeconfig,
        "--mirror",
        "configmaps,secrets",
        "--drain",
        "1s",
        "--admin",
        "127.0.0.1:0",
        "--access-log",
        "--audit",
        "*",
        "--audit-log-path",
        audit.to_str().unwrap(),
    ];
    flags.extend(keys.iter().map(String::as_str));
    let mut running = Running::run("serve", "canaries", &flags);
    let admin_address = running.line();
    running.ready();
    #[cfg(target_os = "linux")]
    {
        let limits = std::fs::read_to_string(format!("/proc/{}/limits", running.child.id())).unwrap();
        let cores = limits.lines().find(|line| line.starts_with("Max core file size")).unwrap();
        assert_eq!(cores.split_ascii_whitespace().nth(4), Some("0"), "{cores}");
    }
    send_requests(&running, Some(&cluster.keys)).await;
    let page = metrics(admin_address.strip_prefix("admin: http://").unwrap().trim_end());
    assert!(page.contains("weir_decisions_total") && !page.contains("canary"), "{page}");
    running.signal(Signal::TERM);
    running.wait();
    let log = log(&running);
    assert!(log.contains("TRACE"), "trace logging is enabled");
    assert!(
        log.contains(ACCESS_LOG) && log.contains(" user=\""),
        "the access log names a certificate's user"
    );
    assert!(!log.contains(NO_CLIENT_CERTIFICATES) && !log.contains(UNAUDITED));
    let canaries = [canaries(&running), cluster.keys.canaries.clone()].concat();
    assert_no_leak(&running, &canaries);
    let events = std::fs::read_to_string(audit).unwrap();
    assert!(
        events.lines().count() >= 4 && !canaries.iter().any(|canary| events.contains(canary)),
        "{events}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shards_and_proxies_leak_no_secrets() {
    let cluster = Cluster::start("processes").await;
    let kubeconfig = cluster.kubeconfig();
    let flags = [
        "--kubeconfig",
        &kubeconfig,
        "--upstream",
        &cluster.url,
        "--mirror",
        "configmaps,secrets",
        "--drain",
        "1s",
        "--shards",
        "1",
        "--replicas",
        "1",
        "--proxies",
        "1",
        "--access-log",
    ];
    let mut running = Running::run("dev", "canaries-processes", &flags);
    while !running.line().starts_with("ready: ") {}
    let canaries = canaries(&running);
    assert!(canaries.len() > 5, "the canaries include the peer keys");
    send_requests(&running, None).await;
    assert_no_leak(&running, &canaries);
    let event =
        std::iter::repeat_with(|| running.line()).find(|line| line.is_empty() || line.starts_with('{'));
    let event = event.unwrap();
    assert!(event.contains(r#""resource":"secrets""#) && event.contains(r#""username":"reader""#), "{event}");
    assert!(!canaries.iter().any(|canary| event.contains(canary)), "{event}");
    running.signal(Signal::TERM);
    running.wait();
    let log = log(&running);
    assert!(log.contains("TRACE") && log.contains(NO_CLIENT_CERTIFICATES) && !log.contains(UNAUDITED));
    assert!(log.contains(ACCESS_LOG), "the proxy has an access log");
    assert_no_leak(&running, &canaries);
}
