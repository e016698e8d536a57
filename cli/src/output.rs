//! The output of all commands: the `-o` flag, aligned columns and units.
//!
//! Text from a file, a flag or a server must not drive the terminal. So commands print through this module, which
//! [escapes](weir_daemon::escape) whatever it is given.

use std::io::{ErrorKind, IsTerminal, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use clap::ValueEnum;
use serde::Serialize;
use tabwriter::TabWriter;
use weir_daemon::escape;

use crate::error::CliError;

/// Moves a terminal's cursor to the top and clears the screen.
const CLEAR_SCREEN: &str = "\x1b[H\x1b[J";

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
    if std::io::stdout().is_terminal() { print(text) } else { write_stdout(text) }
}

/// Writes one line to stderr. An error is ignored, since there is nowhere to report it.
pub(crate) fn note(line: &str) {
    let _ = std::io::stderr().write_all(format!("{}\n", escape::line(line)).as_bytes());
}

/// Prints the error as the last line of stderr. The process must exit next.
pub(crate) fn report_error(error: &CliError) {
    // Tasks may still be running. The lock is never released, so their log lines cannot follow.
    std::mem::forget(std::io::stderr().lock());
    match error {
        CliError::Usage(_) | CliError::Stopped(_) | CliError::InvalidResults(_) => {
            note(&format!("weir: {error}"));
        }
        CliError::Unmet(misses) => misses.iter().for_each(|miss| note(&format!("weir: {miss}"))),
        CliError::Failed { operation, source } => note(&format!("weir: {operation}: {source:#}")),
        CliError::Reported => {}
    }
}

fn write_stdout(text: &str) -> Result<bool, CliError> {
    let mut stdout = std::io::stdout().lock();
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

/// Joins lines and aligns their tab-separated columns.
pub(crate) fn align(lines: &[String]) -> String {
    let mut writer = TabWriter::new(Vec::new());
    for line in lines {
        writeln!(writer, "{}", line.trim_end()).expect("writing to a Vec cannot fail");
    }
    String::from_utf8_lossy(&writer.into_inner().expect("writing to a Vec cannot fail")).into_owned()
}

/// The first `limit` names, and how many more there are.
pub(crate) fn first_of<T: AsRef<str>>(names: &[T], limit: usize) -> String {
    let listed: Vec<_> = names.iter().take(limit).map(AsRef::as_ref).collect();
    match names.len() - listed.len() {
        0 => listed.join(", "),
        more => format!("{} and {more} more", listed.join(", ")),
    }
}

/// A size such as `12.5 MiB`.
pub(crate) fn bytes(bytes: u64) -> String {
    let power = bytes.max(1).ilog(1024);
    match ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"][power as usize] {
        "B" => format!("{bytes} B"),
        unit => format!("{:.1} {unit}", bytes as f64 / 1024_u64.pow(power) as f64),
    }
}

/// A duration in its two largest units, such as `3h5m`.
pub(crate) fn duration(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3_600 => format!("{}m{}s", seconds / 60, seconds % 60),
        3_600..86_400 => format!("{}h{}m", seconds / 3_600, seconds / 60 % 60),
        _ => format!("{}d{}h", seconds / 86_400, seconds / 3_600 % 24),
    }
}

/// A share such as `99.9%`, or `-` of nothing. It is rounded down, so that 100% means all.
pub(crate) fn percent(part: u64, whole: u64) -> String {
    match (u128::from(part) * 1_000).checked_div(whole.into()) {
        Some(tenths) => format!("{}.{}%", tenths / 10, tenths % 10),
        None => "-".to_owned(),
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

    #[test]
    fn units_change_at_their_bounds() {
        let sizes = [0, 1_023, 1_024, 5 << 29, u64::MAX].map(bytes);
        assert_eq!(sizes, ["0 B", "1023 B", "1.0 KiB", "2.5 GiB", "16.0 EiB"]);
        assert_eq!([59, 60, 3_599, 3_900, 90_000].map(duration), ["59s", "1m0s", "59m59s", "1h5m", "1d1h"]);
        assert_eq!(
            [percent(0, 0), percent(99_999, 100_000), percent(u64::MAX, u64::MAX)],
            ["-", "99.9%", "100.0%"]
        );
    }
}
