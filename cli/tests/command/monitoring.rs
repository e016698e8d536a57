//! Tests `weir status`, `weir top` and the admin page against running processes. The page is rendered by
//! headless Chromium.

mod browser;
mod page;

use std::io::{Read, Write};
use std::net::TcpListener;
use std::process::Output;

use bytes::Bytes;
use http::header::{AUTHORIZATION, USER_AGENT};
use http::{HeaderValue, Request, Response};
use http_body_util::{BodyExt, Empty};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::time::timeout;
use weir_daemon::{Lifecycle, StopCause};
use weir_sim::User;
use weir_upstream::{Affinity, ForwardedBody, Origin, Upstream, UpstreamOptions};

use crate::canaries::Cluster;
use crate::dev::{LIMIT, Running};
use crate::drain::{admin, until};
use crate::repeats::{NO_PERMIT, SlowReview, repeated};

const OPERATOR: &str = "system:serviceaccount:shop:operator";
const OPERATOR_TOKEN: &str = "canary-operator-token";
const OPAQUE_TOKEN: &str = "canary-opaque-token";

/// Markup, a tab, the one-byte form of an escape sequence, and a change of writing direction.
const HOSTILE_AGENT: &str = "<img src=x onerror=document.title=1></bdi>\t\u{9b}2J\u{202e}";
const ESCAPED_AGENT: &str = r"<img src=x onerror=document.title=1></bdi>\t\u{9b}2J\u{202e}";
const HOSTILE_SELECTOR: &str = "%1B%5D0%3Btitle%07%0A%3Cscript%3E";
const ESCAPED_SELECTOR: &str = r"\u{1b}]0;title\u{7}\n<script>";

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps?resourceVersion=0";

/// A client of the process that wrote the kubeconfig in a directory.
struct Client {
    weir: Upstream,
    lifecycle: Lifecycle,
}

impl Client {
    async fn of(running: &Running) -> Self {
        let lifecycle = Lifecycle::new();
        let origin = Origin::Kubeconfig { path: Some(running.directory.join("kubeconfig")), context: None };
        let weir = Upstream::load(UpstreamOptions::new(origin, Vec::new()), &lifecycle).await.unwrap();
        Self { weir, lifecycle }
    }

    async fn send(&self, token: &str, agent: &str, path: &str) -> Response<ForwardedBody> {
        let request = Request::get(path).header(AUTHORIZATION, format!("Bearer {token}"));
        let request = request.header(USER_AGENT, HeaderValue::from_bytes(agent.as_bytes()).unwrap());
        let request =
            request.body(Empty::<Bytes>::new().map_err(|never| match never {}).boxed_unsync()).unwrap();
        // Without an `Upgrade` header, this sends a plain HTTP/1.1 request with the headers as they are.
        timeout(LIMIT, self.weir.upgrade(request, Affinity(0))).await.unwrap().unwrap()
    }

    /// Sends a GET, and asserts its status code and `Weir-Answered-By`, such as `200 mirror`.
    async fn open(
        &self,
        token: &str,
        agent: &str,
        path: &str,
        expected: &str,
    ) -> Result<ForwardedBody, SlowReview> {
        let response = self.send(token, agent, path).await;
        let source = response.headers()["weir-answered-by"].to_str().unwrap();
        if source == NO_PERMIT && !expected.ends_with(NO_PERMIT) {
            return Err(SlowReview(path.to_owned()));
        }
        assert_eq!(format!("{} {source}", response.status().as_u16()), expected, "{path}");
        Ok(response.into_body())
    }

    /// Like `open`, and returns the size of the whole body.
    async fn get(&self, token: &str, agent: &str, path: &str, expected: &str) -> Result<usize, SlowReview> {
        let body = self.open(token, agent, path, expected).await?;
        Ok(timeout(LIMIT, body.collect()).await.unwrap().unwrap().to_bytes().len())
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.lifecycle.stop(StopCause::Requested);
    }
}

/// A `weir serve` that has had eight requests: four hits, one error of its own, and three that it passed through.
struct Served {
    cluster: Cluster,
    running: Running,
    admin: String,
    /// The response bytes of the operator, whose watch is still open.
    operator_bytes: usize,
    _watch: (Client, ForwardedBody),
}

