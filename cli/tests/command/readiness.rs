//! Tests that a process becomes ready only after its `--mirror` resources have loaded.

use weir_sim::{RequestFilter, RequestLine};

use crate::canaries::Cluster;
use crate::dev::Running;
use crate::drain::{admin, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn process_is_live_but_not_ready_while_a_mirror_loads() {
    let cluster = Cluster::start("loading").await;
    let instance = cluster.sim.instance(0);
    instance.throttle_only(RequestFilter::resource(cluster.sim.resource("secrets").unwrap()), Some(1));
    let flags =
        ["--kubeconfig", &cluster.kubeconfig(), "--mirror", "configmaps,secrets", "--admin", "127.0.0.1:0"];
    let mut running = Running::run("serve", "loading", &flags);
    let line = running.line();
    let admin_address = line.strip_prefix("admin: http://").unwrap().trim_end();
    let is_of_secrets = |line: &RequestLine| line.uri.contains("/secrets");
    until("secrets are read", async || cluster.sim.take_requests().iter().any(is_of_secrets)).await;
    assert_eq!((admin(admin_address, "/livez").0, admin(admin_address, "/readyz").0), (200, 503));
    instance.throttle(None);
    instance.cut_streams();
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
