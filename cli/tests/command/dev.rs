//! End-to-end tests of `weir dev`: it reports ready, serves from its mirrors and exits cleanly on SIGTERM.

use std::io::{BufRead, BufReader, Read};
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, ExitStatus, Stdio};
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use http_body_util::BodyExt;
use rustix::process::{Pid, Signal, kill_process};
use weir_daemon::{Lifecycle, StopCause};
use weir_upstream::{Origin, Role, Upstream, UpstreamOptions};

use crate::repeats::get_authorized;

/// The time after which a wait counts as a hang. A command can take seconds of CPU time in a debug build, and on a busy
/// machine it gets a hundredth of a core.
pub(crate) const LIMIT: Duration = Duration::from_secs(300);

/// A weir process and its directory. Dropping it kills the process and removes the directory.
pub(crate) struct Running {
    pub(crate) child: Child,
    /// `None` if the test has redirected it.
    stdout: Option<BufReader<ChildStdout>>,
    pub(crate) directory: PathBuf,
}

impl Running {
    pub(crate) fn start(name: &str, flags: &[&str]) -> Self {
        Self::spawn("dev", name, None, |command| {
            command.args(flags);
        })
    }

    /// Starts a subcommand with trace logging.
    pub(crate) fn run(command: &str, name: &str, flags: &[&str]) -> Self {
        Self::spawn(command, name, None, |command| {
            command.args(flags).env("WEIR_LOG", "trace").env("WEIR_PEER_PLAINTEXT", "true");
        })
    }

    /// Starts `weir serve --write-kubeconfig -`.
    pub(crate) fn with_kubeconfig_on_stdout(name: &str, flags: &[&str]) -> Self {
        Self::spawn("serve", name, Some("-".into()), |command| {
            command.args(flags);
        })
    }

    pub(crate) fn spawn(
        first: &str,
        name: &str,
        kubeconfig: Option<PathBuf>,
        change: impl FnOnce(&mut Command),
    ) -> Self {
        let directory = std::env::temp_dir().join(format!("weir-cli-{}-{name}", std::process::id()));
        std::fs::create_dir_all(&directory).unwrap();
        let mut command = Command::new(assert_cmd::cargo::cargo_bin("weir"));
        command.args([first, "--listen", "127.0.0.1:0", "--write-kubeconfig"]);
        command.arg(kubeconfig.unwrap_or_else(|| directory.join("kubeconfig")));
        // Tests use a single connection, which a random GOAWAY would close.
        command.args(["--goaway-chance", "0"]);
        // Any temporary files that weir leaks end up in this directory.
        command.env("TMPDIR", &directory).stdout(Stdio::piped());
        command.stderr(std::fs::File::create(directory.join("log")).unwrap());
        change(&mut command);
        let mut child = command.spawn().unwrap();
        let stdout = child.stdout.take().map(BufReader::new);
        Self { child, stdout, directory }
    }

    /// Waits for the `ready:` line and returns its address.
    pub(crate) fn ready(&mut self) -> String {
        let line = self.line();
        let log = || std::fs::read_to_string(self.directory.join("log")).unwrap();
        assert!(!line.is_empty(), "weir has exited, or was killed after {LIMIT:?}:\n{}", log());
        let address = line.strip_prefix("ready: https://").unwrap_or_else(|| panic!("{line:?}"));
        assert!(address.starts_with("127.0.0.1:") && !address.ends_with(":0\n"), "{line:?}");
        address.trim_end().to_owned()
    }

    /// The next line that it prints.
    pub(crate) fn line(&mut self) -> String {
        self.read_stdout(|stdout| {
            let mut line = String::new();
            stdout.read_line(&mut line).unwrap();
            line
        })
    }

    /// The next JSON object that it prints, which no newline has to follow.
    pub(crate) fn object(&mut self) -> String {
        self.read_stdout(|stdout| {
            let mut values = serde_json::Deserializer::from_reader(stdout).into_iter::<serde_json::Value>();
            values.next().unwrap().unwrap().to_string()
        })
    }

    /// Sends it a signal.
    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Sends a signal, then returns the exit status and remaining stdout.
    fn stop(&mut self, signal: Signal) -> (ExitStatus, String) {
        self.signal(signal);
        self.wait()
    }

    /// Waits for the process to exit, and returns its status and remaining stdout.
    pub(crate) fn wait(&mut self) -> (ExitStatus, String) {
        let text = self.read_stdout(|stdout| {
            let mut text = String::new();
            stdout.read_to_string(&mut text).unwrap();
            text
        });
        (self.child.wait().unwrap(), text)
    }

    /// Reads stdout, killing the process if that takes longer than [`LIMIT`].
    fn read_stdout(&mut self, read: impl FnOnce(&mut BufReader<ChildStdout>) -> String) -> String {
        let (done, is_done) = sync_channel::<()>(1);
        let pid = Pid::from_child(&self.child);
        std::thread::scope(|scope| {
            scope.spawn(move || {
                // Dropping the sender signals completion.
                if is_done.recv_timeout(LIMIT) == Err(std::sync::mpsc::RecvTimeoutError::Timeout) {
                    let _ = kill_process(pid, Signal::KILL);
                }
            });
            let text = read(self.stdout.as_mut().unwrap());
            drop(done);
            text
        })
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
        drop(std::fs::remove_dir_all(&self.directory));
    }
}

