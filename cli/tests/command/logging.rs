//! Tests of the log flags and the access log.

use bytes::Bytes;
use http::header::{AUTHORIZATION, USER_AGENT};
use http::{HeaderValue, Request};
use http_body_util::BodyExt;
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::time::timeout;
use weir_daemon::{Lifecycle, StopCause};
use weir_upstream::{Affinity, Origin, RequestBody, Upstream, UpstreamOptions};

use crate::canaries::{Cluster, READER};
use crate::dev::{LIMIT, Running};

const TRACE_ID: &str = "0af7651916cd43dd8448eb211c80319c";

/// A list whose selector, user agent and further parameter try to forge a line, to reach a terminal, and to
/// get a secret logged.
const LIST: &str =
    "/api/v1/configmaps?resourceVersion=0&fieldSelector=metadata.name%3Da%0A%1B%22b&token=canary";
const AGENT: &str = "agent\u{9b}31m\u{202e} \"x\"";

/// Runs `weir serve` with `flags` for one list. Returns the response's body and the log.
async fn log_of_one_list(name: &str, flags: &[&str]) -> (Bytes, String) {
    // weir does not know the further parameter.
    log_of_one_get(name, flags, LIST, "passed; options").await
}

async fn log_of_one_get(name: &str, flags: &[&str], uri: &str, answered_by: &str) -> (Bytes, String) {
    let cluster = Cluster::start(name).await;
    let kubeconfig = cluster.kubeconfig();
    let common = ["--kubeconfig", &kubeconfig, "--mirror", "configmaps", "--drain", "0s"];
    let mut running = Running::run("serve", name, &[&common[..], flags].concat());
    running.ready();

    let lifecycle = Lifecycle::new();
    let origin = Origin::Kubeconfig { path: Some(running.directory.join("kubeconfig")), context: None };
    let weir = Upstream::load(UpstreamOptions::new(origin, Vec::new()), &lifecycle).await.unwrap();
    let request = Request::get(uri)
        .header(AUTHORIZATION, format!("Bearer {READER}"))
        .header(USER_AGENT, HeaderValue::from_bytes(AGENT.as_bytes()).unwrap())
        .header("traceparent", format!("00-{TRACE_ID}-b7ad6b7169203331-01"));
    let response = weir.forward(request.body(RequestBody::default()).unwrap(), Affinity(0));
    let response = timeout(LIMIT, response).await.unwrap().unwrap();
    assert_eq!(response.headers()["weir-answered-by"], answered_by);
    let body = timeout(LIMIT, response.into_body().collect()).await.unwrap().unwrap().to_bytes();
    lifecycle.stop(StopCause::Requested);

    running.signal(Signal::TERM);
    running.wait();
    (body, std::fs::read_to_string(running.directory.join("log")).unwrap())
}

fn assert_is_plain(log: &str) {
    let is_control = |character: char| character.is_control() && character != '\n';
    assert!(!log.contains(is_control) && !log.contains("canary"), "{log:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_access_log_has_one_line_for_a_request_at_any_level() {
    let flags = ["--access-log", "--log-level", "error", "--log-format", "json"];
    let (body, log) = log_of_one_list("access-json", &flags).await;
    assert_is_plain(&log);
    // WEIR_LOG says `trace`, so a single line also shows that the flag wins.
    let line: Value = serde_json::from_str(&log).unwrap_or_else(|error| panic!("{error}: {log}"));
    for (field, expected) in [
        ("target", json!("weir::access")),
        ("verb", json!("list")),
        ("resource", json!("configmaps")),
        ("path", json!("/api/v1/configmaps")),
        ("field_selector", json!(r#"metadata.name=a\n\u{1b}"b"#)),
        ("code", json!(200)),
        ("source", json!("options")),
        ("cause", json!("UnknownParameter")),
        ("resource_version", json!("0")),
        ("bytes", json!(body.len())),
        ("address", json!("127.0.0.1")),
        ("user_agent", json!(r#"agent\u{9b}31m\u{202e} "x""#)),
        ("trace_id", json!(TRACE_ID)),
    ] {
        assert_eq!(line[field], expected, "{field} in {log}");
    }
    assert!(line["audit_id"].is_string(), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_text_format_quotes_client_text() {
    let (_, log) = log_of_one_list("access-text", &["--access-log", "--log-level", "off"]).await;
    assert_is_plain(&log);
    assert_eq!(log.lines().count(), 1, "{log}");
    assert!(log.contains(r#" user_agent="agent\\u{9b}31m\\u{202e} \"x\"" "#), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_is_logged_without_the_flag() {
    let (_, log) = log_of_one_list("access-off", &["--log-level", "info"]).await;
    assert!(log.contains(" INFO ") && !log.contains("weir::access") && !log.contains("DEBUG"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_filter_of_the_troubleshooting_guide_shows_an_unparsed_request() {
    let guide = include_str!("../../../docs/guides/troubleshooting.md");
    let filter = guide.split('`').find_map(|code| code.strip_prefix("--log-level ")).unwrap();
    let flags = ["--log-level", filter];
    let (_, log) =
        log_of_one_get("guide-filter", &flags, "/api/v1/watch", "passed; not a read of objects").await;
    assert!(log.contains("cannot parse the request"), "{log}");
}
