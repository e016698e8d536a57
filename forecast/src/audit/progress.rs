//! A reader that shows a progress bar if stderr is a terminal. Errors of the terminal are ignored.

use std::io::{self, IsTerminal, Read, Write, stderr};
use std::time::{Duration, Instant};

use weir_daemon::format;

const WIDTH: usize = 30;
const REFRESH_INTERVAL: Duration = Duration::from_millis(250);
/// Moves to the start of the line and clears it.
const ERASE: &str = "\r\x1b[K";

pub(super) struct Progress<R> {
    source: R,
    done: u64,
    /// 0 for a pipe, whose size is unknown.
    size: u64,
    /// `None` without a terminal.
    shown: Option<Instant>,
}

impl<R> Progress<R> {
    pub(super) fn new(source: R, size: u64) -> Self {
        Self { source, done: 0, size, shown: stderr().is_terminal().then(Instant::now) }
    }
}

impl<R: Read> Read for Progress<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.source.read(buffer)?;
        self.done += length as u64;
        if self.shown.is_some_and(|shown| shown.elapsed() >= REFRESH_INTERVAL) {
            let _ = write!(stderr(), "{ERASE}{}", line(self.done, self.size));
            self.shown = Some(Instant::now());
        }
        Ok(length)
    }
}

impl<R> Drop for Progress<R> {
    fn drop(&mut self) {
        if self.shown.is_some() {
            let _ = write!(stderr(), "{ERASE}");
        }
    }
}

fn line(done: u64, size: u64) -> String {
    if done > size {
        return format!("{} read", format::bytes(done));
    }
    let bar = "#".repeat((done as f64 / size as f64 * WIDTH as f64) as usize);
    format!("[{bar:WIDTH$}] {} of {}", format::bytes(done), format::bytes(size))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pipe_or_a_growing_file_has_no_bar() {
        assert_eq!(line(512, 1_024), "[###############               ] 512 B of 1.0 KiB");
        assert_eq!([line(512, 0), line(512, 100)], ["512 B read", "512 B read"]);
    }
}
