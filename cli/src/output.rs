//! The output of all commands: the `-o` flag, aligned columns and units.
//!
//! Text from a file, a flag or a server must not drive the terminal. So commands print through this module, which
//! [escapes](weir_daemon::escape) whatever it is given.
//!
//! A command's result waits for its reader. A server must not wait, so it prints with [`announce`]. Once the log has
//! started, notes and errors take their place in its queue.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, ErrorKind, IsTerminal, Write};
use std::os::unix::ffi::OsStrExt;
use std::panic::PanicHookInfo;
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::ValueEnum;
use serde::Serialize;
pub(crate) use weir_daemon::format::{align, bytes, duration, first_of, percent};
use weir_daemon::{LineQueue, escape, telemetry};

use crate::error::CliError;

/// Moves a terminal's cursor to the top and clears the screen.
const CLEAR_SCREEN: &str = "\x1b[H\x1b[J";

/// Further lines are dropped. A server announces about ten, and `weir dev` one more for each child that it starts.
const MAX_QUEUED_ANNOUNCEMENTS: usize = 1_024;

static ANNOUNCEMENTS: OnceLock<LineQueue> = OnceLock::new();
static IS_STDOUT_RESERVED: AtomicBool = AtomicBool::new(false);

/// The value of `-o`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum OutputFormat {
    Text,
    Json,
}

/// Writes to stdout. Returns false if its reader has gone, as `head` does.
pub(crate) fn print(text: &str) -> Result<bool, CliError> {
    write_stdout(&escape::lines(text))
}

/// Like [`print()`], on a cleared screen.
pub(crate) fn print_screen(text: &str) -> Result<bool, CliError> {
    write_stdout(&format!("{CLEAR_SCREEN}{}", escape::lines(text)))
}

/// Like [`print()`], for a user's own documents, which a file or another program must get unchanged.
pub(crate) fn print_documents(text: &str) -> Result<bool, CliError> {
    if io::stdout().is_terminal() { print(text) } else { write_stdout(text) }
}

/// Leaves stdout to a file that the user has sent there, so that another program can parse it.
pub(crate) fn reserve_stdout() {
    IS_STDOUT_RESERVED.store(true, Ordering::Relaxed);
}

/// Whether [`reserve_stdout`] was called.
pub(crate) fn is_stdout_reserved() -> bool {
    IS_STDOUT_RESERVED.load(Ordering::Relaxed)
}

/// Prints a line about work that must go on even if the line cannot be written.
pub(crate) fn print_line(line: &str) {
    let _ = print_result(line);
}

