//! Tests in a browser that the admin page follows weir's health, and that it and the report of `weir bench` agree with
//! themselves and fit a screen.

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::browser::Tab;
use super::{Client, assert_has, run};
use crate::canaries::Cluster;
use crate::dev::Running;
use crate::drain::until;
use crate::repeats::repeated;

/// A phone and a laptop.
const WIDTHS: [u32; 2] = [400, 1_280];

/// The text that reaches beyond the window, its card or its cell.
const CUT_OFF: &str = r#"{
  const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  const cut = [];
  while (texts.nextNode()) {
    const range = new Range();
    range.selectNode(texts.currentNode);
    const { right, width } = range.getBoundingClientRect();
    const boxes = ["td, th", "section", "body"].map((box) => texts.currentNode.parentElement.closest(box));
    const isCut = boxes.some((box) => box && right > box.getBoundingClientRect().right + 1);
    if (width > 0 && isCut && !texts.currentNode.parentElement.closest("svg")) cut.push(texts.currentNode.data);
  }
  cut
}"#;

/// A process that is stopped until this is dropped.
struct Stopped(Pid);

impl Stopped {
    fn new(pid: &str) -> Self {
        let pid = Pid::from_raw(pid.parse().unwrap()).unwrap();
        kill_process(pid, Signal::STOP).unwrap();
        Self(pid)
    }
}

impl Drop for Stopped {
    fn drop(&mut self) {
        // The process may have been killed.
        let _ = kill_process(self.0, Signal::CONT);
    }
}

fn admin_url(running: &mut Running) -> String {
    running.line().strip_prefix("admin: ").unwrap().trim_end().to_owned()
}

/// Starts `weir serve` with a mirror of config maps, and returns it with its admin URL once it is ready.
fn start_serve(cluster: &Cluster, name: &str) -> (Running, String) {
    let flags = ["--kubeconfig", &cluster.kubeconfig(), "--mirror", "configmaps", "--admin", "127.0.0.1:0"];
    let mut running = Running::run("serve", name, &flags);
    let admin = admin_url(&mut running);
    running.ready();
    (running, admin)
}

