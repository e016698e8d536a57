//! Tests of the files that `--write-kubeconfig` refuses to write, and of what a written one must not hold.
//! `tests/real/quickstart` uses the written files with kubectl.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use base64::{Engine, engine::general_purpose::STANDARD};
use rcgen::{CertificateParams, KeyPair};
use serde_json::Value;

use crate::dev::Running;
use crate::usage::{Directory, kubeconfig, weir};

/// Runs weir in `directory`, asserts a usage error, and returns stderr.
#[track_caller]
fn refusal(directory: &Directory, list: &str, command: &str, target: &str) -> String {
    let arguments: Vec<_> = command.split(' ').collect();
    let mut weir = weir(&arguments);
    weir.current_dir(directory.path(".")).env("KUBECONFIG", list).env("TMPDIR", directory.path("."));
    let output = weir.args(["--listen", "127.0.0.1:0", "--write-kubeconfig", target]).output().unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{command} {target}: {text}");
    text
}

#[track_caller]
fn assert_protected(directory: &Directory, list: &str, command: &str, target: &str) {
    let before = fs::read(directory.path(target)).ok();
    let text = refusal(directory, list, command, target);
    assert!(text.contains(&format!("--write-kubeconfig: writing {target} would overwrite")), "{text}");
    assert_eq!(fs::read(directory.path(target)).ok(), before, "{command} {target}");
}

/// Returns a self-signed certificate and its key in PEM.
fn key_pair(name: &str) -> (String, String) {
    let key = KeyPair::generate().unwrap();
    let certificate = CertificateParams::new([name.to_owned()]).unwrap().self_signed(&key).unwrap();
    (certificate.pem(), key.serialize_pem())
}

#[test]
fn weirs_own_kubeconfig_is_not_overwritten_under_any_name() {
    let directory = Directory::new("own-names");
    let own = directory.write("own", &kubeconfig("{token: t}"));
    symlink("own", directory.path("link")).unwrap();
    symlink(".", directory.path("here")).unwrap();
    fs::hard_link(&own, directory.path("hard")).unwrap();
    for target in ["own", own.as_str(), "link", "hard", "here/own"] {
        assert_protected(&directory, "", "serve --kubeconfig own", target);
    }
    assert_protected(&directory, "", "serve --kubeconfig link", "own");
}

#[test]
fn no_entry_of_a_kubeconfig_list_is_written_even_if_it_is_missing() {
    let directory = Directory::new("list");
    directory.write("own", &kubeconfig("{token: t}"));
    directory.write("second", "apiVersion: v1\nkind: Config\n");
    symlink("behind", directory.path("dangling")).unwrap();
    symlink("missing", directory.path("to-missing")).unwrap();
    for target in ["second", "missing", "behind", "dangling", "to-missing"] {
        assert_protected(&directory, "missing:own:second:dangling", "serve", target);
    }
}

#[test]
fn no_other_file_that_weir_uses_is_overwritten() {
    let directory = Directory::new("others");
    let (certificate, key) = key_pair("localhost");
    for (name, text) in
        [("tls.crt", certificate.as_str()), ("tls.key", &key), ("token", "t"), ("hook-token", "t")]
    {
        directory.write(name, text);
    }
    directory.write("own", &kubeconfig("{tokenFile: token}"));
    directory.write("hook", &kubeconfig("{tokenFile: hook-token}"));
    weir(&["certs", "--out", &directory.path("."), "--shards", "1"]).assert().success();
    let peer = "proxy --node 0/1=127.0.0.1:9 --peer-ca ca.crt --peer-cert proxy.crt --peer-key proxy.key";
    for (command, target) in [
        ("serve", "token"),
        ("serve --tls-cert-file tls.crt --tls-private-key-file tls.key", "tls.key"),
        ("serve --audit-log-path audit.log", "./audit.log"),
        ("serve --audit-webhook-config-file hook", "hook"),
        ("serve --audit-webhook-config-file hook", "hook-token"),
        (peer, "proxy.key"),
        ("dev --kubeconfig own --shards 1 --replicas 1 --proxies 1", "own"),
    ] {
        directory.write("audit.log", "earlier events\n");
        assert_protected(&directory, "own", command, target);
    }
}

