//! Tests that text from a flag or a file reaches the terminal as text.

use std::process::Output;

use crate::dev::Running;
use crate::usage::{Directory, weir};

/// Sets a terminal's title, returns to the start of the line, and reverses the writing direction.
const HOSTILE: &str = "x\x1b]0;title\x07\r\u{202e}y";

#[track_caller]
fn assert_escaped(output: Output) {
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(text.contains("202e") && !text.contains(['\x1b', '\x07', '\r', '\u{202e}']), "{text:?}");
}

#[test]
fn errors_and_warnings_escape_an_argument() {
    let custom = format!("{HOSTILE}.farm.test");
    for arguments in [
        &[HOSTILE][..],
        &["serve", "--listen", HOSTILE],
        &["serve", "--kubeconfig", HOSTILE],
        &["doctor", "--kubeconfig", HOSTILE],
        &["advise", HOSTILE],
        &["route", "-f", HOSTILE],
        &["bench", "run", HOSTILE],
        &["rbac", "--mirror", &custom],
        &["rbac", "--service-account", &format!("a:{HOSTILE}")],
    ] {
        assert_escaped(weir(arguments).output().unwrap());
    }
}

#[test]
fn every_report_of_a_benchmark_escapes_its_profile() {
    let mut running = Running::start("escaped-profile", &["--pods", "1"]);
    running.ready();
    let list =
        |resource| serde_json::json!({"shares": 1, "staleList": {"version": "v1", "resource": resource}});
    let spec =
        serde_json::json!({"rate": 100, "total": 2, "client": 1, "requests": [list("pods"), list(HOSTILE)]});
    let directory = Directory::new("escaped-profile");
    let profile = directory.write("profile", &serde_json::json!({"version": 1, "spec": spec}).to_string());
    let kubeconfig = running.directory.join("kubeconfig");
    for report in ["--json", "--html"] {
        let mut bench = weir(&["bench", "run", &profile, "--no-metrics", report, "-"]);
        assert_escaped(
            bench.args(["--i-own-this-cluster", "--kubeconfig"]).arg(&kubeconfig).output().unwrap(),
        );
    }
}

#[test]
fn route_hands_a_manifest_to_a_pipe_unchanged() {
    let manifest = "kind: ConfigMap\ndata: {name: e\u{301}\u{a0}}\n";
    weir(&["route", "-f", "-"]).write_stdin(manifest).assert().success().stdout(manifest);
}

#[test]
fn dev_quotes_the_path_in_its_examples() {
    let mut running = Running::start("my files;true", &["--pods", "1"]);
    running.ready();
    let expected = format!("kubectl --kubeconfig '{}/kubeconfig' get pods", running.directory.display());
    let example = std::iter::repeat_with(|| running.line()).take(4).last().unwrap();
    assert!(example.contains(&expected), "{example}");
}
