//! One watcher. Like an informer of client-go, it resumes a stream that ends, backs off after a failure, and gets a
//! new initial state after 410. It verifies its events in parts, so that its memory does not grow.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use http::StatusCode;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use weir_core::ResourceVersion;

use super::spec::{SyncMode, WatchSpec};
use super::style::WatchStyle;
use super::supervisor::{Supervisor, WatchHandle, WatchProgress};
use crate::check::{Violation, WatchCheck, WatchStart};
use crate::client::retry::{CLIENT_GO_RETRIES, ReflectorBackoff};
use crate::client::{ApiRequest, RequestError, ResponseBody};
use crate::collection::{INITIAL_EVENTS, with_query};
use crate::decode::{DecodedList, EventKind};
use crate::event_stream::{EventStream, SizedEvent};
use crate::run::{Outcome, ReadError, RunError};
use crate::writer::Writer;

/// Consecutive backoffs after which the run ends. They take over two minutes.
const MAX_BACKOFFS: u32 = 8;
/// Backoffs after a 403 of a simulated node. Authorizers learn of a new pod or role a moment after its client.
const MAX_FORBIDDEN_BACKOFFS: u32 = 3;
/// A stream that ends sooner, without an event, has failed.
const MIN_STREAM_DURATION: Duration = Duration::from_secs(1);
/// Number of events that are verified together.
const EVENTS_PER_PART: usize = 64;

/// A watch client.
pub(super) struct Watcher<'a> {
    supervisor: &'a Supervisor,
    progress: &'a WatchProgress,
    check: WatchCheck,
    parts: VecDeque<Part>,
    /// `None` once the watcher has been in sync.
    syncing: Option<InitialSync>,
    backoffs: u32,
}

/// Events that wait for the acknowledgement of their writes.
struct Part {
    check: WatchCheck,
    started_writes: u64,
}

struct InitialSync {
    since: Instant,
    bytes: u64,
    wire_bytes: u64,
}

impl Supervisor {
    /// Starts a watcher, and waits until it is in sync. That latency counts from `since`.
    pub(crate) async fn start(self: &Arc<Self>, spec: WatchSpec, since: Instant) -> WatchHandle {
        let progress = Arc::new(WatchProgress {
            spec,
            reached: AtomicU64::new(0),
            is_connected: AtomicBool::new(false),
            synced: CancellationToken::new(),
            stop: CancellationToken::new(),
            verified: CancellationToken::new(),
        });
        let handle = WatchHandle(progress.clone());
        let supervisor = self.clone();
        let task = Box::pin(async move {
            match Watcher::new(&supervisor, &progress, since).run().await {
                Ok(()) => progress.verified.cancel(),
                Err(error) => supervisor.fail(error),
            }
        });
        self.endpoint.lifecycle.spawn_until_shutdown("watcher", task);
        handle.0.synced.cancelled().await;
        handle
    }
}

impl<'a> Watcher<'a> {
    pub(super) fn new(supervisor: &'a Supervisor, progress: &'a WatchProgress, since: Instant) -> Self {
        let from = match supervisor.begin {
            SyncMode::Now => WatchStart::After(progress.spec.newest()),
            SyncMode::List | SyncMode::WatchList => WatchStart::Initial,
        };
        let check = WatchCheck::new(progress.spec.scope.clone(), from);
        let syncing = Some(InitialSync { since, bytes: 0, wire_bytes: 0 });
        Self { supervisor, progress, check, parts: VecDeque::new(), syncing, backoffs: 0 }
    }

    /// Watches until it is stopped, and then verifies the remaining events.
    pub(super) async fn run(&mut self) -> Result<(), RunError> {
        let progress = self.progress;
        let error = match progress.stop.run_until_cancelled(Box::pin(self.follow())).await {
            Some(error) => error,
            None => match self.finish().await {
                Ok(()) => return Ok(()),
                Err(violation) => violation.into(),
            },
        };
        let source = error.into_failure(&self.supervisor.endpoint, &progress.spec.path())?;
        Err(RunError::Request { what: "watch", source })
    }

    async fn finish(&mut self) -> Result<(), Violation> {
        self.end_part(WatchStart::Initial);
        if let Some(writer) = self.progress.spec.writer() {
            writer.settled().await;
        }
        self.verify_parts().await
    }

    /// Opens one stream after the other, until an error ends the run.
    async fn follow(&mut self) -> ReadError {
        let mut backoff = ReflectorBackoff::default();
        loop {
            let ended = self.watch().await;
            self.progress.is_connected.store(false, Ordering::Relaxed);
            let error = match ended {
                Ok(()) => continue,
                Err(ReadError::Request(error)) if self.backoffs < self.max_backoffs(&error) => error,
                Err(error) => return error,
            };
            self.supervisor.stats.lock().record_retry(&error);
            if !self.check.is_live() || error.status() == Some(StatusCode::GONE) {
                self.end_part(WatchStart::Initial);
            }
            self.backoffs += 1;
            sleep(backoff.next(Instant::now(), rand::random())).await;
        }
    }

    fn max_backoffs(&self, error: &RequestError) -> u32 {
        match error.status() {
            Some(StatusCode::GONE) => MAX_BACKOFFS,
            Some(StatusCode::FORBIDDEN) if self.progress.spec.style != WatchStyle::Plain => {
                MAX_FORBIDDEN_BACKOFFS
            }
            _ if error.is_final() => 0,
            _ => MAX_BACKOFFS,
        }
    }