/// Sends a GET using the written kubeconfig. Returns the status code, `weir-answered-answered_by` header and body.
async fn get(running: &Running, path: &str) -> (u16, String, String) {
    let lifecycle = Lifecycle::new();
    let origin = Origin::Kubeconfig { path: Some(running.directory.join("kubeconfig")), context: None };
    let options = UpstreamOptions::new(origin, Vec::new());
    let weir = Upstream::load(options, &lifecycle).await.unwrap();
    let connection = weir.instances()[0].connect(Role::Feed).await.unwrap();
    let response = get_authorized(&connection, path).await;
    let code = response.status().as_u16();
    let answered_by = response.headers()["weir-answered-by"].to_str().unwrap().to_owned();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    drop(connection);
    // Close the connection, or weir would wait for this client at shutdown.
    lifecycle.stop(StopCause::Requested);
    assert!(lifecycle.stopped(LIMIT).await.left.is_empty());
    (code, answered_by, String::from_utf8(body.to_vec()).unwrap())
}

#[tokio::test]
async fn dev_reports_ready_serves_and_exits() {
    let mut running = Running::start(
        "serves",
        &["--mirror", "pods,gauges.metering.weir.test", "--shards", "3", "--pods", "40", "--drain", "1s"],
    );
    running.ready();
    let (code, answered_by, body) = get(&running, "/api/v1/pods?resourceVersion=0").await;
    assert_eq!((code, answered_by.as_str()), (200, "mirror"), "{body}");
    assert!(
        body.starts_with(r#"{"kind":"PodList","apiVersion":"v1","metadata":{"resourceVersion":""#),
        "{body}"
    );
    let (code, answered_by, body) =
        get(&running, "/apis/metering.weir.test/v1/gauges?resourceVersion=0").await;
    assert_eq!((code, answered_by.as_str()), (200, "mirror"), "{body}");
    assert!(body.starts_with(r#"{"apiVersion":"metering.weir.test/v1","items":[{"apiVersion":"#), "{body}");
    let (code, answered_by, body) = get(&running, "/version").await;
    assert_eq!((code, answered_by.as_str()), (200, "passed; not a read of objects"), "{body}");
    let (status, text) = running.stop(Signal::TERM);
    let log = std::fs::read_to_string(running.directory.join("log")).unwrap();
    assert_eq!(status.code(), Some(0), "{log}");
    assert!(text.contains("kubectl --kubeconfig") && text.contains("curl"), "{text}");
    assert!(log.contains("received a shutdown signal") && !log.contains("did not stop in time"), "{log}");
}

#[tokio::test]
async fn dev_ends_on_an_interrupt_and_leaves_no_files_behind() {
    let mut running = Running::start("interrupt", &["--pods", "40", "--drain", "1s"]);
    running.ready();
    let names = |running: &Running| {
        let entries = std::fs::read_dir(&running.directory).unwrap();
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect::<Vec<_>>()
    };
    assert_eq!(names(&running).len(), 3, "{:?}", names(&running));
    let (status, _) = running.stop(Signal::INT);
    assert_eq!(status.code(), Some(0));
    let mut left = names(&running);
    left.sort();
    assert_eq!(left, ["kubeconfig", "log"]);
}

#[test]
fn the_printed_comparison_has_weir_on_one_side_and_the_apiserver_on_the_other() {
    let mut running = Running::start("printed-comparison", &["--pods", "10", "--changes", "1"]);
    running.ready();
    let lines = std::iter::repeat_with(|| running.line()).take_while(|line| !line.is_empty());
    let commands: Vec<_> = lines.filter(|line| line.starts_with("  weir bench ")).take(2).collect();
    let run = |line: String| {
        let mut shell = assert_cmd::Command::new("sh");
        let script = line.trim().replacen("weir", r#""$0""#, 1);
        let weir = assert_cmd::cargo::cargo_bin("weir");
        let output = shell.args(["-c", &script]).arg(weir).timeout(LIMIT).output().unwrap();
        // A loaded machine may miss the rate.
        assert!(matches!(output.status.code(), Some(0 | 3)), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    run(commands[0].clone());
    let report = run(format!("{} --count 1 --rounds 1", commands[1].trim()));
    assert!(report.contains("Through weir (A") && report.contains("Directly (B"), "{report}");
}

#[test]
fn mirroring_an_unknown_resource_is_a_usage_error() {
    let mut command = assert_cmd::Command::cargo_bin("weir").unwrap();
    command.args(["dev", "--listen", "127.0.0.1:0", "--mirror", "gadgets.weir.test"]).timeout(LIMIT);
    let output = command.output().unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{text}");
    let last = text.lines().last().unwrap();
    assert!(last.starts_with("weir: ") && last.contains("gadgets.weir.test"), "{text}");
}
