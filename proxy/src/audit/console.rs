//! The sink of a process that names none: its standard output, which may be a pipe that nobody reads.

use std::io::{self, Write};
use std::time::Duration;

use bytes::Bytes;
use tokio_util::sync::CancellationToken;

use super::sink::{Sink, Source, Writer};

/// A write that takes this long is blocked.
const MAX_WRITE_TIME: Duration = Duration::from_secs(1);

/// A standard stream of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Console {
    /// Standard output.
    Stdout,
    /// Standard error, for a process whose standard output is taken.
    Stderr,
}

impl Console {
    /// Creates the queue for this stream.
    pub fn sink(self) -> (Sink, Source) {
        let name = match self {
            Self::Stdout => "stdout",
            Self::Stderr => "stderr",
        };
        Sink::with_max_write_time(name, Some(MAX_WRITE_TIME))
    }

    /// Writes events until `stop` is cancelled, then flushes the queue.
    pub async fn run(self, source: Source, stop: CancellationToken) {
        source.write_to(self, stop).await;
    }

    /// One write for each line, so that the log can share the stream.
    fn append(self, lines: &[Bytes]) -> (usize, io::Result<()>) {
        for (count, line) in lines.iter().enumerate() {
            let line = [line, &b"\n"[..]].concat();
            let written = match self {
                Self::Stdout => io::stdout().write_all(&line),
                Self::Stderr => io::stderr().write_all(&line),
            };
            if written.is_err() {
                return (count, written);
            }
        }
        (lines.len(), Ok(()))
    }
}

impl Writer for Console {
    type Error = io::Error;
    /// Few enough for a slow reader not to count as blocked.
    const MAX_BATCH: usize = 100;

    async fn write(&mut self, lines: &[Bytes]) -> (usize, io::Result<()>) {
        let console = *self;
        let lines = lines.to_vec();
        let appended = tokio::task::spawn_blocking(move || console.append(&lines)).await;
        appended.unwrap_or_else(|error| (0, Err(error.into())))
    }
}
