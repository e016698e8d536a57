//! End-to-end tests of `weir bench` against `weir dev`: tables, report files and exit codes.

use std::path::Path;
use std::process::Output;

use assert_cmd::Command;
use rustix::process::Signal;

use crate::dev::{LIMIT, Running};

/// The cluster of `weir dev` has Nodes.
const CONSENT: &str = "--i-own-this-cluster";

fn bench(arguments: &[&str]) -> Command {
    let mut command = Command::cargo_bin("weir").unwrap();
    command.arg("bench").args(arguments).env_remove("KUBECONFIG").env("HOME", "/nonexistent").timeout(LIMIT);
    command
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

/// Asserts that no request failed. A loaded machine may miss the rate, and the exit code must then say so.
#[track_caller]
fn assert_completed(output: &Output) {
    let stdout = text(&output.stdout);
    let expected = if stdout.contains("VOID") { 3 } else { 0 };
    assert_eq!(output.status.code(), Some(expected), "{stdout}{}", text(&output.stderr));
    assert!(!stdout.contains(": failed "), "{stdout}");
}

#[test]
fn rows_are_printed_and_written() {
    let mut weir = Running::start("bench", &["--pods", "10", "--changes", "1"]);
    weir.ready();
    let path = |name: &str| weir.directory.join(name).to_str().unwrap().to_owned();
    let kubeconfig = path("kubeconfig");
    let json = path("rows.json");
    let page = path("rows.html");
    let target = ["--kubeconfig", &*kubeconfig, CONSENT];
    let filled = bench(&target)
        .args(["fill", "--kind", "configmaps,pods,services", "--count", "20"])
        .output()
        .unwrap();
    assert!(filled.status.success(), "{}", text(&filled.stderr));
    assert!(text(&filled.stdout).starts_with("configmaps: 20 created"), "{}", text(&filled.stdout));

    let pid = weir.child.id().to_string();
    let count = ["--rate", "50", "--count", "20"];
    let lists =
        ["lists", "--kind", "configmaps", "--shape", "full,paged:7", "--write-between", "--pid", &pid];
    let listed =
        bench(&target).args(lists).args(count).args(["--json", &json, "--html", &page]).output().unwrap();
    assert_completed(&listed);
    let rows = text(&listed.stdout);
    let checks = "40 responses and events were checked against a first list from the same endpoint, and none was wrong.";
    // A loaded machine may miss the rate, which the report then says first.
    assert!(rows.lines().take(2).any(|line| line.starts_with(checks)), "{rows}");
    assert_eq!(rows.lines().filter(|line| line.contains("| configmaps ")).count(), 2, "{rows}");
    let report: serde_json::Value = serde_json::from_slice(&std::fs::read(&json).unwrap()).unwrap();
    assert_eq!(report["rows"][0]["checked"], 20);
    if cfg!(target_os = "linux") {
        assert_eq!(report["rows"][0]["servers"][0]["name"], "weir");
    } else {
        assert!(text(&listed.stderr).contains("--pid needs Linux"), "{}", text(&listed.stderr));
    }
    assert!(std::fs::read_to_string(Path::new(&page)).unwrap().contains("<svg"));

    std::os::unix::fs::symlink("/dev/fd/1", path("stdout")).unwrap();
    for name in ["-", "stdout"] {
        let mut command = bench(&target);
        command.current_dir(&weir.directory).args(["lists", "--kind", "configmaps", "--count", "1"]);
        let piped = command.args(["--json", name]).output().unwrap();
        let report: serde_json::Value = serde_json::from_slice(&piped.stdout).unwrap();
        assert_eq!(report["rows"][0]["checked"], 1);
        assert!(text(&piped.stderr).contains("| configmaps "), "{}", text(&piped.stderr));
    }
    assert!(weir.directory.join("stdout").is_symlink() && !weir.directory.join("-").exists());

    let watches = ["watches", "--kind", "configmaps", "--watchers", "3", "--of", "whole,shard:2"];
    let watched = bench(&target).args(watches).args(count).output().unwrap();
    assert_completed(&watched);
    let stormed = bench(&target).args(["storm", "--clients", "5", "--by-node"]).output().unwrap();
    assert_completed(&stormed);
    for command in [
        "controllers --kind pods,services",
        "kubelets --nodes 3 --mounts 0",
        "soak --kind pods --list-rate 50 --lap 30m",
    ] {
        assert_completed(&bench(&target).args(command.split(' ')).args(count).output().unwrap());
    }
    weir.signal(Signal::TERM);
    weir.wait();
}

#[test]
fn void_and_slow_runs_have_their_exit_codes_and_clean_deletes_the_objects() {
    let mut weir = Running::start("bench-void", &["--pods", "10", "--changes", "1"]);
    weir.ready();
    let kubeconfig = weir.directory.join("kubeconfig");
    let unasked = |command: &str| {
        bench(&["--kubeconfig", kubeconfig.to_str().unwrap()]).args(command.split(' ')).output().unwrap()
    };
    let run = |command: &str| unasked(&format!("{command} {CONSENT}"));
    for command in ["fill --count 9", "fleet", "lists"] {
        let refused = unasked(command);
        let stderr = text(&refused.stderr);
        assert_eq!(refused.status.code(), Some(2), "{stderr}");
        assert!(
            stderr.contains("has a Node that weir bench did not create") && stderr.contains(CONSENT),
            "{stderr}"
        );
    }
    assert_completed(&run("fill --count 3 --nodes 2"));
    // No machine answers 100 lists within a millisecond.
    let void = run("lists --shape node --rate 1000000 --count 100");
    assert_eq!(void.status.code(), Some(3), "{}", text(&void.stderr));
    assert!(text(&void.stderr).contains("the results are not valid"), "{}", text(&void.stderr));
    assert!(text(&void.stdout).contains("VOID"), "{}", text(&void.stdout));

    let steps = run("lists --rate 50,100 --count 2 --require p99<1h --require 100/s:max<1us");
    let stderr = text(&steps.stderr);
    assert_eq!((steps.status.code(), stderr.matches("is not met").count()), (Some(4), 1), "{stderr}");
    assert!(text(&steps.stdout).contains("| at 50/s, pods full"), "{}", text(&steps.stdout));

    let profile = weir.directory.join("profile.yaml");
    let get = "{shares: 1, staleGet: {version: v1, resource: pods, namespace: default, name: absent}}";
    std::fs::write(&profile, format!("version: 1\nspec: {{rate: 0.001, duration: 9999, requests: [{get}]}}"))
        .unwrap();
    let missing = run(&format!("run {} --total 3 --rate 100", profile.display()));
    let stderr = text(&missing.stderr);
    assert_eq!(missing.status.code(), Some(3), "{stderr}");
    assert!(stderr.contains("failed 3 times: 404 Not Found") && !stderr.contains("less load"), "{stderr}");
    let stdout = text(&missing.stdout);
    assert!(stdout.starts_with("The results are not valid: ") && !stdout.contains("wait was 0"), "{stdout}");
    assert!(stderr.contains(": phase 1 of 1\n"), "no progress in {stderr}");

    let kept = text(&unasked("clean --keep-namespaces").stdout);
    assert!(kept.contains("pods: 3 deleted") && kept.contains("nodes: 2 deleted"), "{kept}");
    let cleaned = unasked("clean");
    assert_completed(&cleaned);
    assert!(
        text(&cleaned.stderr).contains("waiting for the controller manager"),
        "{}",
        text(&cleaned.stderr)
    );
    assert!(text(&cleaned.stdout).contains("namespaces: 3 deleted"), "{}", text(&cleaned.stdout));
}

#[test]
fn h2c_listener_serves_authenticated_clients_on_loopback_only() {
    let mut weir = Running::start("h2c", &["--pods", "10", "--listen-h2c", "127.0.0.1:0"]);
    weir.ready();
    let log = std::fs::read_to_string(weir.directory.join("log")).unwrap();
    let line = log.lines().find(|line| line.contains("listening without TLS")).unwrap();
    let server = format!("http://{}", &line[line.find("127.0.0.1").unwrap()..]);
    for command in [
        "fill --count 20",
        "watches --watchers 20 --rate 50 --count 10",
        "lists --form json,metadata --rate 50 --count 5",
    ] {
        let mut admin = bench(&["--server", &server, "--token", "admin", CONSENT]);
        assert_completed(&admin.args(command.split(' ')).output().unwrap());
    }
    bench(&["--server", &server, "--token", "nobody", "lists", "--count", "1"]).assert().code(1);
    let refused = bench(&["--server", &server, "--token", "nobody", "clean"]).output().unwrap();
    assert_eq!(refused.status.code(), Some(1));
    assert!(text(&refused.stdout).contains("nodes: failed"), "{}", text(&refused.stdout));
    let mut anywhere = Running::start("h2c-anywhere", &["--tls-self-signed", "--listen-h2c", "0.0.0.0:0"]);
    assert_eq!(anywhere.wait().0.code(), Some(2));
}

#[test]
fn usage_errors_are_explained() {
    let kubeconfig = "/nonexistent/kubeconfig";
    for (arguments, expected) in [
        (&["--server", "ftp://127.0.0.1", "lists"][..], "is not a server URL"),
        (&["--kubeconfig", kubeconfig, "fill"], "--kubeconfig: "),
        (&["--kubeconfig", "/dev/null", "fill"], "it has no context"),
        #[cfg(target_os = "linux")]
        (&["--server", "http://127.0.0.1:1", "--pid", "4294967295", "lists"], "--pid: cannot read"),
        (&["--server", "http://127.0.0.1:1", "--pid", "a:1", "lists"], "with --compare"),
        (&["lists", "--shape", "some"], "full, paged:N"),
        (&["soak", "--lap", "0s"], "longer than zero"),
        (&["--server", "http://127.0.0.1:1", "controllers", "--kind", "pods,pods"], "pods is listed twice"),
        (&["lists", "--rate", "0"], "the rate must be from"),
        (&["lists", "--rate", "1,1e-300"], "the rate must be from"),
        (&["lists", "--count", "0"], "--count"),
        (&["lists", "--require", "p99"], "such as 'p99<1s'"),
        (&["lists", "--json", "/nonexistent/x"], "--json: cannot write"),
        (&["lists", "--html", "/"], "is a directory"),
        (&["lists", "--json", "-", "--html", "-"], "only one can go to standard output"),
        (&["run", "/nonexistent/profile"], "/nonexistent/profile: "),
    ] {
        let output = bench(arguments).output().unwrap();
        let stderr = text(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{arguments:?}: {stderr}");
        assert!(stderr.contains(expected), "{arguments:?}: {stderr}");
    }
}

#[test]
fn unreachable_server_exits_with_code_1() {
    let free = weir_daemon::closed_port().unwrap();
    let output = bench(&["--server", &format!("http://{free}"), "lists"]).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(text(&output.stderr).contains("cannot connect"), "{}", text(&output.stderr));
}