#[test]
fn a_file_that_weir_has_not_written_is_kept() {
    let directory = Directory::new("foreign");
    directory.write("own", &kubeconfig("{token: t}"));
    symlink("other", directory.path("link")).unwrap();
    let blank_start = " ".repeat(1 << 20) + "notes";
    for text in [kubeconfig("{token: the-only-copy}"), blank_start] {
        for (command, target, file) in [
            ("serve", "other", "other"),
            ("serve", "link", "other"),
            ("dev --pods 1", "other", "other"),
            ("dev --pods 1 --shards 1 --proxies 1", "other", "other"),
            ("dev --pods 1 --shards 1 --proxies 2", "first", "first.1"),
        ] {
            let path = directory.write(file, &text);
            let message = refusal(&directory, "own", command, target);
            assert!(message.contains("holds something that weir has not written"), "{message}");
            assert!(fs::read_to_string(path).unwrap() == text, "{command} {target}");
        }
    }
}

#[test]
fn a_target_that_is_no_file_is_named_and_nothing_is_left_behind() {
    let directory = Directory::new("special");
    directory.write("own", &kubeconfig("{token: t}"));
    fs::create_dir(directory.path("folder")).unwrap();
    for (target, cause) in
        [("folder", "Is a directory"), ("absent/file", "cannot write"), ("file/", "cannot write")]
    {
        let text = refusal(&directory, "own", "serve", target);
        assert!(text.contains(target) && text.contains(cause), "{text}");
    }
    assert_eq!(fs::read_dir(directory.path(".")).unwrap().count(), 2);
}

#[test]
fn a_link_in_the_place_of_a_numbered_kubeconfig_is_not_followed() {
    let directory = Directory::new("numbered");
    let other = directory.write("other", "kept");
    symlink("other", directory.path("written.1")).unwrap();
    let text = refusal(&directory, "", "dev --pods 1 --shards 1 --replicas 1 --proxies 2", "written");
    assert!(text.contains("written.1 is not a regular file"), "{text}");
    assert_eq!(fs::read_to_string(other).unwrap(), "kept");
}

#[test]
fn a_certificate_user_is_refused_off_loopback_with_the_remedies() {
    let directory = Directory::new("off-loopback");
    let (certificate, key) = key_pair("user");
    directory.write("user.crt", &certificate);
    directory.write("user.key", &key);
    let own = directory.write("own", &kubeconfig("{client-certificate: user.crt, client-key: user.key}"));
    let target = directory.path("written");
    let mut weir = weir(&["serve", "--kubeconfig", &own, "--write-kubeconfig", &target]);
    let output = weir.args(["--listen", "0.0.0.0:0", "--tls-self-signed"]).output().unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{text}");
    for words in
        ["--write-kubeconfig", "client certificate", "listen on 127.0.0.1", "--proxy-client-cert-file"]
    {
        assert!(text.lines().last().unwrap().contains(words), "{words} in {text}");
    }
    assert!(!Path::new(&target).exists());
}

#[test]
fn a_serving_certificate_that_kubectl_would_reject_is_refused() {
    let directory = Directory::new("nameless");
    let key = KeyPair::generate().unwrap();
    let certificate = CertificateParams::default().self_signed(&key).unwrap();
    directory.write("tls.pem", &format!("{}{}", certificate.pem(), key.serialize_pem()));
    directory.write("own", &kubeconfig("{token: t}"));
    let text =
        refusal(&directory, "own", "serve --tls-cert-file tls.pem --tls-private-key-file tls.pem", "written");
    assert!(text.contains("--write-kubeconfig: kubectl would reject --tls-cert-file"), "{text}");
    assert!(!Path::new(&directory.path("written")).exists());
}

#[test]
fn a_serving_certificate_is_written_with_its_name_and_without_its_key() {
    let directory = Directory::new("combined");
    let (certificate, key) = key_pair("weir.example");
    let both = directory.write("both.pem", &format!("{key}{certificate}"));
    let own = directory.write("own", &kubeconfig("{token: t}"));
    let flags = ["--kubeconfig", &own, "--tls-cert-file", &both, "--tls-private-key-file", &both];
    let mut running = Running::run("serve", "combined", &flags);
    running.ready();
    let written: Value =
        serde_json::from_slice(&fs::read(running.directory.join("kubeconfig")).unwrap()).unwrap();
    let cluster = &written["clusters"][0]["cluster"];
    assert_eq!(cluster["tls-server-name"], "weir.example");
    assert_eq!(cluster["certificate-authority-data"], STANDARD.encode(certificate));
}
