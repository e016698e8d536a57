//! The bounded event queue of an audit backend.
//!
//! Half of it is reserved for the completion events of responses in flight. While it is half full, its events
//! are too large or writes fail, new audited requests are passed through. The default audit's events for resources
//! other than Secrets get only a quarter of it, and are dropped beyond that.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;
use tracing::{info, warn};
use weir_daemon::Retried;

use super::event::Event;
use super::rule::Rule;

/// The queue's capacity: 10,000 × ~1.5 KB = 15 MB, like kube-apiserver's buffer.
const QUEUE_CAPACITY: usize = 10_000;
/// The size of the unwritten events at which the queue counts as half full: 5,000 × ~1.5 KB. A client can make
/// one event as large as its headers. The client limits bound the events of responses in flight, so none is
/// dropped for its size.
const MAX_UNWRITTEN_BYTES: usize = 8 << 20;
/// The retry delay after a failed write.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// All sinks of a process.
#[derive(Clone, Debug)]
pub(super) struct Sinks(pub(super) Arc<[Sink]>);

/// The sending side of an audit queue. Clones share the queue.
#[derive(Clone, Debug)]
pub struct Sink {
    lines: mpsc::Sender<Bytes>,
    shared: Arc<Shared>,
}

/// The receiving side of an audit queue.
#[derive(Debug)]
pub struct Source {
    lines: mpsc::Receiver<Bytes>,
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
    /// The holders of events that are not queued yet.
    holders: TaskTracker,
}

/// The events that a sink has accepted and dropped.
#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) events: Counter,
    pub(super) dropped: Counter,
    /// Those of [`Rule::DefaultOthers`].
    pub(super) dropped_by_default: Counter,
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

impl Sinks {
    /// Keeps the writers from their last flush until the result is dropped.
    pub(super) fn hold(&self) -> Vec<TaskTrackerToken> {
        self.0.iter().map(|sink| sink.shared.holders.token()).collect()
    }

    /// Queues an event on all sinks, unless its rule leaves out its user.
    pub(super) fn enqueue(&self, event: &Event, rule: Rule) {
        if rule.leaves_out(&event.user) {
            return;
        }
        let line = event.line();
        for sink in self.0.iter() {
            match rule {
                Rule::Named | Rule::DefaultSecrets => sink.enqueue(line.clone()),
                Rule::DefaultOthers => sink.enqueue_if_room(line.clone()),
            }
        }
    }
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
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        let shared = Arc::new(Shared {
            name,
            is_up: AtomicBool::new(true),
            unwritten_bytes: AtomicUsize::new(0),
            max_write_time,
            write_deadline: Mutex::default(),
            counts: Counts::default(),
            holders: TaskTracker::new(),
        });
        (Self { lines: sender, shared: shared.clone() }, Source { lines: receiver, shared })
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
            && self.lines.capacity() > QUEUE_CAPACITY / 2
            && self.shared.unwritten_bytes.load(Ordering::Relaxed) < MAX_UNWRITTEN_BYTES
            && self.shared.write_deadline.lock().is_none_or(|deadline| Instant::now() < deadline)
    }

    /// Queues an event that may be dropped. Such events never fill the queue so far that the sink is down.
    fn enqueue_if_room(&self, line: Bytes) {
        let bytes = self.shared.unwritten_bytes.load(Ordering::Relaxed) + line.len();
        if QUEUE_CAPACITY - self.lines.capacity() < QUEUE_CAPACITY / 4 && bytes < MAX_UNWRITTEN_BYTES / 2 {
            self.enqueue(line);
        } else {
            self.shared.counts.dropped_by_default.inc();
        }
    }

    pub(super) fn enqueue(&self, line: Bytes) {
        let Ok(slot) = self.lines.try_reserve() else {
            self.shared.counts.dropped.inc();
            return;
        };
        self.shared.unwritten_bytes.fetch_add(line.len(), Ordering::Relaxed);
        slot.send(line);
        self.shared.counts.events.inc();
    }
}

