//! Tests of resource names and of the doctor while there is no apiserver. `tests/real/names` has the others.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::path::PathBuf;

use assert_cmd::Command;
use serde_json::json;

use crate::dev::{LIMIT, Running};

/// A kubeconfig whose server closes every connection. It is removed when dropped.
struct Unreachable(PathBuf);

impl Unreachable {
    fn new(name: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let config = json!({
            "current-context": "c",
            "clusters": [{"name": "c", "cluster": {
                "server": format!("https://{}", listener.local_addr().unwrap()),
                "insecure-skip-tls-verify": true,
            }}],
            "users": [{"name": "u", "user": {"token": "t"}}],
            "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
        });
        std::thread::spawn(move || listener.incoming().take(1_000).for_each(drop));
        let path = std::env::temp_dir().join(format!("weir-unreachable-{}-{name}", std::process::id()));
        std::fs::write(&path, config.to_string()).unwrap();
        Self(path)
    }

    fn path(&self) -> &str {
        self.0.to_str().unwrap()
    }
}

impl Drop for Unreachable {
    fn drop(&mut self) {
        drop(std::fs::remove_file(&self.0));
    }
}

/// Runs weir where it finds no kubeconfig. Returns the exit code, stdout and stderr.
fn weir(arguments: &[&str]) -> (Option<i32>, String, String) {
    let mut command = Command::cargo_bin("weir").unwrap();
    let output =
        command.args(arguments).env_clear().env("HOME", "/nonexistent").timeout(LIMIT).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code(), text(output.stdout), text(output.stderr))
}

#[test]
fn rbac_reads_no_kubeconfig_for_built_in_names() {
    let (code, roles, log) =
        weir(&["rbac", "--mirror", "Deploy,*.batch", "--kubeconfig", "/nonexistent/config"]);
    assert_eq!((code, log.as_str()), (Some(0), ""));
    assert!(roles.contains("[\"apps\"]\n    resources: [\"deployments\"]"), "{roles}");
    assert!(roles.contains("[\"batch\"]\n    resources: [\"*\"]"), "{roles}");
}

