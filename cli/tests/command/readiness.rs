//! Tests that a process becomes ready only after the mirrors of its flags and of its siblings have loaded.

use weir_sim::{RequestFilter, RequestLine};

use crate::canaries::Cluster;
use crate::dev::Running;
use crate::drain::{admin, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn process_is_live_but_not_ready_while_a_mirror_loads() {
    let cluster = Cluster::start("loading").await;
    let instance = cluster.sim.instance(0);
    instance.throttle_only(RequestFilter::both("list", cluster.sim.resource("secrets").unwrap()), Some(1));
    let flags =
        ["--kubeconfig", &cluster.kubeconfig(), "--mirror", "configmaps,secrets", "--admin", "127.0.0.1:0"];
    let mut running = Running::run("serve", "loading", &flags);
    let line = running.line();
    let admin_address = line.strip_prefix("admin: http://").unwrap().trim_end();
    let is_of_secrets = |line: &RequestLine| line.uri.contains("/secrets?limit=500");
    until("secrets are listed", async || cluster.sim.take_requests().iter().any(is_of_secrets)).await;
    assert_eq!((admin(admin_address, "/livez").0, admin(admin_address, "/readyz").0), (200, 503));
    instance.throttle(None);
    running.ready();
    assert_eq!(admin(admin_address, "/readyz").0, 200);
    let (_, checks) = admin(admin_address, "/readyz?verbose");
    assert!(checks.ends_with("[+]mirror secrets loaded ok\nreadyz check passed\n"), "{checks}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verbose_readiness_names_the_mirror_that_has_not_loaded() {
    let cluster = Cluster::start("verbose").await;
    let lists = RequestFilter::both("list", cluster.sim.resource("secrets").unwrap());
    cluster.sim.instance(0).refuse(lists, u32::MAX, 500);
    let flags =
        ["--kubeconfig", &cluster.kubeconfig(), "--mirror", "configmaps,secrets", "--admin", "127.0.0.1:0"];
    let mut running = Running::run("serve", "verbose", &flags);
    let line = running.line();
    let checks = || admin(line.strip_prefix("admin: http://").unwrap().trim_end(), "/readyz?verbose");
    until("config maps are loaded", async || checks().1.contains("[+]mirror configmaps loaded ok\n")).await;
    let (code, checks) = checks();
    assert!(code == 503 && checks.contains("[-]mirror secrets loaded failed\n"), "{code} {checks}");
}

/// Starts `weir serve`, and returns it with its admin address.
fn serve(cluster: &Cluster, name: &str, flags: &[&str]) -> (Running, String) {
    let common = ["--kubeconfig", &cluster.kubeconfig(), "--admin", "127.0.0.1:0"];
    let mut running = Running::run("serve", name, &[common.as_slice(), flags].concat());
    let address = running.line().strip_prefix("admin: http://").unwrap().trim_end().to_owned();
    (running, address)
}

fn mirrors(admin_address: &str) -> Vec<String> {
    let status: serde_json::Value = serde_json::from_str(&admin(admin_address, "/status").1).unwrap();
    let describe = |mirror: &serde_json::Value| {
        ["resource", "encoding", "state"].map(|key| mirror[key].as_str().unwrap()).join(" ")
    };
    status["mirrors"].as_array().unwrap().iter().map(describe).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_process_is_ready_once_it_has_those_mirrors_of_its_sibling_that_it_may_hold() {
    let cluster = Cluster::start("siblings").await;
    let (mut old, sibling) = serve(&cluster, "sibling-old", &["--preload", "cm:json,secrets"]);
    old.ready();
    assert_eq!(mirrors(&sibling), ["configmaps json ready", "secrets json ready"]);
    let instance = cluster.sim.instance(0);
    instance.throttle_only(RequestFilter::both("list", cluster.sim.resource("configmaps").unwrap()), Some(1));
    let (mut new, address) = serve(&cluster, "sibling-new", &["--siblings", &sibling]);
    let is_waiting = || admin(&address, "/readyz?verbose").1.contains("[-]mirrors of siblings loaded failed");
    until("it waits for the mirror", async || is_waiting()).await;
    instance.throttle(None);
    new.ready();
    assert_eq!(mirrors(&address), ["configmaps json ready"], "Secrets need this process's own opt-in");
    drop(old);
    let (mut alone, address) = serve(&cluster, "sibling-gone", &["--siblings", &sibling]);
    alone.ready();
    assert_eq!(admin(&address, "/readyz").0, 200);
}

/// The simulated apiserver has no protobuf, which only the first read reveals.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn preloading_an_encoding_that_the_apiserver_lacks_is_a_usage_error() {
    let cluster = Cluster::start("no-protobuf").await;
    let (mut running, _) = serve(&cluster, "no-protobuf", &["--preload", "cm:protobuf"]);
    assert_eq!(running.wait().0.code(), Some(2));
    let log = std::fs::read_to_string(running.directory.join("log")).unwrap();
    assert!(log.contains("--preload: configmaps has no protobuf encoding"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_preload_stops_the_start_only_in_a_built_in_group() {
    const TYPO: &str = "gaugez.metering.weir.test";
    let cluster = Cluster::start("undefined").await;
    let log = |running: &Running| std::fs::read_to_string(running.directory.join("log")).unwrap();
    let (mut running, address) = serve(&cluster, "undefined", &["--preload", &format!("cm,{TYPO}")]);
    running.ready();
    assert_eq!(mirrors(&address), ["configmaps json ready"]);
    until("the log names the typo", async || {
        log(&running).lines().any(|line| line.contains("WARN") && line.contains(TYPO))
    })
    .await;
    for flags in [["--admin", &address], ["--preload", TYPO]] {
        let mut doctor = std::process::Command::new(assert_cmd::cargo::cargo_bin("weir"));
        let output =
            doctor.args(["doctor", "--kubeconfig", &cluster.kubeconfig()]).args(flags).output().unwrap();
        let report = String::from_utf8(output.stdout).unwrap();
        assert!(report.contains(&format!("‼ {TYPO} is preloaded, but has no definition")), "{report}");
    }

    for (flag, name) in
        [("--preload", "fleets.apps"), ("--preload", &format!("{TYPO}:protobuf")), ("--mirror", TYPO)]
    {
        let (mut running, _) = serve(&cluster, "unknown", &[flag, name]);
        assert_eq!(running.wait().0.code(), Some(2), "{name}");
        assert!(log(&running).contains(&format!("{flag}: ")), "{}", log(&running));
    }
}