impl Source {
    /// Writes events until `stop` is cancelled, then flushes the queue without retries.
    pub(super) async fn write_to<W: Writer>(mut self, mut writer: W, stop: CancellationToken) {
        let mut lines = Vec::new();
        while !stop.is_cancelled() {
            if lines.is_empty() {
                lines = stop.run_until_cancelled(self.next_batch(W::MAX_BATCH)).await.unwrap_or_default();
            }
            if lines.is_empty() {
                break;
            }
            if !self.write_batch(&mut writer, &mut lines).await {
                stop.run_until_cancelled(tokio::time::sleep(RETRY_INTERVAL)).await;
            }
        }
        self.shared.holders.close();
        self.shared.holders.wait().await;
        loop {
            if lines.is_empty() {
                lines = std::iter::from_fn(|| self.lines.try_recv().ok()).take(W::MAX_BATCH).collect();
            }
            if lines.is_empty() || !self.write_batch(&mut writer, &mut lines).await {
                return;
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
    async fn write_batch<W: Writer>(&self, writer: &mut W, lines: &mut Vec<Bytes>) -> bool {
        *self.shared.write_deadline.lock() = self.shared.max_write_time.map(|time| Instant::now() + time);
        let (count, written) = writer.write(lines).await;
        *self.shared.write_deadline.lock() = None;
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
            Ok(()) if !was_up => info!(sink, "audit sink has recovered"),
            Err(error) if was_up => {
                warn!(sink, error, "cannot write audit events; passing audited reads through");
            }
            Ok(()) | Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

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
    async fn the_last_flush_waits_for_events_that_are_held() {
        let (sink, source) = Sink::new("test");
        let held = Sinks([sink.clone()].into()).hold();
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
    async fn the_sink_is_down_at_half_capacity_and_drops_events_when_full() {
        let (sink, mut source) = Sink::new("test");
        let mut accepted = 0;
        for number in 0..QUEUE_CAPACITY + 10 {
            accepted += usize::from(sink.is_up());
            sink.enqueue(Bytes::from(number.to_string()));
        }
        assert_eq!((accepted, sink.counts().dropped.get()), (QUEUE_CAPACITY / 2, 10));
        assert_eq!(source.next_batch(QUEUE_CAPACITY).await.len(), QUEUE_CAPACITY);
        assert!(sink.is_up());
        source.update_health(Err(&std::io::Error::other("full")));
        assert!(!sink.is_up());
        source.update_health(Ok(()));
        assert!(sink.is_up());
    }

    #[tokio::test]
    async fn the_sink_is_down_while_its_events_are_too_large_and_drops_none() {
        let (sink, mut source) = Sink::new("test");
        let line = Bytes::from(vec![b'x'; 1 << 20]);
        for _ in 0..9 {
            sink.enqueue(line.clone());
        }
        assert!(!sink.is_up());
        let mut lines = source.next_batch(QUEUE_CAPACITY).await;
        assert_eq!(lines.len(), 9);
        source.write_batch(&mut FlakyWriter::default(), &mut lines).await;
        assert!(sink.is_up());
    }

    #[tokio::test]
    async fn events_that_may_be_dropped_never_take_the_sink_down() {
        for (bytes, accepted) in [(1, QUEUE_CAPACITY / 4), (1 << 20, 3)] {
            let (sink, _source) = Sink::new("test");
            let line = Bytes::from(vec![b'x'; bytes]);
            (0..QUEUE_CAPACITY).for_each(|_| sink.enqueue_if_room(line.clone()));
            let Counts { events, dropped, dropped_by_default } = sink.counts();
            let counts = [events, dropped, dropped_by_default].map(|counter| counter.get() as usize);
            assert_eq!((counts, sink.is_up()), ([accepted, 0, QUEUE_CAPACITY - accepted], true));
        }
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
