//! The event queue of an audit backend.
//!
//! The queue is bounded at admission: while it is full or writes fail, the sink is *down*, and new audited reads are passed
//! through. It takes every event of the responses that were admitted before, such as the ends of 8,000 watches at once. The
//! client limits bound those responses, each of which holds its event in memory anyway.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;
use tracing::{info, warn};
use weir_daemon::Retried;

/// The size of the unwritten events at which the sink is down: 8,000 × ~1 KB. A client can make one event as large as its
/// headers.
const MAX_UNWRITTEN_BYTES: usize = 8 << 20;
/// The retry delay after a failed write.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The sending side of an audit queue. Clones share the queue.
#[derive(Clone, Debug)]
pub struct Sink {
    #[expect(clippy::disallowed_types, reason = "the queue is bounded where reads are admitted")]
    lines: mpsc::UnboundedSender<Bytes>,
    shared: Arc<Shared>,
}

/// The receiving side of an audit queue.
#[derive(Debug)]
pub struct Source {
    lines: mpsc::UnboundedReceiver<Bytes>,
    /// The number of events that the backend has taken.
    written: u64,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    name: &'static str,
    is_up: AtomicBool,
    unwritten_bytes: AtomicUsize,
    max_write_time: Option<Duration>,
    /// The time from which the write that is under way counts as blocked.
    write_deadline: Mutex<Option<Instant>>,
    counts: Counts,
    /// The responses that have an event still to come.
    open_responses: TaskTracker,
}

/// The events that a sink has accepted, and those that it has lost at shutdown.
#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) events: Counter,
    pub(super) lost: Counter,
}

/// An audit backend.
pub(super) trait Writer: Send {
    /// The error of a failed write.
    type Error: std::error::Error + Send + Sync + 'static;

    /// The maximum number of events per write.
    const MAX_BATCH: usize;

    /// Writes events. Returns the number written, and the error that stopped it, if any.
    fn write(&mut self, lines: &[Bytes]) -> impl Future<Output = (usize, Result<(), Self::Error>)> + Send;
}

impl Sink {
    /// Creates a queue. `name` is its `sink` label in metrics.
    pub fn new(name: &'static str) -> (Self, Source) {
        Self::with_max_write_time(name, None)
    }

    /// Like [`Self::new`], for a sink that is down while a write takes longer than `max_write_time`.
    pub(super) fn with_max_write_time(
        name: &'static str,
        max_write_time: Option<Duration>,
    ) -> (Self, Source) {
        let (sender, receiver) = mpsc::unbounded_channel();
        let shared = Arc::new(Shared {
            name,
            is_up: AtomicBool::new(true),
            unwritten_bytes: AtomicUsize::new(0),
            max_write_time,
            write_deadline: Mutex::default(),
            counts: Counts::default(),
            open_responses: TaskTracker::new(),
        });
        (Self { lines: sender, shared: shared.clone() }, Source { lines: receiver, written: 0, shared })
    }

    pub(super) fn name(&self) -> &'static str {
        self.shared.name
    }

    pub(super) fn counts(&self) -> &Counts {
        &self.shared.counts
    }

    /// Whether new requests can be audited.
    pub(super) fn is_up(&self) -> bool {
        self.shared.is_up.load(Ordering::Relaxed)
            && self.shared.unwritten_bytes.load(Ordering::Relaxed) < MAX_UNWRITTEN_BYTES
            && self.shared.write_deadline.lock().is_none_or(|deadline| Instant::now() < deadline)
    }

    /// Keeps the writer from ending at shutdown until the result is dropped.
    pub(super) fn hold_writer(&self) -> TaskTrackerToken {
        self.shared.open_responses.token()
    }

    pub(super) fn enqueue(&self, line: Bytes) {
        let Counts { events, lost } = &self.shared.counts;
        self.shared.unwritten_bytes.fetch_add(line.len(), Ordering::Relaxed);
        match self.lines.send(line) {
            Ok(()) => events.inc(),
            // The writer has ended at shutdown.
            Err(_) => lost.inc(),
        };
    }
}

