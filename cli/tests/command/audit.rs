//! Where the events of the default audit go, and the flag that turns it off.

use std::path::Path;

use http::HeaderValue;
use http_body_util::BodyExt;
use rustix::process::Signal;
use serde_json::Value;
use weir_daemon::{Lifecycle, StopCause};
use weir_upstream::{Connection, Origin, Role, Upstream, UpstreamOptions};

use crate::canaries::Cluster;
use crate::dev::Running;
use crate::drain::until;
use crate::repeats::get_authorized;

pub(crate) async fn connect(kubeconfig: &Path, lifecycle: &Lifecycle) -> Connection {
    let origin = Origin::Kubeconfig { path: Some(kubeconfig.to_owned()), context: None };
    let weir = Upstream::load(UpstreamOptions::new(origin, Vec::new()), lifecycle).await.unwrap();
    weir.instances()[0].connect(Role::Feed).await.unwrap()
}

/// Lists a resource, and returns who has answered.
pub(crate) async fn list(connection: &Connection, resource: &str) -> HeaderValue {
    let response = get_authorized(connection, &format!("/api/v1/{resource}?resourceVersion=0")).await;
    let answered_by = response.headers()["weir-answered-by"].clone();
    response.into_body().collect().await.unwrap();
    answered_by
}

/// Lists config maps and then Secrets from their mirrors.
async fn read_both(kubeconfig: &Path) {
    let lifecycle = Lifecycle::new();
    let connection = connect(kubeconfig, &lifecycle).await;
    for resource in ["configmaps", "secrets"] {
        assert_eq!(list(&connection, resource).await, "mirror");
    }
    lifecycle.stop(StopCause::Requested);
}

pub(crate) fn serve(cluster: &Cluster, name: &str, more: &[&str]) -> Running {
    let kubeconfig = cluster.kubeconfig();
    let flags = ["--kubeconfig", &kubeconfig, "--mirror", "configmaps,secrets", "--drain", "1s"];
    Running::run("serve", name, &[&flags[..], more].concat())
}

fn log(running: &Running) -> String {
    std::fs::read_to_string(running.directory.join("log")).unwrap()
}

/// Stops weir, and returns the rest of its standard output.
fn stop(running: &mut Running) -> String {
    running.signal(Signal::TERM);
    running.wait().1
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_loopback_the_reads_of_secrets_go_to_standard_output() {
    let cluster = Cluster::start("audit-default").await;
    let mut running = serve(&cluster, "audit-default", &[]);
    running.ready();
    read_both(&running.directory.join("kubeconfig")).await;
    let event: Value = serde_json::from_str(&running.line()).unwrap();
    assert_eq!([&event["objectRef"]["resource"], &event["user"]["username"]], ["secrets", "weir"]);
    assert_eq!(stop(&mut running), "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flag_turns_the_default_off_with_a_warning() {
    let cluster = Cluster::start("audit-off").await;
    let mut running = serve(&cluster, "audit-off", &["--no-default-audit"]);
    running.ready();
    read_both(&running.directory.join("kubeconfig")).await;
    assert_eq!(stop(&mut running), "");
    assert!(log(&running).contains("are not audited"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_kubeconfig_on_standard_output_stays_clean() {
    let cluster = Cluster::start("audit-clean").await;
    let kubeconfig = cluster.kubeconfig();
    let flags = ["--kubeconfig", &kubeconfig, "--mirror", "configmaps,secrets", "--drain", "1s"];
    let mut running = Running::with_kubeconfig_on_stdout("audit-clean", &flags);
    let text = running.object();
    let written = running.directory.join("written");
    std::fs::write(&written, text).unwrap();
    until("weir is ready", async || log(&running).contains("ready: ")).await;
    read_both(&written).await;
    until("the event is on standard error", async || log(&running).contains(r#""resource":"secrets""#)).await;
    assert_eq!(stop(&mut running), "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_output_that_nobody_reads_passes_secrets_and_holds_up_nothing_else() {
    let cluster = Cluster::start("audit-blocked").await;
    let mut running = serve(&cluster, "audit-blocked", &[]);
    running.ready();
    let lifecycle = Lifecycle::new();
    let connection = connect(&running.directory.join("kubeconfig"), &lifecycle).await;
    until("the pipe is full", async || list(&connection, "secrets").await == "passed; audit").await;
    assert_eq!(list(&connection, "configmaps").await, "mirror");
    lifecycle.stop(StopCause::Requested);
    running.signal(Signal::TERM);
    until("weir exits", async || running.child.try_wait().unwrap().is_some()).await;
    assert!(running.wait().0.success());
}
