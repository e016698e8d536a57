//! A bounded queue of lines before an output that may block or fail, such as a pipe.
//!
//! tracing-appender has the queue and its thread. This module adds a bound in bytes, a count of failed writes, and a
//! flush, since that library's own prints to stdout if the queue is full.

use std::io::{self, Write};
use std::mem::ManuallyDrop;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use tracing_appender::non_blocking::{NonBlocking, NonBlockingBuilder, WorkerGuard};

/// Further lines are dropped. 8,192 lines of the access log, of about 500 bytes each, fit.
const MAX_BYTES: u64 = 4 << 20;
/// The longest wait of a flush.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Lines on their way to an output. Each line is one write, so that other writers can share a pipe.
#[derive(Debug)]
pub struct LineQueue {
    lines: NonBlocking,
    shared: Arc<Shared>,
    /// Dropping it could block or panic.
    _thread: ManuallyDrop<WorkerGuard>,
}

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    write_ended: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// All bytes that have entered the queue.
    queued: u64,
    /// All bytes whose write has ended.
    finished: u64,
    /// The start of the write that is under way.
    writing_since: Option<Instant>,
    dropped_lines: u64,
    is_closed: bool,
}

/// The output, as the queue's thread sees it.
struct Output<W> {
    writer: W,
    shared: Arc<Shared>,
}

impl LineQueue {
    /// Starts a thread that lives as long as the process. Each of `max_lines` takes 32 bytes from the start.
    pub fn start(name: &str, max_lines: usize, writer: impl Write + Send + 'static) -> Self {
        let shared = Arc::<Shared>::default();
        let builder = NonBlockingBuilder::default().lossy(true).buffered_lines_limit(max_lines);
        let (lines, thread) = builder.thread_name(name).finish(Output { writer, shared: shared.clone() });
        Self { lines, shared, _thread: ManuallyDrop::new(thread) }
    }

    /// Queues a line with its newline, or drops it if the queue is full. It never waits for the output.
    pub fn push(&self, line: &[u8]) {
        let mut state = self.shared.state.lock();
        if state.is_closed || !self.enqueue(&mut state, line) {
            state.dropped_lines += 1;
        }
    }

    /// Writes `line` after the lines that are queued, and drops all later lines. It waits like [`Self::flush`], twice.
    pub fn close_with(&self, line: &[u8]) {
        self.shared.state.lock().is_closed = true;
        self.flush();
        self.enqueue(&mut self.shared.state.lock(), line);
        self.flush();
    }

    /// Waits until the lines that are queued now are written, for at most 2 s. The time for which the output has
    /// been blocked already counts, so repeated flushes do not add up.
    pub fn flush(&self) {
        let mut state = self.shared.state.lock();
        let end = state.queued;
        let deadline = state.writing_since.unwrap_or_else(Instant::now) + FLUSH_TIMEOUT;
        self.shared.write_ended.wait_while_until(&mut state, |state| state.finished < end, deadline);
    }

    /// The number of lines for which the queue had no room, or whose write failed.
    pub(crate) fn dropped_lines(&self) -> u64 {
        self.shared.state.lock().dropped_lines
    }

    /// Returns whether there was room.
    fn enqueue(&self, state: &mut State, line: &[u8]) -> bool {
        let queued = state.queued + line.len() as u64;
        if queued - state.finished > MAX_BYTES {
            return false;
        }
        // A lossy writer reports a full queue only in this counter.
        let overflows = self.lines.error_counter();
        let before = overflows.dropped_lines();
        let is_queued = self.lines.clone().write_all(line).is_ok() && overflows.dropped_lines() == before;
        if is_queued {
            state.queued = queued;
        }
        is_queued
    }
}

/// Each write is a line. It never fails, since a logger would report that on stderr.
impl Write for &LineQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<W: Write> Write for Output<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.shared.state.lock().writing_since = Some(Instant::now());
        let written = self.writer.write_all(line);
        let mut state = self.shared.state.lock();
        state.writing_since = None;
        state.finished += line.len() as u64;
        state.dropped_lines += u64::from(written.is_err());
        self.shared.write_ended.notify_all();
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    /// More than a pipe holds.
    const LARGE: usize = 1 << 20;

    /// A queue whose thread is blocked until the rest of a line of [`LARGE`] bytes is read.
    fn blocked(max_lines: usize) -> (LineQueue, io::PipeReader) {
        let (mut reader, writer) = io::pipe().unwrap();
        let queue = LineQueue::start("test", max_lines, writer);
        queue.push(&vec![b'x'; LARGE + 1]);
        reader.read_exact(&mut [0]).unwrap();
        (queue, reader)
    }

    fn read(reader: &mut impl Read, length: usize) -> String {
        io::read_to_string(reader.take(length as u64)).unwrap()
    }

    #[test]
    fn a_blocked_output_costs_the_lines_beyond_the_limit_and_recovers() {
        let (queue, mut reader) = blocked(2);
        for line in ["a\n", "b\n", "c\n"] {
            queue.push(line.as_bytes());
        }
        queue.flush();
        assert_eq!(queue.dropped_lines(), 1);
        assert_eq!(&read(&mut reader, LARGE + 4)[LARGE..], "a\nb\n");
        queue.push(b"d\n");
        assert_eq!((read(&mut reader, 2).as_str(), queue.dropped_lines()), ("d\n", 1));
    }

    #[test]
    fn long_lines_meet_the_bound_in_bytes() {
        let (queue, _reader) = blocked(100);
        for _ in 0..10 {
            queue.push(&vec![b'x'; LARGE]);
        }
        assert_eq!(queue.dropped_lines(), 8);
    }

    #[test]
    fn a_failed_write_counts_as_dropped() {
        let (queue, reader) = blocked(2);
        queue.push(b"a\n");
        drop(reader);
        while queue.dropped_lines() < 2 {
            queue.flush();
        }
        assert_eq!(queue.dropped_lines(), 2);
    }

    #[test]
    fn the_last_line_follows_the_queued_lines_and_nothing_follows_it() {
        let (mut reader, writer) = io::pipe().unwrap();
        let queue = LineQueue::start("test", 2, writer);
        queue.push(b"a\n");
        queue.close_with(b"last\n");
        queue.push(b"late\n");
        assert_eq!((read(&mut reader, 7).as_str(), queue.dropped_lines()), ("a\nlast\n", 1));
    }
}
