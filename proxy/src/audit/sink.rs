//! The bounded event queue of an audit backend.
//!
//! Half of it is reserved for the completion events of responses in flight. While it is half full, its events
//! are too large or writes fail, new audited requests are passed through.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use weir_daemon::Retried;

/// The queue's capacity: 10,000 × ~1.5 KB = 15 MB, like kube-apiserver's buffer.
const QUEUE_CAPACITY: usize = 10_000;
/// The size of the unwritten events at which the queue counts as half full: 5,000 × ~1.5 KB. A client can make
/// one event as large as its headers. The client limits bound the events of responses in flight, so none is
/// dropped for its size.
const MAX_UNWRITTEN_BYTES: usize = 8 << 20;
/// The retry delay after a failed write.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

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
    events: Counter,
    dropped: Counter,
    up: Gauge,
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
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        let events = Counter::default();
        let dropped = Counter::default();
        let up = Gauge::default();
        up.set(1);
        let shared = Arc::new(Shared {
            name,
            is_up: AtomicBool::new(true),
            unwritten_bytes: AtomicUsize::new(0),
            events,
            dropped,
            up,
        });
        (Self { lines: sender, shared: shared.clone() }, Source { lines: receiver, shared })
    }

    /// Registers the metrics.
    pub(super) fn register(&self, registry: &mut Registry) {
        let registry = registry.sub_registry_with_label(("sink".into(), self.shared.name.into()));
        registry.register(
            "audit_events",
            "Audit events accepted by the sink's queue",
            self.shared.events.clone(),
        );
        let dropped = "Audit events dropped because the sink's queue was full";
        registry.register("audit_lost", dropped, self.shared.dropped.clone());
        let up = "1 while the sink accepts events; at 0, audited reads are passed through";
        registry.register("audit_up", up, self.shared.up.clone());
    }

    /// Whether new requests can be audited.
    pub(super) fn is_up(&self) -> bool {
        let is_up = self.shared.is_up.load(Ordering::Relaxed)
            && self.lines.capacity() > QUEUE_CAPACITY / 2
            && self.shared.unwritten_bytes.load(Ordering::Relaxed) < MAX_UNWRITTEN_BYTES;
        self.shared.up.set(i64::from(is_up));
        is_up
    }

    pub(super) fn enqueue(&self, line: Bytes) {
        let Ok(slot) = self.lines.try_reserve() else {
            self.shared.dropped.inc();
            return;
        };
        self.shared.unwritten_bytes.fetch_add(line.len(), Ordering::Relaxed);
        slot.send(line);
        self.shared.events.inc();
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
        let (count, written) = writer.write(lines).await;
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
        self.shared.up.set(i64::from(written.is_ok()));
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
    use parking_lot::Mutex;

    use super::*;

    #[tokio::test]
    async fn the_sink_is_down_at_half_capacity_and_drops_events_when_full() {
        let (sink, mut source) = Sink::new("test");
        let mut accepted = 0;
        for number in 0..QUEUE_CAPACITY + 10 {
            accepted += usize::from(sink.is_up());
            sink.enqueue(Bytes::from(number.to_string()));
        }
        assert_eq!((accepted, sink.shared.dropped.get()), (QUEUE_CAPACITY / 2, 10));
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