    /// Reads one stream to its end, after the initial list if one is needed.
    async fn watch(&mut self) -> Result<(), ReadError> {
        if !self.check.is_live() && self.supervisor.begin != SyncMode::WatchList {
            Box::pin(self.list()).await?;
        }
        let known = self.progress.spec.newest();
        let query = self.query();
        let mut stream = EventStream::new(Box::pin(self.send(query)).await?);
        let opened = Instant::now();
        let from = self.check.last();
        self.progress.is_connected.store(true, Ordering::Relaxed);
        self.supervisor.stats.lock().resumed += u64::from(self.syncing.is_none());
        loop {
            self.advance().await?;
            let Some(event) = stream.next(&self.supervisor.event_cache).await? else { break };
            self.record(&event, known)?;
        }
        let was_empty = self.check.last() == from && opened.elapsed() < MIN_STREAM_DURATION;
        if was_empty || !self.check.is_live() { Err(RequestError::Ended.into()) } else { Ok(()) }
    }

    async fn list(&mut self) -> Result<(), ReadError> {
        // After a 410, a cache could return the expired revision again.
        let query = if self.syncing.is_some() { "resourceVersion=0" } else { "resourceVersion=" };
        let (body, wire_bytes) = self.send(query.to_owned()).await?.read_to_end().await?;
        self.check.record_list(DecodedList::parse(&body)?);
        self.count_sync_bytes(body.len() as u64, wire_bytes);
        Ok(())
    }

    async fn send(&self, query: String) -> Result<ResponseBody, RequestError> {
        let spec = &self.progress.spec;
        let stats = &self.supervisor.stats;
        let accept = spec.style.accept();
        let request = ApiRequest { accept, ..ApiRequest::get(with_query(&spec.path(), &query)) };
        let on_retry = |error: &RequestError| stats.lock().record_retry(error);
        let response = spec.client.send_patiently(&request, CLIENT_GO_RETRIES, on_retry).await?;
        stats.lock().sources.record(&response.answered_by);
        Ok(response.body)
    }

    /// Query string for the next watch request.
    fn query(&self) -> String {
        let mut watch = "watch=true&allowWatchBookmarks=true".to_owned();
        if let Some(timeout) = self.progress.spec.style.timeout(self.syncing.is_some() && self.backoffs == 0)
        {
            watch = format!("{watch}&timeoutSeconds={}", timeout.as_secs());
        }
        if self.check.is_live() {
            format!("{watch}&resourceVersion={}", self.check.last())
        } else {
            format!("{watch}&{INITIAL_EVENTS}")
        }
    }

    /// Checks and counts an event. A streaming list must reach `known`, which existed before its request.
    fn record(&mut self, sized: &SizedEvent, known: ResourceVersion) -> Result<(), Violation> {
        let SizedEvent { ref event, bytes, wire_bytes } = *sized;
        let was_live = self.check.is_live();
        self.check.record(event)?;
        if self.check.is_live() {
            self.backoffs = 0;
            if !was_live && event.rv < known {
                return Err(Violation::Stale { at: event.rv, known });
            }
        }
        self.count_sync_bytes(bytes, wire_bytes);
        let clock = self.supervisor.clock;
        // Only this measurement's writes count as deliveries.
        let due = event.due_nanos.filter(|due| event.kind == EventKind::Modified && clock.is_later(*due));
        let mut stats = self.supervisor.stats.lock();
        stats.checked += 1;
        if let Some(due) = due {
            stats.deliveries.record(Outcome::Succeeded {
                latency: clock.since(due),
                at: Instant::now(),
                bytes,
                wire_bytes,
            });
        }
        Ok(())
    }

    fn count_sync_bytes(&mut self, bytes: u64, wire_bytes: u64) {
        if let Some(sync) = &mut self.syncing {
            sync.bytes += bytes;
            sync.wire_bytes += wire_bytes;
        }
    }

    /// Publishes the watcher's progress, and verifies what can be verified without waiting.
    async fn advance(&mut self) -> Result<(), Violation> {
        if !self.check.is_live() {
            return Ok(());
        }
        self.progress.reached.store(self.check.last().get(), Ordering::Relaxed);
        if let Some(InitialSync { since, bytes, wire_bytes }) = self.syncing.take() {
            self.supervisor.stats.lock().reads.record(Outcome::answered(since, bytes, wire_bytes));
            self.progress.synced.cancel();
        }
        if self.check.initial().is_some() || self.check.unverified() >= EVENTS_PER_PART {
            self.end_part(WatchStart::After(self.check.last()));
        }
        self.verify_parts().await
    }

    fn end_part(&mut self, next: WatchStart) {
        let check = self.check.split_off(next);
        if check.is_live() {
            let started_writes = self.progress.spec.writer().map_or(0, Writer::started);
            self.parts.push_back(Part { check, started_writes });
        }
    }

    async fn verify_parts(&mut self) -> Result<(), Violation> {
        let spec = &self.progress.spec;
        while let Some(part) = self.parts.front()
            && spec.writer().is_none_or(|writer| writer.has_finished(part.started_writes))
        {
            Box::pin(spec.verify(&part.check)).await?;
            self.parts.pop_front();
        }
        Ok(())
    }
}