/// Prints a result and a newline, where [`reserve_stdout`] allows. A reader that has gone is no error.
pub(crate) fn print_result(line: &str) -> Result<(), CliError> {
    match AfterLog.write_all(format!("{}\n", escape::lines(line)).as_bytes()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(CliError::failed("print the result", error))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Prints a server's line that scripts wait for, such as `ready:`. It does not wait for the reader.
pub(crate) fn announce(line: &str) {
    let queue = ANNOUNCEMENTS.get_or_init(|| LineQueue::start("output", MAX_QUEUED_ANNOUNCEMENTS, AfterLog));
    queue.push(format!("{}\n", escape::lines(line)).as_bytes());
}

/// Writes `bytes` in one piece to stdout, or after [`reserve_stdout`] to stderr. It waits for the reader.
pub(crate) fn write_unescaped(bytes: &[u8]) -> io::Result<()> {
    if is_stdout_reserved() { io::stderr().write_all(bytes) } else { io::stdout().write_all(bytes) }
}

/// Lets the log catch up before each write, so that a terminal shows both in order.
struct AfterLog;

impl Write for AfterLog {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        flush_log();
        write_unescaped(line).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes one line to stderr.
pub(crate) fn note(line: &str) {
    write_stderr(&format!("{}\n", escape::line(line)), LineQueue::push);
}

/// The panic hook. The default hook would wait for the reader of stderr, and keep the process from stopping.
pub(crate) fn report_panic(panic: &PanicHookInfo<'_>) {
    let mut text = format!("thread '{}' {panic}\n", std::thread::current().name().unwrap_or("<unnamed>"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        text += &format!("stack backtrace:\n{backtrace}");
    }
    write_stderr(&escape::lines(&text), LineQueue::push);
    flush_log();
}

/// Writes what is queued, and then the error as the last line of stderr. The process must exit next.
pub(crate) fn finish(error: Option<&CliError>) {
    if let Some(announcements) = ANNOUNCEMENTS.get() {
        announcements.flush();
    }
    let messages = match error {
        Some(error @ (CliError::Usage(_) | CliError::Stopped(_) | CliError::InvalidResults(_))) => {
            vec![error.to_string()]
        }
        Some(CliError::Unmet(misses)) => misses.iter().map(ToString::to_string).collect(),
        Some(CliError::Failed { operation, source }) => vec![format!("{operation}: {source:#}")],
        Some(CliError::Reported) | None => return flush_log(),
    };
    let lines: Vec<_> = messages.iter().map(|message| format!("weir: {}\n", escape::line(message))).collect();
    // Tasks may still be running, and their log lines must not follow.
    write_stderr(&lines.concat(), LineQueue::close_with);
}

/// An error is ignored, since there is nowhere to report it.
fn write_stderr(text: &str, enqueue: fn(&LineQueue, &[u8])) {
    match telemetry::queue() {
        Some(log) => enqueue(log, text.as_bytes()),
        None => drop(io::stderr().write_all(text.as_bytes())),
    }
}

fn flush_log() {
    if let Some(log) = telemetry::queue() {
        log.flush();
    }
}

fn write_stdout(text: &str) -> Result<bool, CliError> {
    let mut stdout = io::stdout().lock();
    match stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(CliError::failed("write to standard output", error)),
    }
}

/// Indented JSON with a final newline. Invisible characters have JSON's escapes, so printing it changes nothing.
pub(crate) fn json(report: &impl Serialize) -> String {
    let text = serde_json::to_string_pretty(report).expect("a report consists of structs and lists");
    escape::json(text) + "\n"
}

/// A path as one word of a suggested command. Invisible characters and invalid UTF-8 need the `$'…'` of bash and zsh.
pub(crate) fn shell_word(path: &Path) -> String {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "-_./".contains(character);
    match path.to_str().filter(|text| !text.contains(escape::is_invisible)) {
        Some(text) if !text.is_empty() && text.chars().all(is_plain) => text.to_owned(),
        Some(text) => format!("'{}'", text.replace('\'', r"'\''")),
        None => format!("$'{}'", path.as_os_str().as_bytes().escape_ascii()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_keeps_its_meaning_when_it_is_printed() {
        let raw = "\x1b\n\u{9b}\u{202e}\u{e0001} Zoë";
        let printed = escape::lines(&json(&[raw]));
        assert_eq!(serde_json::from_str::<Vec<String>>(&printed).unwrap(), [raw]);
    }

    #[test]
    fn a_shell_reads_a_printed_path_as_that_one_word() {
        assert_eq!(
            shell_word(Path::new("/tmp/weir-dev_1/weir.kubeconfig")),
            "/tmp/weir-dev_1/weir.kubeconfig"
        );
        for path in [&b"my files;true"[..], b"~", b"", b"it's $HOME \\*", b"\x1b[2J\n'\"\\$HOME", b"caf\xe9a"]
        {
            let word = escape::lines(&shell_word(Path::new(std::ffi::OsStr::from_bytes(path))));
            let shell =
                std::process::Command::new("bash").args(["-c", &format!("printf '<%s>' {word}")]).output();
            assert_eq!(shell.unwrap().stdout, [&b"<"[..], path, b">"].concat(), "{word}");
        }
    }
}
