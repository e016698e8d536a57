//! The warning about an unsupported Kubernetes release.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};

use crate::dev::LIMIT;

/// Starts an apiserver that serves only `/version`, which need not be weir's first request. Returns its URL.
fn apiserver_of_version(version: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let body = format!(r#"{{"gitVersion":"{version}"}}"#);
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let body = body.clone();
            std::thread::spawn(move || respond(stream, &body));
        }
    });
    url
}

fn respond(mut stream: TcpStream, version: &str) -> std::io::Result<()> {
    let lines = BufReader::new(&stream).lines().map_while(Result::ok);
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    if head.first().is_some_and(|request| request.starts_with("GET /version ")) {
        write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{version}", version.len())?;
    }
    Ok(())
}

#[test]
fn a_release_below_the_supported_range_is_logged_at_start() {
    let kubeconfig = std::env::temp_dir().join(format!("weir-version-{}", std::process::id()));
    let server = apiserver_of_version("v1.29.4");
    let text = format!(
        "{{apiVersion: v1, kind: Config, current-context: c, clusters: [{{name: c, cluster: {{server: '{server}'}}}}], \
         users: [{{name: u, user: {{token: t}}}}], contexts: [{{name: c, context: {{cluster: c, user: u}}}}]}}"
    );
    std::fs::write(&kubeconfig, text).unwrap();
    let mut child = Command::new(assert_cmd::cargo::cargo_bin("weir"))
        .args(["serve", "--listen", "127.0.0.1:0", "--until-stdin-ends", "--kubeconfig"])
        .arg(&kubeconfig)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let log = BufReader::new(child.stderr.take().unwrap());
    let (sender, receiver) = std::sync::mpsc::sync_channel(1);
    std::thread::spawn(move || {
        sender.send(log.lines().map_while(Result::ok).find(|line| line.contains("unsupported Kubernetes")))
    });
    let warning = receiver.recv_timeout(LIMIT);
    child.kill().unwrap();
    child.wait().unwrap();
    std::fs::remove_file(&kubeconfig).unwrap();
    let warning = warning.unwrap().expect("weir ended without the warning");
    assert!(["WARN", "v1.29.4", "1.31"].iter().all(|part| warning.contains(part)), "{warning}");
}