#[test]
fn rbac_prints_no_name_for_two_accounts() {
    let names = |flags: &str| {
        let arguments = format!("rbac --mirror pods --local-authorization {flags}");
        let (_, roles, _) = weir(&arguments.split_whitespace().collect::<Vec<_>>());
        roles
            .lines()
            .filter_map(|line| line.strip_prefix("  name: "))
            .map(str::to_owned)
            .collect::<BTreeSet<_>>()
    };
    let printed = [
        "--service-account a-b:c --proxy-service-account a-b:c",
        "--service-account a:b-c --proxy-service-account a:proxy",
        "--service-account a:only",
        "--proxy-service-account b:only",
        "",
    ]
    .map(names);
    assert!(printed.iter().all(|names| names.len() == 4), "{printed:?}");
    assert_eq!(printed.iter().flatten().collect::<BTreeSet<_>>().len(), 20, "{printed:?}");
    assert!(
        printed[1].contains(r#""weir:mirrored:a:b-c""#) && printed[1].contains(r#""weir:proxy:a:proxy""#)
    );
    assert!(printed[4].contains(r#""weir:mirrored""#));
}

#[test]
fn rbac_takes_plural_and_group_as_they_are_but_no_other_custom_name() {
    let unreachable = Unreachable::new("rbac");
    for source in [&[][..], &["--kubeconfig", unreachable.path()]] {
        let (code, roles, log) = weir(&[&["rbac", "--mirror", "tanks.farm.test"][..], source].concat());
        assert!(
            code == Some(0) && roles.contains("[\"farm.test\"]\n    resources: [\"tanks\"]"),
            "{roles}{log}"
        );
        assert!(log.starts_with("weir: warning: ") && log.lines().count() == 1, "{log}");
        let (code, roles, log) = weir(&[&["rbac", "--mirror", "tanks"][..], source].concat());
        assert_eq!((code, roles.as_str()), (Some(2), ""));
        assert!(
            log.contains("\"tanks\"") && log.contains("plural.group") && log.lines().count() == 1,
            "{log}"
        );
    }
}

#[test]
fn audit_names_do_not_make_the_start_wait_for_the_apiserver() {
    let unreachable = Unreachable::new("audit");
    let flags = ["--kubeconfig", unreachable.path(), "--audit", "secret,tanks.farm.test"];
    let mut running = Running::run("serve", "unreachable-audit", &flags);
    running.ready();
    let log = std::fs::read_to_string(running.directory.join("log")).unwrap();
    let warnings: Vec<_> = log.lines().filter(|line| line.contains("taken as plural.group")).collect();
    assert!(warnings.len() == 1 && warnings[0].contains("tanks.farm.test"), "{log}");
}

#[test]
fn doctor_fails_for_an_unreachable_apiserver_and_still_checks_the_listener() {
    let unreachable = Unreachable::new("doctor");
    let (code, report, log) = weir(&["doctor", "--kubeconfig", unreachable.path(), "--listen", ":0"]);
    assert_eq!((code, log.as_str()), (Some(1), ""), "{report}");
    let failed: Vec<_> = report.lines().filter(|line| line.starts_with('×')).collect();
    assert!(
        failed.len() == 2 && failed[0].contains("listener has no") && failed[1].ends_with("is unreachable"),
        "{report}"
    );
    assert!(report.ends_with("\n2 of 3 checks failed.\n") && report.contains("--tls-cert-file"), "{report}");
}

#[test]
fn doctor_reports_a_missing_kubeconfig_as_a_failed_check() {
    let (code, report, _) = weir(&["doctor", "--kubeconfig", "/nonexistent/config", "-o", "json"]);
    let report: serde_json::Value = serde_json::from_str(&report).unwrap();
    let check = &report["categories"][0]["checks"][0];
    assert!(code == Some(1) && report["success"] == false && check["result"] == "error", "{report}");
    assert!(check["detail"].as_str().unwrap().contains("/nonexistent/config"), "{report}");
}

#[test]
fn doctor_needs_no_kubeconfig_for_a_weir_that_runs() {
    let mut running = Running::start("doctor", &["--pods", "10", "--admin", "127.0.0.1:0"]);
    let admin = running.line().strip_prefix("admin: http://").unwrap().trim_end().to_owned();
    running.ready();
    let (code, report, _) = weir(&["doctor", "--admin", &admin]);
    assert_eq!(code, Some(0), "{report}");
    assert!(
        report.contains("‼ only the running weir") && report.contains("√ the serving certificate"),
        "{report}"
    );

    let closed = weir_daemon::closed_port().unwrap().to_string();
    for flags in [&["--admin", &closed][..], &["--admin", &admin, "--kubeconfig", "/nonexistent/config"]] {
        let (code, report, _) = weir(&[&["doctor"][..], flags].concat());
        assert!(code == Some(1) && report.contains("credentials cannot be loaded"), "{flags:?}: {report}");
    }
}

#[test]
fn doctor_warns_of_a_shard_node_or_proxy_without_peer_certificates() {
    let unreachable = Unreachable::new("doctor-peers");
    for (flags, expected) in [
        (&["--role", "shard"][..], true),
        (&["--role", "proxy"], true),
        (&["--role", "proxy", "--peer-plaintext"], false),
        (&[], false),
    ] {
        let (_, report, _) = weir(&[&["doctor", "--kubeconfig", unreachable.path()][..], flags].concat());
        assert_eq!(report.contains("‼ there are no peer certificates"), expected, "{flags:?}: {report}");
    }
}

#[test]
fn trust_in_a_file_of_authorizers_needs_their_names() {
    let (_, _, error) = weir(&["serve", "--trust-authorization-config"]);
    assert!(error.contains("required") && error.contains("--upstream-authorizers"), "{error}");
}

#[test]
fn doctor_checks_local_authorization_with_the_flag_of_the_weir_that_runs() {
    let flags = ["--pods", "10", "--admin", "127.0.0.1:0", "--upstream-authorizers", "Node,RBAC"];
    let mut running = Running::start("doctor-authorizers", &flags);
    let admin = running.line().strip_prefix("admin: http://").unwrap().trim_end().to_owned();
    running.ready();
    let kubeconfig = running.directory.join("kubeconfig");
    let doctor = ["doctor", "--mirror", "pods", "--kubeconfig", kubeconfig.to_str().unwrap()];
    for (flags, expected) in [
        (&["--admin", &admin][..], "is on: --upstream-authorizers names the authorizers (Node,RBAC)"),
        (&["--admin", &admin, "--upstream-authorizers", "none"], "is off: --upstream-authorizers is none"),
        (&[], "is off: the apiserver does not serve /flagz"),
    ] {
        let (_, report, _) = weir(&[&doctor[..], flags].concat());
        assert!(report.contains(&format!("local authorization {expected}")), "{flags:?}: {report}");
    }
}
