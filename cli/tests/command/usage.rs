//! Tests of usage errors: a one-sentence message and exit code 2. No test needs an upstream, because weir
//! must report an invalid file before it connects.

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::Stdio;

use assert_cmd::Command;
use rustix::process::{Pid, Signal, kill_process};

use crate::dev::LIMIT;

/// A temporary directory, removed on drop.
pub(crate) struct Directory(PathBuf);

impl Directory {
    pub(crate) fn new(name: &str) -> Self {
        let path = std::env::temp_dir().join(format!("weir-usage-{}-{name}", std::process::id()));
        std::fs::create_dir_all(&path).unwrap();
        Self(path)
    }

    pub(crate) fn write(&self, name: &str, text: &str) -> String {
        let path = self.0.join(name);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.0.join(name).to_str().unwrap().to_owned()
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        drop(std::fs::remove_dir_all(&self.0));
    }
}

pub(crate) fn weir(arguments: &[&str]) -> Command {
    let mut command = Command::cargo_bin("weir").unwrap();
    command.args(arguments).env_remove("KUBECONFIG").env("HOME", "/nonexistent").timeout(LIMIT);
    // In a pod, weir would otherwise find the cluster that runs the tests.
    command.env_remove("KUBERNETES_SERVICE_HOST").env_remove("WEIR_PEER_PLAINTEXT");
    command
}

/// Runs an invalid command line, asserts exit code 2 and returns stderr.
#[track_caller]
fn usage_error(arguments: &[&str]) -> String {
    let output = weir(arguments).output().unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{arguments:?}: {text}");
    assert!(output.stdout.is_empty(), "{arguments:?}: {:?}", String::from_utf8_lossy(&output.stdout));
    text
}

/// Asserts that stderr ends with a one-line error containing `words`, preceded only by INFO logs.
#[track_caller]
fn assert_usage_error(arguments: &[&str], words: &[&str]) {
    let text = usage_error(arguments);
    let mut log: Vec<_> = text.lines().collect();
    let message = log.pop().unwrap();
    // The first check of the fixture's apiserver may have failed by then.
    assert!(
        log.iter().all(|line| line.contains(" INFO ") || line.contains("instance cannot be reached")),
        "{arguments:?}: {text}"
    );
    assert!(message.starts_with("weir: "), "{text}");
    for word in words {
        assert!(message.contains(word), "{word} in {message}");
    }
}

