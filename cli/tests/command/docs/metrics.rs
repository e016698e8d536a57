//! Generates the table of `docs/reference/metrics.md` from running processes, and checks its written part.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, sync_channel};

use super::{cell, check_generated, files, root, written_part};
use crate::canaries::Cluster;
use crate::dev::LIMIT;
use crate::drain::admin;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_metric_reference_matches_running_processes() {
    let cluster = Cluster::start("docs").await;
    let kubeconfig = cluster.kubeconfig();
    let audit_log = Path::new(&kubeconfig).with_file_name("audit.log").display().to_string();
    // The only shard node never dials its own advertised address, but needs one before it has bound its port.
    let reserved = TcpListener::bind("127.0.0.1:0").unwrap();
    let own = reserved.local_addr().unwrap().to_string();
    let start = |arguments: &[&str]| Server::start(&kubeconfig, arguments);
    let serve = start(&["serve", "--audit-log-path", &audit_log]);
    let shard = start(&["shard", "--shard", "0/1", "--advertise", &own, "--node", &format!("0/1={own}")]);
    let proxy =
        start(&["proxy", "--audit-log-path", &audit_log, "--node", &format!("0/1={}", shard.address)]);

    let written = written_part("metrics.md");
    let mut rows: BTreeMap<Metric, Vec<&str>> = BTreeMap::new();
    for (command, server) in [("serve", &serve), ("proxy", &proxy), ("shard", &shard)] {
        for metric in parse_metrics(&admin(&server.admin, "/metrics").1) {
            rows.entry(metric).or_default().push(command);
        }
    }
    for (name, help) in absent_gauges() {
        let [name, kind, labels, help] = [name, "gauge", "", help].map(str::to_owned);
        rows.insert(Metric { name, kind, labels, help }, vec!["serve", "proxy", "shard"]);
    }
    rows.retain(|metric, _| !written.contains(&format!("\n| `{}` |", metric.name)));
    let mut page =
        "\n| Metric | Type | Labels | Commands | Description |\n|---|---|---|---|---|\n".to_owned();
    for (Metric { name, kind, labels, help }, commands) in rows {
        page += &format!("| `{name}` | {kind} | {labels} | {} | {} |\n", commands.join(", "), cell(&help));
    }
    check_generated("metrics.md", &page);

    // A labelled metric is absent from /metrics until its first sample, so the written part lists those.
    let registered = registered_metrics();
    let documented = documented_metrics(&page);
    let written = documented_metrics(&written);
    for name in &registered {
        assert!(documented.contains(name) || written.contains(name), "metrics.md lacks weir_{name}");
    }
    for name in &written {
        assert!(registered.contains(name), "metrics.md lists weir_{name}, which is not registered");
    }
}

/// A ready weir process that mirrors config maps. It is killed when dropped.
struct Server {
    child: Child,
    admin: String,
    address: String,
}

impl Server {
    fn start(kubeconfig: &str, arguments: &[&str]) -> Self {
        let mut command = Command::new(assert_cmd::cargo::cargo_bin("weir"));
        command.args(arguments).args(["--kubeconfig", kubeconfig, "--mirror", "configmaps"]);
        command.args(["--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0", "--memory-limit", "1Gi"]);
        command.env("WEIR_PEER_PLAINTEXT", "true");
        let child = command.env("WEIR_LOG", "error").stdout(Stdio::piped()).spawn().unwrap();
        let mut server = Self { child, admin: String::new(), address: String::new() };
        let lines = server.stdout_lines();
        let next_address = || {
            let line = lines.recv_timeout(LIMIT).unwrap_or_else(|error| panic!("{arguments:?}: {error}"));
            line.rsplit([' ', '/']).next().unwrap().to_owned()
        };
        server.admin = next_address();
        server.address = next_address();
        server
    }

    fn stdout_lines(&mut self) -> Receiver<String> {
        let stdout = BufReader::new(self.child.stdout.take().unwrap());
        let (sender, receiver) = sync_channel(2);
        std::thread::spawn(move || {
            stdout.lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        receiver
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// A metric family, named as in a query.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Metric {
    name: String,
    kind: String,
    labels: String,
    help: String,
}

fn parse_metrics(page: &str) -> Vec<Metric> {
    let parse = |family: &str| {
        let (name, help) = family.lines().next()?.split_once(' ')?;
        let kind = family.lines().nth(1)?.rsplit(' ').next()?;
        let sample = family.lines().skip(2).find(|line| !line.starts_with('#'))?;
        let pairs = sample.split_once('{').map_or("", |(_, pairs)| pairs).split("\",");
        let labels: Vec<_> = pairs.filter_map(|pair| Some(pair.split_once('=')?.0)).collect();
        let name = if kind == "histogram" { name } else { sample.split(['{', ' ']).next()? };
        Some(Metric {
            name: name.to_owned(),
            kind: kind.to_owned(),
            labels: labels.join(", "),
            help: help.to_owned(),
        })
    };
    page.split("# HELP ").skip(1).map(|family| parse(family).unwrap_or_else(|| panic!("{family}"))).collect()
}

/// The literal names that the product passes to `Registry::register`, or to a collector's `counter`.
fn registered_metrics() -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let crates = ["cli", "daemon", "proxy", "routing", "shard-node", "upstream"];
    for file in crates.iter().flat_map(|name| files(&root().join(name).join("src"), "rs")) {
        if file.strip_prefix(root()).unwrap().to_string_lossy().contains("tests") {
            continue;
        }
        let text = fs::read_to_string(file).unwrap();
        let product = text.split("mod tests {").next().unwrap();
        let calls = [".register(", " counter("].into_iter().flat_map(|call| product.split(call).skip(1));
        names.extend(
            calls.filter_map(|call| Some(call.trim_start().strip_prefix('"')?.split_once('"')?.0.to_owned())),
        );
    }
    names
}

/// The names in the first column of the tables in `text`, as they are registered.
fn documented_metrics(text: &str) -> BTreeSet<String> {
    let names = text.lines().filter_map(|line| Some(line.strip_prefix("| `weir_")?.split_once('`')?.0));
    names.map(|name| name.trim_end_matches("_total").trim_end_matches("_info").to_owned()).collect()
}

/// The names and descriptions of the gauges that this build lacks. The gate's build has all, and so checks their rows.
fn absent_gauges() -> Vec<(&'static str, &'static str)> {
    let mut gauges = Vec::new();
    if !cfg!(all(feature = "jemalloc", target_os = "linux")) {
        gauges.push(("weir_heap_bytes", "Bytes allocated on the heap"));
    }
    if !cfg!(target_os = "linux") {
        gauges.extend([
            ("process_open_fds", "Number of open file descriptors"),
            ("process_resident_memory_bytes", "Resident memory size"),
            ("process_threads", "Number of threads"),
            ("process_virtual_memory_bytes", "Virtual memory size"),
        ]);
    }
    gauges
}
