//! An output that nobody reads, or whose reader has left, stops no command.

use std::io::{self, PipeReader, PipeWriter, Read, Write};
use std::process::Command;

use http::HeaderValue;
use http_body_util::BodyExt;
use rustix::process::Signal;
use weir_upstream::Connection;

use crate::canaries::Cluster;
use crate::dev::Running;
use crate::drain::{Clients, admin, until};
use crate::repeats::get_authorized;

/// A pipe that is full for as long as its reader lives.
fn full_pipe() -> (PipeReader, PipeWriter) {
    let (mut reader, writer) = io::pipe().unwrap();
    let mut filler = writer.try_clone().unwrap();
    std::thread::spawn(move || filler.write_all(&vec![b'\n'; 4 << 20]));
    reader.read_exact(&mut [0]).unwrap();
    (reader, writer)
}

fn closed_pipe() -> PipeWriter {
    io::pipe().unwrap().1
}

fn redirect<'a>(command: &'a mut Command, output: &PipeWriter) -> &'a mut Command {
    command.stdout(output.try_clone().unwrap()).stderr(output.try_clone().unwrap())
}

fn weir(arguments: &[&str], output: &PipeWriter) -> Command {
    let mut command = Command::new(assert_cmd::cargo::cargo_bin("weir"));
    redirect(command.args(arguments).env_remove("KUBECONFIG").env("HOME", "/nonexistent"), output);
    command
}

/// Lists a resource, and returns who has answered.
async fn list(connection: &Connection, resource: &str) -> HeaderValue {
    let response = get_authorized(connection, &format!("/api/v1/{resource}?resourceVersion=0")).await;
    let answered_by = response.headers()["weir-answered-by"].clone();
    response.into_body().collect().await.unwrap();
    answered_by
}

async fn assert_stops(mut running: Running) {
    running.signal(Signal::TERM);
    until("weir exits", async || running.child.try_wait().unwrap().is_some()).await;
    assert_eq!(running.child.wait().unwrap().code(), Some(0));
}

/// Runs a server with both streams on `output`, until its audit has met that output.
async fn assert_serves_and_stops(name: &str, command: &str, flags: &[&str], output: &PipeWriter) {
    let running = Running::spawn(command, name, None, |command| {
        command.args(flags).args(["--mirror", "configmaps,secrets", "--drain", "0s", "--access-log"]);
        redirect(command, output);
    });
    until("weir listens", async || running.directory.join("kubeconfig").exists()).await;
    let clients = Clients::of(&running).await;
    let connection = clients.connect().await.unwrap();
    until("the audit is down", async || list(&connection, "secrets").await == "passed; audit").await;
    until("the mirror serves", async || list(&connection, "configmaps").await == "mirror").await;
    drop((connection, clients));
    assert_stops(running).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_serves_and_stops_with_a_full_or_closed_output() {
    let cluster = Cluster::start("output").await;
    let flags = ["--kubeconfig", &cluster.kubeconfig()];
    let (_reader, full) = full_pipe();
    assert_serves_and_stops("output-full", "serve", &flags, &full).await;
    assert_serves_and_stops("output-closed", "serve", &flags, &closed_pipe()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dev_and_its_children_serve_and_stop_with_a_full_or_closed_output() {
    let flags = ["--pods", "4", "--shards", "1", "--proxies", "1"];
    let (_reader, full) = full_pipe();
    assert_serves_and_stops("children-full", "dev", &flags, &full).await;
    assert_serves_and_stops("children-closed", "dev", &flags, &closed_pipe()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_log_lines_are_counted() {
    let mut running = Running::spawn("dev", "output-counted", None, |command| {
        command.args(["--pods", "1", "--reads", "0", "--drain", "0s", "--admin", "127.0.0.1:0"]);
        command.stderr(closed_pipe());
    });
    let address = running.line().trim_end().replace("admin: http://", "");
    until("a line is dropped", async || {
        let page = admin(&address, "/metrics").1;
        page.lines().find_map(|line| line.strip_prefix("weir_log_dropped_lines_total ")).unwrap() != "0"
    })
    .await;
    assert_stops(running).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_error_of_a_failed_start_follows_the_log() {
    let cluster = Cluster::start("output-failed").await;
    let kubeconfig = cluster.kubeconfig();
    let mut running =
        Running::run("serve", "output-error", &["--kubeconfig", &kubeconfig, "--mirror", "zzzzzz"]);
    assert_eq!(running.wait().0.code(), Some(2));
    let log = std::fs::read_to_string(running.directory.join("log")).unwrap();
    let (earlier, last) = log.trim_end().rsplit_once('\n').unwrap();
    assert!(earlier.contains(" weir_") && last.starts_with("weir: --mirror"), "{log}");
}

#[tokio::test]
async fn a_failed_start_exits_although_its_error_cannot_be_written() {
    let (_reader, full) = full_pipe();
    let mut child = weir(&["serve", "--kubeconfig", "/nonexistent/config"], &full).spawn().unwrap();
    until("weir exits", async || child.try_wait().unwrap().is_some()).await;
    assert_eq!(child.wait().unwrap().code(), Some(2));
}

#[test]
fn a_closed_output_changes_no_exit_code() {
    for (arguments, code) in [
        ("--help", 0),
        ("--no-such-flag", 2),
        ("rbac", 0),
        ("completion bash", 0),
        ("serve --kubeconfig /nonexistent/config", 2),
    ] {
        let arguments: Vec<_> = arguments.split(' ').collect();
        assert_eq!(weir(&arguments, &closed_pipe()).status().unwrap().code(), Some(code), "{arguments:?}");
    }
}

#[test]
fn a_benchmark_writes_its_report_with_a_closed_output() {
    let mut running = Running::start("output-bench", &["--pods", "4", "--changes", "1"]);
    running.ready();
    let bench = |arguments: &[&str]| {
        let mut command =
            weir(&["bench", "--i-own-this-cluster", "--kubeconfig", "kubeconfig"], &closed_pipe());
        command.args(arguments).current_dir(&running.directory).status().unwrap().code()
    };
    assert_eq!(bench(&["fill", "--kind", "configmaps", "--count", "2"]), Some(0));
    // A loaded machine may miss the rate.
    let code = bench(&["lists", "--kind", "configmaps", "--count", "2", "--html", "report.html"]);
    assert!(matches!(code, Some(0 | 3)), "{code:?}");
    assert!(std::fs::read_to_string(running.directory.join("report.html")).unwrap().contains("configmaps"));
}