pub(crate) fn kubeconfig(user: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: c\n\
         clusters: [{{name: c, cluster: {{server: \"https://127.0.0.1:9\"}}}}]\n\
         users: [{{name: u, user: {user}}}]\ncontexts: [{{name: c, context: {{cluster: c, user: u}}}}]\n"
    )
}

#[test]
fn help_names_every_command_and_option() {
    let output = weir(&["--help"]).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert_eq!((output.status.code(), output.stderr.is_empty()), (Some(0), true));
    for word in ["serve", "dev", "--help", "--version"] {
        assert!(text.contains(word), "{word} in {text}");
    }
    let output = weir(&["serve", "--help"]).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let options = [
        "--kubeconfig",
        "--upstream",
        "--listen",
        "--shards",
        "--mirror",
        "--write-kubeconfig",
        "--tick",
        "--tls-cert-file",
        "--tls-self-signed",
    ];
    for word in options {
        assert!(text.contains(word), "{word} in {text}");
    }
}

#[test]
fn help_has_the_common_flags_first_and_examples_last() {
    for flag in ["-h", "--help"] {
        let text = String::from_utf8(weir(&["serve", flag]).output().unwrap().stdout).unwrap();
        let headings: Vec<_> =
            text.lines().filter(|line| !line.starts_with(' ') && line.ends_with(':')).collect();
        assert_eq!((headings.first(), headings.last()), (Some(&"Options:"), Some(&"Examples:")), "{text}");
        for heading in ["Mirrors:", "Listener:", "Client certificates:", "Audit:"] {
            assert!(headings.contains(&heading), "{heading} in {text}");
        }
    }
}

#[test]
fn bash_completes_commands_and_flags() {
    // bash calls the function with the program, the word to complete and the word before it.
    let script = r#"eval "$("$0" completion bash)"
        COMP_WORDS=(weir se) COMP_CWORD=1; _weir weir se weir; echo "${COMPREPLY[@]}"
        COMP_WORDS=(weir serve --wr) COMP_CWORD=2; _weir weir --wr serve; echo "${COMPREPLY[@]}""#;
    let mut bash = Command::new("bash");
    bash.args(["-c", script]).arg(assert_cmd::cargo::cargo_bin("weir")).timeout(LIMIT);
    bash.assert().success().stdout("serve\n--write-kubeconfig\n");
}

#[test]
fn completion_has_a_script_for_other_shells_and_lists_them() {
    for shell in ["zsh", "fish", "powershell", "elvish"] {
        let output = weir(&["completion", shell]).output().unwrap();
        let script = String::from_utf8(output.stdout).unwrap();
        assert!(
            output.status.success() && script.contains("write-kubeconfig"),
            "{shell}: {:?}",
            output.stderr
        );
    }
    assert!(usage_error(&["completion", "csh"]).contains("zsh"));
}

#[test]
fn version_flag_prints_the_package_version() {
    let output = weir(&["--version"]).output().unwrap();
    let commit = option_env!("WEIR_COMMIT").and_then(|commit| commit.get(..8));
    let commit = commit.map_or_default(|commit| format!(" ({commit})"));
    let expected = format!("weir {}{commit}\n", env!("CARGO_PKG_VERSION"));
    assert_eq!(String::from_utf8(output.stdout).unwrap(), expected);
}

#[test]
fn missing_command_prints_usage() {
    assert!(usage_error(&[]).contains("Usage: weir"));
    assert!(usage_error(&["nonsense"]).contains("'nonsense'"));
}

#[test]
fn wrong_flags_are_named() {
    for (arguments, word) in [
        (&["serve", "--nonsense"][..], "--nonsense"),
        (&["serve", "--listen", "nonsense"], "--listen"),
        (&["serve", "--listen"], "--listen"),
        (&["serve", "--shards", "0"], "--shards"),
        (&["serve", "--shards", "257"], "--shards"),
        (&["serve", "--upstream", "http://[nonsense"], "--upstream"),
        (&["serve", "--tls-cert-file", "a.crt"], "--tls-private-key-file"),
        (&["serve", "--tls-private-key-file", "a.key"], "--tls-cert-file"),
        (
            &["serve", "--tls-cert-file", "a", "--tls-private-key-file", "b", "--tls-self-signed"],
            "--tls-self-signed",
        ),
        (&["serve", "--max-connections", "0"], "--max-connections"),
        (&["serve", "--client-ca-file", "ca"], "--proxy-client-cert-file"),
        (&["serve", "--proxy-client-cert-file", "a", "--proxy-client-key-file", "b"], "--client-ca-file"),
        (&["serve", "--requestheader-username-headers", "X User"], "--requestheader-username-headers"),
        (&["serve", "--kubeconfig", "a", "--in-cluster"], "--in-cluster"),
        (&["serve", "--drain", "30"], "--drain"),
        (&["serve", "--tick", "A/b"], "--tick"),
        (&["shard", "--tick", ""], "--tick"),
        (&["proxy", "--tick", "weir"], "--tick"),
        (&["dev", "--instances", "0"], "--instances"),
        (&["dev", "--seed", "x"], "--seed"),
    ] {
        assert!(usage_error(arguments).contains(word), "{arguments:?}");
    }
}

#[test]
fn shard_nodes_and_proxies_need_certificates_or_the_consent_to_plain_text_on_loopback() {
    let remedy = ["`weir certs`", "--peer-ca", "--peer-cert", "--peer-key"];
    for command in [&["shard", "--shard", "0/1", "--listen", "127.0.0.1:0"][..], &["proxy"]] {
        let local = [command, &["--node", "0/1=127.0.0.1:9"]].concat();
        assert_usage_error(&local, &remedy);
        assert_usage_error(&[command, &["--node", "0/1=0.0.0.0:9", "--peer-plaintext"]].concat(), &remedy);
        // With the consent, the start gets as far as the missing kubeconfig.
        assert_usage_error(&[&local[..], &["--peer-plaintext"]].concat(), &["--kubeconfig"]);
        for (value, expected) in [("true", "--kubeconfig"), ("false", "`weir certs`")] {
            let output = weir(&local).env("WEIR_PEER_PLAINTEXT", value).output().unwrap();
            assert!(String::from_utf8(output.stderr).unwrap().contains(expected), "{value}");
        }
    }
}

#[test]
fn a_kubeconfig_that_cannot_be_used_is_named_in_one_sentence() {
    let directory = Directory::new("kubeconfig");
    assert_usage_error(&["serve", "--kubeconfig", "/nonexistent/config"], &["/nonexistent/config"]);
    let broken = directory.write("broken", "clusters: [");
    assert_usage_error(&["serve", "--kubeconfig", &broken], &["--kubeconfig"]);
    let empty = directory.write("empty", "apiVersion: v1\nkind: Config\n");
    assert_usage_error(&["serve", "--kubeconfig", &empty], &["--kubeconfig"]);
    let token = directory.write("token", &kubeconfig("{token: t}"));
    assert_usage_error(&["serve", "--kubeconfig", &token, "--context", "absent"], &["absent"]);
    assert_usage_error(&["serve", "--in-cluster"], &[]);
}

/// Every address is on loopback, and weir exits before it connects.
#[test]
fn a_server_that_would_get_tokens_in_clear_text_is_refused() {
    let directory = Directory::new("plain");
    let proxied = r#""http://127.0.0.1:9", proxy-url: "http://127.0.0.1:9""#;
    for user in ["{token: t}", "{}"] {
        let file = directory.write("plain", &kubeconfig(user).replace(r#""https://127.0.0.1:9""#, proxied));
        for upstream in [&[][..], &["--upstream", "http://localhost:9"]] {
            let arguments = [&["serve", "--kubeconfig", &file][..], upstream].concat();
            assert_usage_error(&arguments, &["from proxy-url in clear text; use https://"]);
        }
    }
}

#[test]
fn unusable_listen_address_or_certificate_is_named() {
    let directory = Directory::new("listen");
    let from = directory.write("kubeconfig", &kubeconfig("{token: t}"));
    let first = ["serve", "--kubeconfig", from.as_str()];
    let serve = |flags: &[&'static str]| [&first[..], flags].concat();
    assert_usage_error(&serve(&["--listen", "0.0.0.0:0"]), &["--listen", "loopback"]);
    let occupied = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = occupied.local_addr().unwrap().to_string();
    assert_usage_error(&["serve", "--kubeconfig", &from, "--listen", &address], &["--listen", &address]);
    let files = ["--tls-cert-file", "/nonexistent/a.crt", "--tls-private-key-file", "/nonexistent/a.key"];
    assert_usage_error(&serve(&[&["--listen", "127.0.0.1:0"][..], &files].concat()), &["/nonexistent/a.crt"]);
    let unwritable = ["--listen", "127.0.0.1:0", "--write-kubeconfig", "/nonexistent/there"];
    assert_usage_error(&serve(&unwritable), &["--write-kubeconfig"]);
}

#[test]
fn startup_error_exits_without_waiting_for_stdin() {
    let directory = Directory::new("pipe");
    let from = directory.write("kubeconfig", &kubeconfig("{token: t}"));
    let occupied = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = occupied.local_addr().unwrap().to_string();
    let mut child = std::process::Command::new(assert_cmd::cargo::cargo_bin("weir"))
        .args(["serve", "--kubeconfig", &from, "--listen", &address, "--until-stdin-ends"])
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // Keep stdin open so that the process must exit by itself. If it hangs, dropping stdin stops it.
    let _stdin = child.stdin.take();
    let (sender, receiver) = std::sync::mpsc::channel();
    std::thread::spawn(move || sender.send(child.wait_with_output()));
    let output = receiver.recv_timeout(LIMIT).expect("it ends").unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.code() == Some(2) && text.contains(&address), "{text}");
}

#[test]
fn process_retries_an_unreachable_upstream_and_exits_on_sigterm() {
    let directory = Directory::new("waits");
    let from = directory.write("kubeconfig", &kubeconfig("{token: t}"));
    for command in ["serve", "shard"] {
        let own: &[&str] = match command {
            "serve" => &[],
            _ => &["--shard", "0/1", "--node", "0/1=127.0.0.1:9"],
        };
        let mut child = std::process::Command::new(assert_cmd::cargo::cargo_bin("weir"))
            .args([command, "--kubeconfig", &from, "--listen", "127.0.0.1:0", "--mirror", "deployments.apps"])
            .args(own)
            .env("WEIR_PEER_PLAINTEXT", "true")
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let text = BufReader::new(child.stderr.take().unwrap());
        let (sender, receiver) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            text.lines().map_while(Result::ok).for_each(|line| drop(sender.send(line)));
        });
        // Wait for two attempts to reach upstream.
        let lines = std::iter::from_fn(|| receiver.recv_timeout(LIMIT).ok()).take(50);
        let attempts = lines.filter(|line| line.contains("cannot discover")).take(2).count();
        kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
        let (sender, receiver) = std::sync::mpsc::channel();
        std::thread::spawn(move || sender.send(child.wait()));
        let status = receiver.recv_timeout(LIMIT).expect("it ends").unwrap();
        assert_eq!((attempts, status.code()), (2, Some(0)), "{command}");
    }
}

#[test]
fn route_prints_nothing_unless_all_of_its_input_is_valid() {
    let directory = Directory::new("route");
    let other = "# no workload, so no cluster is needed\nkind: ConfigMap\n";
    weir(&["route", "-f", "-"]).write_stdin(other).assert().success().stdout(other);
    let valid = directory.write("valid.yaml", other);
    let invalid = directory.write("invalid.yaml", "kind: Pod\n---\nkind: [\n");
    assert_usage_error(&["route", "-f", &valid, "-f", &invalid], &["invalid.yaml", "line 3"]);
    assert_usage_error(&["route", "-f", &directory.path("missing.yaml")], &["missing.yaml", "No such file"]);
    let pod = directory.write("pod.yaml", "kind: Pod\n");
    assert_usage_error(&["route", "-f", &valid, "-f", &pod], &["--kubeconfig"]);
}

#[test]
fn an_encoding_in_mirror_and_a_memory_limit_without_a_unit_get_their_remedy() {
    for command in ["serve", "dev", "shard", "proxy"] {
        let error = usage_error(&[command, "--mirror", "nodes,pods:protobuf"]);
        assert!(error.contains("use --preload pods:protobuf"), "{error}");
        let error = usage_error(&[command, "--memory-limit", "4"]);
        assert!(error.contains("try 4Mi or 4Gi"), "{error}");
    }
}