impl Served {
    /// A slow review would change the counts, so everything starts again after one.
    async fn start(name: &str) -> Self {
        Box::pin(repeated(async || Self::try_start(name).await)).await
    }

    async fn try_start(name: &str) -> Result<Self, SlowReview> {
        let cluster = Cluster::start(name).await;
        cluster.sim.with_users(|users| {
            users.set(OPERATOR_TOKEN, User::admin(OPERATOR));
            users.set(OPAQUE_TOKEN, User::admin("carol"));
        });
        let kubeconfig = cluster.kubeconfig();
        let mut flags = vec!["--kubeconfig", &kubeconfig, "--mirror", "configmaps", "--shards", "2"];
        flags.extend(["--admin", "127.0.0.1:0", "--upstream-authorizers", "none"]);
        let mut running = Running::run("serve", name, &flags);
        let admin = running.line().strip_prefix("admin: ").unwrap().trim_end().to_owned();
        running.ready();

        let client = Client::of(&running).await;
        let mut operator_bytes = 0;
        // The prefix filters no ConfigMaps. It makes weir ask who the caller is.
        for prefix in ["/shards/all/0-of-1", "", ""] {
            let path = format!("{prefix}{CONFIG_MAPS}&labelSelector=app!%3Dweb");
            operator_bytes += client.get(OPERATOR_TOKEN, "operator/1", &path, "200 mirror").await?;
        }
        let path = format!("{CONFIG_MAPS}&watch=1&fieldSelector=metadata.name%3Dkept");
        let mut watch = client.open(OPERATOR_TOKEN, "operator/1", &path, "200 mirror").await?;
        let mut event = Vec::new();
        while !event.ends_with(b"\n") {
            event.extend(timeout(LIMIT, watch.frame()).await.unwrap().unwrap().unwrap().into_data().unwrap());
        }
        operator_bytes += event.len();
        client.get(OPAQUE_TOKEN, "curl/8", "/api/v1/secrets", "200 passed; not mirrored").await?;
        client.get(OPAQUE_TOKEN, "curl/8", "/version", "200 passed; not a read of objects").await?;
        // weir leaves content negotiation to the apiserver if the user agent is not ASCII.
        client.get(OPAQUE_TOKEN, HOSTILE_AGENT, CONFIG_MAPS, "200 passed; encoding").await?;
        let path = format!("{CONFIG_MAPS}&labelSelector={HOSTILE_SELECTOR}&shardSelector=x");
        client.get(OPAQUE_TOKEN, "curl/8", &path, "400 mirror").await?;
        // A request counts among the top clients once weir has dropped its response, which the client cannot see.
        until("all requests are counted", async || report("top", &admin)["total"]["requests"] == 8).await;
        Ok(Self { cluster, running, admin, operator_bytes, _watch: (client, watch) })
    }
}

fn run(arguments: &[&str]) -> Output {
    let mut weir = assert_cmd::Command::cargo_bin("weir").unwrap();
    weir.args(arguments).timeout(LIMIT).output().unwrap()
}

/// The output of a command that succeeds. It must hold no token, no object and no character that a terminal obeys.
fn stdout(arguments: &[&str]) -> String {
    let output = run(arguments);
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(!text.contains("canary"), "{text}");
    assert!(text.chars().all(|character| matches!(character, ' '..='~' | '\n')), "{text:?}");
    text
}

fn report(command: &str, admin: &str) -> Value {
    serde_json::from_str(&stdout(&[command, "--admin", admin, "-o", "json"])).unwrap()
}

/// The values of some fields in each element of a list.
fn columns(rows: &Value, fields: &[&str]) -> Value {
    let row = |row: &Value| fields.iter().map(|field| row[*field].clone()).collect::<Value>();
    rows.as_array().unwrap().iter().map(row).collect()
}

