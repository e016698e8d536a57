//! Tests in a browser that the admin page follows weir's health, and that it and the report of `weir bench` fit a screen.

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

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

async fn await_text(tab: &mut Tab, selector: &str, part: &str) {
    until(&format!("{selector} shows {part:?}"), async || tab.text(selector).contains(part)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; `make test-all` runs it"]
async fn the_header_is_not_green_without_an_apiserver_or_after_a_crash() {
    let cluster = Cluster::start("page-health").await;
    let flags = ["--kubeconfig", &cluster.kubeconfig(), "--mirror", "configmaps", "--admin", "127.0.0.1:0"];
    let mut running = Running::run("serve", "page-health", &flags);
    let admin = admin_url(&mut running);
    running.ready();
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
