//! A process with a small memory limit: what it frees, and how it serves a resource that does not fit.

use std::time::{Duration, Instant};

use bytes::Bytes;
use http::Request;
use weir_upstream::Connection;

use crate::dev::{LIMIT, Running};
use crate::drain::{Clients, admin};
use crate::repeats::get_authorized;

/// Counters of the memory pressure steps, in the order in which they are taken. Windows older than 75 s are
/// trimmed before unused mirrors are stopped, but none gets that old here.
const STEPS: [&str; 4] = [
    "weir_memory_answers_dropped_total",
    "weir_memory_mirrors_ended_total",
    "weir_memory_young_windows_cut_total",
    "weir_memory_mirrors_abandoned_total",
];
const MAPS: &str = "/api/v1/configmaps?resourceVersion=0";
const PODS: &str = "/api/v1/pods?resourceVersion=0";
/// Objects created between two metric scrapes.
const CREATES_PER_SCRAPE: usize = 10;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_pressure_steps_are_taken_in_order() {
    let flags = [
        "--pods",
        "40",
        "--mirror",
        "configmaps",
        "--mirror",
        "pods",
        "--changes",
        "1",
        "--admin",
        "127.0.0.1:0",
    ];
    let mut running = Running::start("memory", &[&flags[..], &["--memory-limit", "4Mi"]].concat());
    let line = running.line();
    let admin_address = line.strip_prefix("admin: http://").unwrap().trim_end();
    running.ready();
    let clients = Clients::of(&running).await;
    let connection = clients.connect().await.unwrap();
    // Pods have more readers than config maps, and so keep their mirror by however little the limit is exceeded.
    let mut pod_watches = Vec::new();
    for _ in 0..4 {
        let request = Request::get(format!("{PODS}&watch=1")).body(Bytes::new()).unwrap();
        pod_watches.push(connection.send(request).await.unwrap());
    }
    // Start a metadata mirror that stays unused afterward.
    assert_eq!(watch(&connection, "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1").await, 200);
    let (mut seen, deadline, mut number) = (Vec::new(), Instant::now() + LIMIT, 0);
    let mut ticks = tokio::time::interval(Duration::from_millis(200));
    while seen.len() < STEPS.len() {
        assert!(Instant::now() < deadline, "only {seen:?}\n{}", admin(admin_address, "/metrics").1);
        ticks.tick().await;
        for _ in 0..CREATES_PER_SCRAPE {
            create(&connection, number).await;
            number += 1;
        }
        for _ in 0..3 {
            list(&connection).await;
        }
        let metrics = admin(admin_address, "/metrics").1;
        let is_new = |step: &&str| !seen.contains(step) && metric_value(&metrics, step) > 0;
        let new: Vec<_> = STEPS.into_iter().filter(is_new).collect();
        seen.extend(new);
    }
    assert_eq!(seen, STEPS, "the order in which they were first taken");
    assert_eq!((list(&connection).await, watch(&connection, "application/json").await), (200, 200));
    assert!(answered_by(&connection, MAPS).await.starts_with("passed; "));
    assert_eq!(answered_by(&connection, PODS).await, "mirror");
    let metrics = admin(admin_address, "/metrics").1;
    assert_eq!(metric_value(&metrics, "weir_memory_limit_bytes"), 4 << 20);
    assert_eq!(metric_value(&metrics, "weir_memory_lists_refused_total"), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_becomes_ready_although_a_named_mirror_does_not_fit() {
    let mut running =
        Running::start("oversized", &["--pods", "2000", "--mirror", "pods", "--memory-limit", "1Mi"]);
    running.ready();
    let connection = Clients::of(&running).await.connect().await.unwrap();
    let deadline = Instant::now() + LIMIT;
    // A list that loads between two checks is served until the second one.
    while answered_by(&connection, "/api/v1/namespaces/none/pods?resourceVersion=0").await
        != "passed; not mirrored"
    {
        assert!(Instant::now() < deadline, "the mirror was not abandoned");
    }
}

/// The `Weir-Answered-By` header of a successful read.
async fn answered_by(connection: &Connection, path: &str) -> String {
    let response = get_authorized(connection, path).await;
    assert_eq!(response.status(), 200);
    response.headers()["weir-answered-by"].to_str().unwrap().to_owned()
}

/// A config map of 30 kB.
async fn create(connection: &Connection, number: usize) {
    let text = number.to_string().repeat(30_000 / number.to_string().len());
    let body = format!(r#"{{"metadata":{{"name":"large-{number}"}},"data":{{"text":"{text}"}}}}"#);
    let request =
        Request::post("/api/v1/namespaces/team-0/configmaps").header("content-type", "application/json");
    let response = connection.send(request.body(Bytes::from(body)).unwrap()).await.unwrap();
    assert_eq!(response.status(), 201);
}

/// Sends a full list that the response cache can share, and returns its status code.
async fn list(connection: &Connection) -> u16 {
    let request = Request::get(MAPS).header("accept-encoding", "gzip").body(Bytes::new()).unwrap();
    code(connection, request).await
}

async fn watch(connection: &Connection, form: &str) -> u16 {
    let request = Request::get(format!("{MAPS}&watch=1")).header("accept", form).body(Bytes::new()).unwrap();
    code(connection, request).await
}

async fn code(connection: &Connection, request: Request<Bytes>) -> u16 {
    let response = connection.send(request).await.unwrap();
    assert_eq!(response.status() == 429, response.headers().contains_key("retry-after"));
    response.status().as_u16()
}

fn metric_value(metrics: &str, name: &str) -> u64 {
    let line = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    line.unwrap_or_else(|| panic!("no {name}")).parse().unwrap()
}
