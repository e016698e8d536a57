//! `weir audit-pipe`, alone and as the reader of a weir's audit log.

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Output, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;
use weir_daemon::{Lifecycle, StopCause};

use crate::audit::{connect, list, serve};
use crate::canaries::Cluster;
use crate::drain::until;

fn command(pipe: &Path) -> Command {
    let mut command = Command::new(assert_cmd::cargo::cargo_bin("weir"));
    command.arg("audit-pipe").arg(pipe);
    command
}

fn create(pipe: &Path) -> Output {
    command(pipe).arg("--create-only").output().unwrap()
}

fn new_pipe(directory: &TempDir) -> PathBuf {
    let pipe = directory.path().join("weir/pipe");
    assert!(create(&pipe).status.success());
    pipe
}

/// Waits for a reader, which by then handles signals.
fn open_writer(pipe: &Path) -> File {
    File::options().write(true).open(pipe).unwrap()
}

/// A running `weir audit-pipe`, which is killed when dropped.
struct Reader {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Reader {
    fn start(pipe: &Path) -> Self {
        let mut child = command(pipe).stdout(Stdio::piped()).spawn().unwrap();
        Self { output: BufReader::new(child.stdout.take().unwrap()), child }
    }

    fn terminate(&self) {
        kill_process(Pid::from_child(&self.child), Signal::TERM).unwrap();
    }

    fn descriptors(&self) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(format!("/proc/{}/fd", self.child.id())).unwrap();
        entries.flatten().map(|entry| entry.path()).collect()
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.output.read_line(&mut line).unwrap();
        line
    }

    /// The rest of the output of a process that exits cleanly.
    fn rest(&mut self) -> String {
        let mut text = String::new();
        self.output.read_to_string(&mut text).unwrap();
        assert!(self.child.wait().unwrap().success());
        text
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

#[test]
fn an_existing_pipe_is_kept_and_any_other_file_is_refused() {
    let directory = TempDir::new().unwrap();
    assert!(create(&new_pipe(&directory)).status.success());
    std::fs::write(directory.path().join("file"), "kept").unwrap();
    for (name, message) in [("file", "is not a named pipe"), ("file/pipe", "File exists")] {
        let output = create(&directory.path().join(name));
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(
            output.status.code() == Some(2) && error.contains(name) && error.contains(message),
            "{error}"
        );
    }
}

#[test]
fn after_a_signal_the_copy_lasts_as_long_as_the_writer() {
    let directory = TempDir::new().unwrap();
    let pipe = new_pipe(&directory);
    let mut reader = Reader::start(&pipe);
    let mut writer = open_writer(&pipe);
    reader.terminate();
    for line in ["one\n", "two\n"] {
        writer.write_all(line.as_bytes()).unwrap();
        assert_eq!(reader.line(), line);
    }
    drop(writer);
    assert_eq!(reader.rest(), "");
}

#[tokio::test]
async fn an_event_never_continues_the_line_of_a_killed_writer() {
    let directory = TempDir::new().unwrap();
    let pipe = new_pipe(&directory);
    let mut reader = Reader::start(&pipe);
    let mut writer = open_writer(&pipe);
    writer.write_all(b"one\ntw").unwrap();
    assert_eq!(reader.line(), "one\n");
    let before = reader.descriptors();
    drop(writer);
    // The kubelet restarts a container long after the reader has seen its end.
    until("the reader opens the pipe again", async || reader.descriptors() != before).await;
    open_writer(&pipe).write_all(b"three\n").unwrap();
    assert_eq!([reader.line(), reader.line()], ["tw\n", "three\n"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_read_from_a_mirror_is_printed_once_although_the_reader_comes_late_and_is_killed() {
    let directory = TempDir::new().unwrap();
    let pipe = new_pipe(&directory);
    let cluster = Cluster::start("audit-pipe").await;
    let mut running =
        serve(&cluster, "audit-pipe", &["--audit=", "--audit-log-path", pipe.to_str().unwrap()]);
    running.ready();
    let lifecycle = Lifecycle::new();
    let connection = connect(&running.directory.join("kubeconfig"), &lifecycle).await;
    let mut served = 0;
    let mut read_until = async |wanted: &str| {
        until(wanted, async || {
            let answered_by = list(&connection, "secrets").await;
            served += usize::from(answered_by == "mirror");
            answered_by == wanted
        })
        .await;
    };

    read_until("passed; audit").await;
    let mut first = Reader::start(&pipe);
    read_until("mirror").await;
    first.child.kill().unwrap();
    let mut text = String::new();
    first.output.read_to_string(&mut text).unwrap();
    read_until("passed; audit").await;
    let mut second = Reader::start(&pipe);
    read_until("mirror").await;
    second.terminate();
    let rest = std::thread::spawn(move || second.rest());
    read_until("mirror").await;
    lifecycle.stop(StopCause::Requested);
    running.signal(Signal::TERM);
    assert_eq!(running.wait().1, "", "no event is on weir's own output");

    text.push_str(&rest.join().unwrap());
    let events = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    assert_eq!(events.filter(|event| event["objectRef"]["resource"] == "secrets").count(), served);
}