async fn await_text(tab: &mut Tab, selector: &str, part: &str) {
    until(&format!("{selector} shows {part:?}"), async || tab.text(selector).contains(part)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; `make test-all` runs it"]
async fn the_header_is_not_green_without_an_apiserver_or_after_a_crash() {
    let cluster = Cluster::start("page-health").await;
    let (running, admin) = start_serve(&cluster, "page-health");
    let mut tab = Tab::start(&running.directory);
    tab.open(&admin, WIDTHS[0]);
    await_text(&mut tab, "#readiness .good", "ready").await;

    cluster.sim.instance(0).set_failing_check(Some("etcd"));
    await_text(&mut tab, "#problems .bad", "No apiserver is ready: 127.0.0.1:").await;
    assert_eq!(tab.text("#readiness .bad"), "degraded");
    assert_eq!(tab.evaluate(CUT_OFF), json!([]));
    assert_eq!(super::report("status", &admin)["ready"], true, "only the page judges more strictly");

    cluster.sim.instance(0).set_failing_check(None);
    await_text(&mut tab, "#readiness .good", "ready").await;
    assert_eq!(tab.text("#problems"), "");

    tab.evaluate("getSelection().selectAllChildren(document.querySelector('#readiness'))");
    running.signal(Signal::KILL);
    await_text(&mut tab, "#readiness .bad", "not responding").await;
    assert_eq!(tab.evaluate("getComputedStyle(document.querySelector('main')).filter"), "grayscale(1)");
    let text = tab.text("body");
    assert_has(&text, &["The figures below are those of", "configmaps"]);
    assert!(!text.split_whitespace().any(|word| ["now", "now;", "ago"].contains(&word)), "{text}");
}

/// The rows of `/status` on the recent failures of `operation`.
fn retries(admin: &str, operation: &str) -> Vec<Value> {
    let mut rows = super::report("status", admin)["retries"].as_array().unwrap().clone();
    rows.retain(|row| row["operation"] == operation);
    rows
}

async fn await_recovery(admin: &str, operation: &str) {
    let has_recovered = async || retries(admin, operation).iter().all(|row| row["recovered"] == true);
    until(&format!("{operation} has recovered"), has_recovered).await;
}

/// Loads the page anew, so that its header is not that of an earlier poll.
async fn assert_turns_green(tab: &mut Tab, admin: &str, operation: &str) {
    tab.open(admin, WIDTHS[1]);
    await_text(tab, "#readiness .good", "ready").await;
    assert!(!retries(admin, operation).is_empty(), "the page waited until the status forgot the failures");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; `make test-all` runs it"]
async fn the_header_is_green_once_killed_shard_nodes_have_recovered() {
    let flags = ["--pods", "20", "--shards", "1", "--proxies", "1", "--admin", "127.0.0.1:0"];
    let mut running = Running::start("page-recovery", &flags);
    let admin = admin_url(&mut running);
    let mut tab = Tab::start(&running.directory);
    // The proxy's replica of the pods fails with each kill, and the status lists it from the second failure.
    while retries(&admin, "local replica").is_empty() {
        let mut lines = std::iter::repeat_with(|| running.line()).take_while(|line| !line.is_empty());
        // It is `child: shard 0/1 pid PID listen ADDRESS admin ADDRESS`.
        let node = lines.find(|line| line.starts_with("child: shard")).unwrap();
        let has_replica = || super::report("status", &admin)["localReplicas"] != json!([]);
        until("the proxy has a replica", async || has_replica()).await;
        kill_process(Pid::from_raw(node.split(' ').nth(4).unwrap().parse().unwrap()).unwrap(), Signal::KILL)
            .unwrap();
        until("the replica has failed", async || !has_replica()).await;
    }
    await_recovery(&admin, "shard node").await;
    await_recovery(&admin, "local replica").await;
    assert_turns_green(&mut tab, &admin, "local replica").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; `make test-all` runs it"]
async fn the_header_is_green_once_the_apiserver_is_back() {
    let cluster = Cluster::start("page-outage").await;
    let (running, admin) = start_serve(&cluster, "page-outage");
    let mut tab = Tab::start(&running.directory);
    let apiserver = cluster.sim.instance(0);
    apiserver.set_gateway_status(Some(http::StatusCode::BAD_GATEWAY));
    apiserver.cut_streams();
    until("the feed keeps failing", async || {
        retries(&admin, "feed").iter().any(|row| row["recovered"] == false)
    })
    .await;

    apiserver.set_gateway_status(None);
    for operation in ["apiserver", "authorization", "feed"] {
        await_recovery(&admin, operation).await;
    }
    assert_turns_green(&mut tab, &admin, "feed").await;

    // An outage of a minute would be needed for a real streak in the log.
    for (logged, recovered, problems) in [(false, false, 0), (true, true, 0), (true, false, 1)] {
        let mut status = super::report("status", &admin);
        status["retries"] = json!([{"operation": "feed", "logged": logged, "recovered": recovered}]);
        let found =
            tab.evaluate(&format!("import('./health.js').then((health) => health.findProblems({status}))"));
        assert_eq!(found.to_string().matches("the log has its error").count(), problems, "{found}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; `make test-all` runs it"]
async fn the_page_opens_with_the_work_and_shows_commands_as_code() {
    let mut running = Running::start("page-work", &["--pods", "10", "--admin", "127.0.0.1:0"]);
    let admin = admin_url(&mut running);
    running.ready();
    let mut tab = Tab::start(&running.directory);
    tab.open(&admin, WIDTHS[1]);
    await_text(&mut tab, "main > :first-child", "pods").await;
    let work = tab.text("main > :first-child");
    assert_has(&work, &["Sent by mirrors", "Read by weir"]);
    assert!(!work.contains("Scans") && !work.contains("proxy"), "{work}");

    // The later polls get the status of a proxy with Events, and with a remedy that names a command.
    let mut status = super::report("status", &admin);
    status["role"] = json!("proxy");
    status["work"] = json!([
        {"resource": "events", "sent": 1_200, "readUpstream": 3_900, "notScanned": 4_500_000, "scannedUpstream": 7_800},
    ]);
    let cause = json!({"requests": 1, "explanation": "", "remedy": "Run `weir <b>`.", "resources": []});
    status["passed"] = json!([{"reason": "no permit", "causes": [cause]}]);
    tab.evaluate(&format!(
        "{{ const real = fetch; fetch = async (path) => path === 'status' ? Response.json({status}) : real(path) }}"
    ));
    await_text(&mut tab, "#work", "1,200").await;
    assert_has(
        &tab.text("#work"),
        &["events 1,200 3,900 4,500,000 7,800", "does not know what its shard nodes read"],
    );
    assert_eq!(tab.text("#passed code"), "weir <b>");
    assert!(!tab.text("body").contains('`'), "{}", tab.text("body"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; `make test-all` runs it"]
async fn the_report_opens_with_the_factor_of_its_waits() {
    let mut running = Running::start("report-factor", &["--pods", "10", "--changes", "1"]);
    running.ready();
    let file = |name: &str| running.directory.join(name).display().to_string();
    let [kubeconfig, report] = ["kubeconfig", "report.html"].map(file);
    let bench = |load: &str| {
        let mut words = vec!["bench", "--i-own-this-cluster", "--compare", &kubeconfig, &kubeconfig];
        words.extend(["--no-metrics", "--html", &report].into_iter().chain(load.split(' ')));
        let output = run(&words);
        assert!(matches!(output.status.code(), Some(0 | 3)), "{output:?}");
        output.status.success()
    };
    bench("fill --kind configmaps --count 2");
    // A loaded machine may void a run, which has no factor. With one list a round, the rounds differ widely.
    assert!((0..5).any(|_| bench("lists --kind configmaps --rate 8 --duration 1s")), "five runs were void");

    let mut tab = Tab::start(&running.directory);
    tab.open(&format!("file://{report}"), WIDTHS[1]);
    await_text(&mut tab, "td[data-column=metric]", "p50 ms").await;
    let opening = tab.text(".answer");
    let numbers = |text: &str| text.split(' ').filter_map(|word| word.parse().ok()).collect::<Vec<f64>>();
    let (claim, waits) = opening.split_once("The median wait was").unwrap();
    let waits = numbers(waits);
    let factor = waits[1] / waits[0];
    match claim.split_once(" times as quick") {
        // The factor has two digits or more.
        Some((before, _)) => {
            assert!((numbers(before).pop().unwrap() / factor - 1.0).abs() < 0.04, "{opening}");
        }
        None => assert!(claim.contains("was as quick as") && (1.0..1.07).contains(&factor), "{opening}"),
    }
    let [a, b, ratio] =
        ["A", "B", "A / B"].map(|name| numbers(&tab.text(&format!("td[data-column='{name}']")))[0]);
    assert!((a / b / ratio - 1.0).abs() < 0.01 || (a / b - ratio).abs() < 0.001, "{a} / {b} is not {ratio}");
    assert_has(&tab.text("body"), &["and none was wrong."]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; `make test-all` runs it"]
async fn a_lost_replica_shows_although_text_in_its_card_is_selected() {
    let mut flags = vec!["--pods", "10", "--mirror", "pods", "--admin", "127.0.0.1:0"];
    flags.extend(["--shards", "2", "--replicas", "2", "--proxies", "1"]);
    let mut running = Running::start("page-replica", &flags);
    let admin = admin_url(&mut running);
    let children: Vec<_> =
        std::iter::repeat_with(|| running.line()).take_while(|line| line.starts_with("child: ")).collect();
    let mut tab = Tab::start(&running.directory);
    tab.open(&admin, WIDTHS[1]);
    await_text(&mut tab, "#readiness .good", "ready").await;
    tab.evaluate("getSelection().selectAllChildren(document.querySelector('#shards td'))");

    // It is `child: shard 1/2 pid PID listen ADDRESS admin ADDRESS`. `weir dev` would restart a killed node at once.
    let node: Vec<_> = children.iter().rfind(|line| line.contains("shard 1/2")).unwrap().split(' ').collect();
    let _stopped = Stopped::new(node[4]);
    await_text(&mut tab, "#problems", &format!("The shard node {} is unreachable.", node[6])).await;
    await_text(&mut tab, "#problems", "Shard 1/2 has 1 of 2 replicas.").await;
    assert_has(&tab.text("#shards"), &["1/2 degraded"]);
    assert_eq!(tab.text("#readiness .good"), "");
    assert_eq!(tab.evaluate("getSelection().toString().trim()"), "0/2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; `make test-all` runs it"]
async fn reasons_remedies_and_verdicts_are_not_cut_off() {
    let flags = ["--pods", "10", "--changes", "1", "--reads", "0", "--admin", "127.0.0.1:0"];
    let mut running = Running::start("page-widths", &flags);
    let admin = admin_url(&mut running);
    running.ready();
    let client = Client::of(&running).await;
    let rbac = ["roles", "rolebindings", "clusterroles", "clusterrolebindings"];
    let rbac = rbac.map(|resource| format!("/apis/rbac.authorization.k8s.io/v1/{resource}"));
    let core = ["services", "secrets", "serviceaccounts", "namespaces", "events"];
    let others = core.map(|resource| format!("/api/v1/{resource}"));
    for path in rbac.iter().chain(&others).cycle().take(10 * 9) {
        drop(client.send("admin", "agent/1", path).await);
    }
    for path in ["/api/v1/pods", "/api/v1/nodes", "/apis/metering.weir.test/v1/gauges"] {
        let cached = format!("{path}?resourceVersion=0");
        repeated(async || client.get("admin", "agent/1", &cached, "200 mirror").await).await;
        for variant in ["?new=1", "/absent"] {
            drop(client.send("admin", "agent/1", &format!("{path}{variant}")).await);
        }
    }
    let file = |name: &str| running.directory.join(name).display().to_string();
    let [kubeconfig, report] = ["kubeconfig", "report.html"].map(file);
    for load in ["fill --kind configmaps --count 2", "lists --kind configmaps --count 8 --rate 100"] {
        let mut words = vec!["bench", "--i-own-this-cluster", "--compare", &kubeconfig, &kubeconfig];
        words.extend(["--html", &report].into_iter().chain(load.split(' ')));
        let output = run(&words);
        assert!(matches!(output.status.code(), Some(0 | 3)), "{output:?}");
    }

    let mut tab = Tab::start(&running.directory);
    for width in WIDTHS {
        tab.open(&admin, width);
        await_text(&mut tab, "#passed", "Use --mirror pods,nodes,configmaps,gauges.metering.weir.test,")
            .await;
        assert_eq!(tab.evaluate(CUT_OFF), json!([]), "the page at {width} pixels");
        tab.open(&format!("file://{report}"), width);
        until("the report shows", async || !tab.text("td[data-column=verdict]").is_empty()).await;
        assert_eq!(tab.evaluate(CUT_OFF), json!([]), "the report at {width} pixels");
    }
}