impl Source {
    /// Writes events until `stop` is cancelled and the last open response has ended. From `stop` on, it retries no write.
    pub(super) async fn write_to<W: Writer>(mut self, mut writer: W, stop: CancellationToken) {
        let open_responses = self.shared.open_responses.clone();
        open_responses.close();
        let mut lines = Vec::new();
        loop {
            while lines.is_empty() {
                let is_open = !self.lines.is_closed();
                tokio::select! {
                    batch = self.next_batch(W::MAX_BATCH) => match batch.is_empty() {
                        true => return,
                        false => lines = batch,
                    },
                    () = stop.cancelled().then(|()| open_responses.wait()), if is_open => self.lines.close(),
                }
            }
            let is_last_attempt = stop.is_cancelled();
            if !self.write_batch(&mut writer, &mut lines).await {
                if is_last_attempt {
                    return;
                }
                stop.run_until_cancelled(tokio::time::sleep(RETRY_INTERVAL)).await;
            }
        }
    }

    /// Waits for an event and takes up to `max`. Empty once all senders are dropped.
    async fn next_batch(&mut self, max: usize) -> Vec<Bytes> {
        let mut lines = Vec::new();
        self.lines.recv_many(&mut lines, max).await;
        lines
    }

    /// Writes `lines` and removes those that were written. Returns whether all were.
    async fn write_batch<W: Writer>(&mut self, writer: &mut W, lines: &mut Vec<Bytes>) -> bool {
        *self.shared.write_deadline.lock() = self.shared.max_write_time.map(|time| Instant::now() + time);
        let (count, written) = writer.write(lines).await;
        *self.shared.write_deadline.lock() = None;
        self.written += count as u64;
        let bytes = lines.drain(..count).map(|line| line.len()).sum();
        self.shared.unwritten_bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.update_health(
            written.as_ref().copied().map_err(|error| error as &(dyn std::error::Error + 'static)),
        );
        written.is_ok()
    }

    /// Updates the sink's health after a write, and logs changes.
    fn update_health(&self, written: Result<(), &(dyn std::error::Error + 'static)>) {
        let was_up = self.shared.is_up.swap(written.is_ok(), Ordering::Relaxed);
        let sink = self.shared.name;
        if let Err(error) = written {
            Retried::Audit.failed(sink, error);
        }
        match written {
            Ok(()) if !was_up => {
                Retried::Audit.succeeded(sink);
                info!(sink, "audit sink has recovered");
            }
            Err(error) if was_up => {
                warn!(sink, error, "cannot write audit events; passing audited reads through");
            }
            Ok(()) | Err(_) => {}
        }
    }
}

/// The writer may also be aborted, when the process has no time left.
impl Drop for Source {
    fn drop(&mut self) {
        let events = self.shared.counts.events.get().saturating_sub(self.written);
        if events > 0 {
            self.shared.counts.lost.inc_by(events);
            warn!(
                sink = self.shared.name,
                events, "weir stops with audit events that the sink has not taken"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Writer for &mut Vec<Bytes> {
        type Error = std::io::Error;
        const MAX_BATCH: usize = 10;

        async fn write(&mut self, lines: &[Bytes]) -> (usize, Result<(), Self::Error>) {
            self.extend_from_slice(lines);
            (lines.len(), Ok(()))
        }
    }

    #[tokio::test]
    async fn the_writer_ends_only_after_the_last_open_response() {
        let (sink, source) = Sink::new("test");
        let held = sink.hold_writer();
        let stop = CancellationToken::new();
        stop.cancel();
        let mut written: Vec<Bytes> = Vec::new();
        let mut writing = Box::pin(source.write_to(&mut written, stop));
        assert!(writing.as_mut().now_or_never().is_none());
        sink.enqueue(Bytes::from("late"));
        drop(held);
        writing.await;
        assert_eq!(written, ["late"]);
    }

    #[tokio::test]
    async fn a_full_queue_takes_the_sink_down_and_drops_no_event() {
        const EVENTS: usize = 30_000;
        let (sink, source) = Sink::new("test");
        let line = Bytes::from(vec![b'x'; 1 << 10]);
        let mut admitted = 0;
        for _ in 0..EVENTS {
            admitted += usize::from(sink.is_up());
            sink.enqueue(line.clone());
        }
        assert_eq!(admitted, MAX_UNWRITTEN_BYTES / line.len());
        let mut written: Vec<Bytes> = Vec::new();
        let stop = CancellationToken::new();
        stop.cancel();
        source.write_to(&mut written, stop).await;
        assert_eq!((written.len(), sink.is_up()), (EVENTS, true));
    }

    /// A writer that takes a minute for each event.
    struct SlowWriter;

    impl Writer for SlowWriter {
        type Error = std::io::Error;
        const MAX_BATCH: usize = 1;

        async fn write(&mut self, lines: &[Bytes]) -> (usize, Result<(), Self::Error>) {
            tokio::time::sleep(Duration::from_secs(60)).await;
            (lines.len(), Ok(()))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_sink_with_a_limit_is_down_while_a_write_is_blocked() {
        for limit in [None, Some(Duration::from_secs(1))] {
            let (sink, source) = Sink::with_max_write_time("test", limit);
            let stop = CancellationToken::new();
            sink.enqueue(Bytes::from_static(b"one"));
            let scenario = async {
                for (seconds, is_up) in [(0, true), (2, limit.is_none()), (60, true)] {
                    tokio::time::sleep(Duration::from_secs(seconds)).await;
                    assert_eq!(sink.is_up(), is_up, "{limit:?} {seconds}");
                }
                stop.cancel();
            };
            tokio::join!(source.write_to(SlowWriter, stop.clone()), scenario);
        }
    }

    /// A writer with batches of two, whose first `failures` writes fail.
    #[derive(Default)]
    struct FlakyWriter {
        failures: usize,
        written: Arc<Mutex<Vec<Vec<Bytes>>>>,
    }

    impl Writer for FlakyWriter {
        type Error = std::io::Error;
        const MAX_BATCH: usize = 2;

        async fn write(&mut self, lines: &[Bytes]) -> (usize, Result<(), Self::Error>) {
            if self.failures > 0 {
                self.failures -= 1;
                return (0, Err(std::io::Error::other("full")));
            }
            self.written.lock().push(lines.to_vec());
            (lines.len(), Ok(()))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn failed_writes_are_retried_except_at_shutdown() {
        for (failures, expected) in [(0, vec![2, 2, 1]), (1, vec![])] {
            let (sink, source) = Sink::new("test");
            (0..5).for_each(|number: usize| sink.enqueue(Bytes::from(number.to_string())));
            let writer = FlakyWriter { failures, ..FlakyWriter::default() };
            let stop = CancellationToken::new();
            let written = writer.written.clone();
            stop.cancel();
            source.write_to(writer, stop).await;
            assert_eq!(written.lock().iter().map(Vec::len).collect::<Vec<_>>(), expected, "{failures}");
            assert_eq!(sink.counts().lost.get(), 5 * failures as u64);
        }
        let (sink, source) = Sink::new("test");
        let writer = FlakyWriter { failures: 3, ..FlakyWriter::default() };
        let stop = CancellationToken::new();
        let written = writer.written.clone();
        sink.enqueue(Bytes::from_static(b"one"));
        let scenario = async {
            tokio::time::sleep(RETRY_INTERVAL * 4).await;
            assert!(sink.is_up());
            stop.cancel();
        };
        tokio::join!(source.write_to(writer, stop.clone()), scenario);
        assert_eq!(*written.lock(), [["one"]]);
    }
}