/// Asserts that `text` has each of `parts`, however the words are aligned.
#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    for part in parts {
        assert!(words.contains(part), "no {part:?} in\n{text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_shows_what_is_served_and_passed_and_why() {
    let served = Served::start("status").await;
    let status = report("status", &served.admin);
    let sum = |rows: &Value, field: &str| {
        rows.as_array().unwrap().iter().map(|row| row[field].as_i64().unwrap()).sum::<i64>()
    };
    let own = sum(&status["ownRequests"], "requests");
    assert!(own > 0, "{status}");
    assert_eq!(
        status["requests"],
        json!({"total": 8, "reads": 7, "hits": 4, "listedUpstream": 0, "passed": 3, "saved": 4 - own})
    );
    assert_eq!(
        columns(&status["mirrors"], &["resource", "encoding", "objects"]),
        json!([["configmaps", "json", 1]])
    );
    let work =
        columns(&status["work"], &["resource", "sent", "readUpstream", "notScanned", "scannedUpstream"]);
    assert_eq!(work[0], json!(["configmaps", 4, 1, 0, 0]));
    assert_eq!(columns(&status["shards"], &["index", "state"]), json!([[0, "local"], [1, "local"]]));
    for field in ["objects", "bytes"] {
        assert_eq!(sum(&status["shards"], field), sum(&status["mirrors"], field), "{field}");
    }
    assert_has(
        &stdout(&["status", "--admin", &served.admin]),
        &[
            "(serve), ready, up",
            "RESOURCE SENT READ UPSTREAM configmaps 4 1",
            "served by mirrors 4 hit ratio 57.1%",
            "failed 1 1 with status 400",
            "configmaps 6 66.6% 0 1 encoding 1 secrets 1 0.0% 0 1 not mirrored 1",
            "not mirrored 1 The resource is not in --mirror. Resources: secrets Remedy: For a resource that",
            "is read often, use --mirror configmaps,RESOURCE.",
            "access review: --upstream-authorizers is none",
        ],
    );

    // This request's Host header is not loopback.
    let address = served.admin.strip_prefix("http://").unwrap();
    for (path, expected) in [("/top", 403), ("/status", 200), ("/history", 200), ("/", 200)] {
        let (code, body) = admin(address, path);
        assert_eq!(code, expected, "{path}");
        assert!(["operator", "app!=web", "canary"].iter().all(|text| !body.contains(text)), "{body}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_tells_apart_the_causes_of_one_reason() {
    Box::pin(repeated(assert_causes)).await;
}

async fn assert_causes() -> Result<(), SlowReview> {
    let cluster = Cluster::start("causes").await;
    cluster.sim.with_users(|users| {
        users.set(OPERATOR_TOKEN, User::admin(OPERATOR));
        users.set(OPAQUE_TOKEN, User::named("carol"));
    });
    let kubeconfig = cluster.kubeconfig();
    let mut flags = vec!["--kubeconfig", &kubeconfig, "--preload", "configmaps", "--direct-reads", "10"];
    flags.extend(["--admin", "127.0.0.1:0", "--upstream-authorizers", "none"]);
    let mut running = Running::run("serve", "causes", &flags);
    let admin = running.line().strip_prefix("admin: ").unwrap().trim_end().to_owned();
    running.ready();
    let client = Client::of(&running).await;
    for (token, path, answer, cause) in [
        (
            OPERATOR_TOKEN,
            "secrets",
            "200 passed; not mirrored",
            "not mirrored by default. Resources: secrets",
        ),
        (OPERATOR_TOKEN, "configmaps", "200 passed; freshness", "freshness 1 A small consistent list"),
        (OPERATOR_TOKEN, "configmaps/kept", "200 passed; freshness", "freshness 1 A get without"),
        (OPERATOR_TOKEN, "configmaps?new=1", "200 passed; options", "options 1 The query has a parameter"),
        (
            OPERATOR_TOKEN,
            "pods?resourceVersion=0",
            "200 passed; lone request",
            "a single list starts none. Resources: pods",
        ),
        (
            OPERATOR_TOKEN,
            "configmaps?watch=1&timeoutSeconds=1",
            "200 mirror; list",
            "listed upstream 1 watches",
        ),
        (OPAQUE_TOKEN, "configmaps", "403 passed; no permit", "no permit 1 The apiserver does not allow"),
    ] {
        client.get(token, "curl/8", &format!("/api/v1/namespaces/default/{path}"), answer).await?;
        assert_has(&stdout(&["status", "--admin", &admin]), &[cause]);
    }
    let status = report("status", &admin);
    assert!(!status.to_string().contains("--preload"), "no read was repeated: {status}");
    let own: i64 =
        status["ownRequests"].as_array().unwrap().iter().filter_map(|own| own["requests"].as_i64()).sum();
    assert_eq!(status["requests"]["saved"], -own, "the only hit was listed upstream: {status}");
    for _ in 0..9 {
        let path = "/api/v1/namespaces/default/pods/absent?resourceVersion=0";
        client.get(OPERATOR_TOKEN, "curl/8", path, "404 passed; lone request").await?;
    }
    assert_has(&stdout(&["status", "--admin", &admin]), &["Remedy: Add --preload pods:json."]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dev_keeps_its_default_mirrors_in_the_remedy_and_names_them_in_its_help() {
    const DEFAULT: &str = "pods,nodes,configmaps,gauges.metering.weir.test";
    let mut running =
        Running::start("dev-remedy", &["--pods", "10", "--reads", "0", "--admin", "127.0.0.1:0"]);
    let admin = running.line().strip_prefix("admin: ").unwrap().trim_end().to_owned();
    running.ready();
    let client = Client::of(&running).await;
    for _ in 0..10 {
        assert!(client.get("admin", "curl/8", "/api/v1/services", "200 passed; not mirrored").await.is_ok());
    }
    assert_has(
        &stdout(&["status", "--admin", &admin]),
        &[&format!("Remedy: Use --mirror {DEFAULT},services.")],
    );
    let help = String::from_utf8(run(&["dev", "--help"]).stdout).unwrap();
    assert_has(&help, &[&format!("the default, which is {DEFAULT}.")]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn top_ranks_clients_with_their_selectors_and_asks_for_no_name() {
    let served = Served::start("top").await;
    let top = report("top", &served.admin);
    let operator = &top["clients"][0];
    assert_eq!((&operator["user"], &operator["bytes"]), (&json!(OPERATOR), &json!(served.operator_bytes)));
    assert_eq!(
        columns(
            &operator["operations"],
            &["verb", "namespace", "labelSelector", "fieldSelector", "requests"]
        ),
        json!([["list", "default", "app!=web", "", 3], ["watch", "default", "", "metadata.name=kept", 1]])
    );
    // Nothing needs the name of the other user.
    let mut requests = served.cluster.sim.take_requests();
    requests.retain(|line| line.user == "carol");
    assert!(requests.iter().any(|line| line.uri.contains("selfsubjectaccessreviews")), "{requests:?}");
    assert!(!requests.iter().any(|line| line.uri.contains("selfsubjectreviews")), "{requests:?}");

    let text = stdout(&["top", "--admin", &served.admin]);
    assert_has(
        &text,
        &["list configmaps -n default -l app!=web", "get /version", ESCAPED_AGENT, ESCAPED_SELECTOR],
    );
    let text = stdout(&["top", "--admin", &served.admin, "--sort-by", "passed", "--limit", "1"]);
    assert!(text.contains("(token ") && text.contains("curl/8") && !text.contains(OPERATOR), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; `make test-all` runs it"]
async fn the_page_shows_the_reports_and_client_text_stays_text() {
    let served = Served::start("page").await;
    let page = browser::render(&served.admin, &served.running.directory);
    let cause = "not mirrored 1 The resource is not in --mirror. Resources: secrets Remedy: For a";
    let shown = ["Hit ratio 57.1% of 7 reads", "configmaps v1 json", "0/2 local", cause];
    assert_has(&page.text, &shown);
    assert_has(&page.text, &["% of reads", "requests per second", " ago"]);
    assert!(page.html.matches(r#"<path class="line series-"#).count() >= 4, "{}", page.html);
    assert!(!page.html.contains("NaN") && !page.html.contains("canary"), "{}", page.html);
    assert_has(
        &page.text,
        &[OPERATOR, "list configmaps -n default -l app!=web", ESCAPED_AGENT, ESCAPED_SELECTOR],
    );
    assert!(page.html.contains("<title>weir</title>"), "{}", page.html);
    assert_eq!(
        (page.html.matches("<img").count(), page.html.matches("<script").count()),
        (1, 1),
        "the page's own"
    );

    let renamed = served.admin.replace("127.0.0.1", browser::OTHER_NAME);
    let page = browser::render(&renamed, &served.running.directory);
    assert_has(&page.text, &shown);
    assert_has(&page.text, &["only to loopback peers"]);
    assert!(!page.html.contains("operator") && !page.html.contains("app!=web"), "{}", page.html);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; `make test-all` runs it"]
async fn a_proxy_and_a_shard_node_report_their_own_parts() {
    let flags = ["--pods", "40", "--mirror", "pods", "--shards", "1", "--replicas", "1", "--proxies", "1"];
    let mut running = Running::start("monitored-processes", &flags);
    // Each is `child: NAME pid PID listen ADDRESS admin ADDRESS`.
    let lines: Vec<_> =
        std::iter::repeat_with(|| running.line()).take_while(|line| line.starts_with("child: ")).collect();
    let child = |name: &str, field: &str| {
        let line = lines.iter().rfind(|line| line.contains(name)).unwrap();
        line.split_whitespace().skip_while(|word| *word != field).nth(1).unwrap()
    };
    let (proxy, node) = (child("proxy", "admin"), child("shard", "admin"));
    let client = Client::of(&running).await;
    repeated(async || client.get("admin", "agent/1", "/api/v1/pods?resourceVersion=0", "200 mirror").await)
        .await;

    let status = report("status", proxy);
    assert_eq!((&status["role"], &status["requests"]["hits"]), (&json!("proxy"), &json!(1)));
    assert_eq!(
        columns(&status["mirrors"], &["resource", "objects"]),
        json!([["pods", status["shards"][0]["objects"]]])
    );
    let shards = json!([["available", [child("shard", "listen")]]]);
    assert_eq!(columns(&status["shards"], &["state", "nodes"]), shards);
    until("the client is listed", async || report("top", proxy)["clients"][0]["userAgent"] == "agent/1")
        .await;

    let page = browser::render(&format!("http://{proxy}"), &running.directory);
    assert_has(&page.text, &["of objects on the nodes", &format!("{} connected", child("shard", "listen"))]);

    let status = report("status", node);
    assert_eq!((&status["role"], &status["requests"]), (&json!("shard"), &Value::Null));
    assert!(status["shards"][0]["objects"].as_u64().unwrap() > 0, "{status}");
    assert_has(&stdout(&["status", "--admin", node]), &["pods v1 json", "0/1 local"]);
    assert_has(&stdout(&["top", "--admin", node]), &["No client has sent a request"]);
    let page = browser::render(&format!("http://{node}"), &running.directory);
    assert_has(&page.text, &["Requests to the apiserver", "pods v1 json", "0/1 local"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dev_gives_its_admin_address_and_its_authorizers_to_the_proxy() {
    let mut flags =
        vec!["--pods", "10", "--mirror", "pods", "--shards", "1", "--replicas", "1", "--proxies", "1"];
    flags.extend(["--admin", "127.0.0.1:0", "--upstream-authorizers", "RBAC"]);
    let mut running = Running::start("announced-admin", &flags);
    let admin = running.line().strip_prefix("admin: ").unwrap().trim_end().to_owned();
    while running.line().starts_with("child: ") {}

    let status = report("status", &admin);
    assert_eq!(status["role"], "proxy");
    assert_eq!(columns(&status["mirrors"], &["resource"]), json!([["pods"]]));
    until("the proxy evaluates RBAC", async || {
        report("status", &admin)["localAuthorization"]["authorizers"] == "RBAC"
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dev_shows_served_reads_the_objects_on_the_nodes_and_a_restart() {
    let flags = ["--pods", "40", "--shards", "2", "--proxies", "1", "--admin", "127.0.0.1:0"];
    let mut running = Running::start("first-minutes", &flags);
    let admin = running.line().strip_prefix("admin: ").unwrap().trim_end().to_owned();
    let children: Vec<_> =
        std::iter::repeat_with(|| running.line()).take_while(|line| line.starts_with("child: ")).collect();
    let status = report("status", &admin);
    assert_eq!(status["ready"], true, "{status}");
    assert_eq!(columns(&status["nodes"], &["reconnects"]), json!([[0], [0]]));

    until("the agents are served, and the objects are counted", async || {
        let status = report("status", &admin);
        let sum = |part: &str, field: &str| {
            status[part].as_array().unwrap().iter().map(|row| row[field].as_u64()).sum::<Option<u64>>()
        };
        let is_counted =
            |field| sum("mirrors", field) > Some(0) && sum("mirrors", field) == sum("shards", field);
        status["requests"]["hits"].as_u64() > Some(0)
            && status["localAuthorization"]["enabled"] == true
            && is_counted("objects")
            && is_counted("encodedBytes")
    })
    .await;

    // It is `child: shard 0/2 pid PID listen ADDRESS admin ADDRESS`.
    let node: Vec<_> = children.iter().find(|line| line.contains("shard 0/2")).unwrap().split(' ').collect();
    kill_process(Pid::from_raw(node[4].parse().unwrap()).unwrap(), Signal::KILL).unwrap();
    until("the restart shows", async || {
        let status = report("status", &admin);
        let mut nodes = status["nodes"].as_array().unwrap().iter();
        nodes.any(|row| row["address"] == node[6] && row["reconnects"].as_u64() > Some(0))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proxy_that_cannot_start_shows_the_missing_shard() {
    let cluster = Cluster::start("missing-shard").await;
    let node = weir_daemon::closed_port().unwrap().to_string();
    let flags = [
        "--kubeconfig",
        &cluster.kubeconfig(),
        "--node",
        &format!("0/1={node}"),
        "--mirror",
        "configmaps",
        "--admin",
        "127.0.0.1:0",
    ];
    let mut running = Running::run("proxy", "missing-shard", &flags);
    let admin = running.line().strip_prefix("admin: ").unwrap().trim_end().to_owned();
    until("the node is known", async || report("status", &admin)["unreachableNodes"] == json!([node])).await;
    let text = stdout(&["status", "--admin", &admin]);
    assert_has(&text, &["(proxy), not ready", "a node for every shard", "0/1 unavailable", &node]);
    until("the retries show", async || report("status", &admin)["retries"][0]["subject"] == json!(node))
        .await;
    assert_has(&stdout(&["status", "--admin", &admin]), &[&format!("shard node {node}")]);
    let metrics = crate::drain::admin(admin.trim_start_matches("http://"), "/metrics").1;
    let seconds =
        metrics.lines().find_map(|line| line.strip_prefix(r#"weir_retry_seconds{operation="shard node"} "#));
    assert!(seconds.unwrap().parse::<f64>().unwrap() > 0.0, "{metrics}");
}

#[test]
fn a_port_without_a_report_gets_one_message_with_the_remedy() {
    for (response, remedy) in [
        ("HTTP/1.1 403 Forbidden\r\ncontent-length: 4\r\n\r\n\x1b[2J", "use kubectl port-forward"),
        ("HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n", "a weir of this release"),
        ("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}", "a weir of this release"),
        ("\x15\x03\x03\x00\x02\x02\x32", "not its --listen address"),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        std::thread::spawn(move || {
            let mut stream = listener.accept().unwrap().0;
            assert_ne!(stream.read(&mut [0; 1_024]).unwrap(), 0);
            stream.write_all(response.as_bytes()).unwrap();
        });
        assert_fails(&address, remedy);
    }
    let address = weir_daemon::closed_port().unwrap().to_string();
    assert_fails(&address, "Start weir with --admin");
}

#[test]
fn the_variable_names_the_admin_port_unless_a_flag_names_a_cluster() {
    let address = weir_daemon::closed_port().unwrap().to_string();
    for (arguments, expected) in
        [(&["status"][..], &*address), (&["status", "--kubeconfig", "absent"], "--kubeconfig: ")]
    {
        let mut weir = assert_cmd::Command::cargo_bin("weir").unwrap();
        let output = weir.env("WEIR_ADMIN", &address).args(arguments).timeout(LIMIT).output().unwrap();
        assert_has(&String::from_utf8_lossy(&output.stderr), &[expected]);
    }
}

#[track_caller]
fn assert_fails(address: &str, remedy: &str) {
    let output = run(&["top", "--admin", address]);
    let message = String::from_utf8(output.stderr).unwrap();
    assert_eq!(
        (output.status.code(), output.stdout.len(), message.lines().count()),
        (Some(1), 0, 1),
        "{message}"
    );
    assert!(
        message.contains(address) && message.contains(remedy) && !message.contains('\x1b'),
        "{message:?}"
    );
}
