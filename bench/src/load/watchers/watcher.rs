//! One watcher: reads a watch stream and resumes it when it ends.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::spec::{SyncMode, WatchSpec};
use super::stats::WatchStats;
use crate::load::check::{WatchCheck, WatchStart};
use crate::load::client::{ApiRequest, LoadClient, RequestError, ResponseBody};
use crate::load::collection::with_query;
use crate::load::decode::{DecodedList, EventKind, LineBuffer};
use crate::load::run::{Endpoint, RunError};

/// A watch client.
pub(super) struct Watcher {
    endpoint: Endpoint,
    client: LoadClient,
    stats: Arc<WatchStats>,
    path: String,
    begin: SyncMode,
    check: WatchCheck,
    number: usize,
    /// Whether it has been counted as open.
    is_open: bool,
    /// Bytes read, after decompression.
    bytes: u64,
    /// Wire size of its initial list.
    listed_wire_bytes: u64,
}

/// A watcher's final state, for verification.
pub(super) struct FinishedWatcher {
    pub(super) number: usize,
    pub(super) check: WatchCheck,
    pub(super) path: String,
    pub(super) events: u64,
}

/// Maximum number of consecutive retries without an event.
const MAX_RETRIES: usize = 20;

/// Backoff before a watcher reconnects.
const RECONNECT_BACKOFF: Duration = Duration::from_millis(200);

impl Watcher {
    /// Creates a watcher without sending a request.
    pub(super) fn new(
        endpoint: &Endpoint,
        stats: &Arc<WatchStats>,
        number: usize,
        watch: &WatchSpec,
        begin: SyncMode,
    ) -> Self {
        let (kind, newest) = watch.writer.with_expected(|expected| (expected.kind(), expected.newest()));
        let from = match begin {
            SyncMode::Now => WatchStart::After(newest),
            SyncMode::List | SyncMode::WatchList => WatchStart::Initial,
        };
        Self {
            endpoint: endpoint.clone(),
            client: watch.client.clone(),
            stats: stats.clone(),
            path: watch.scope.path(kind),
            begin,
            check: WatchCheck::new(watch.scope.clone(), from),
            number,
            is_open: false,
            bytes: 0,
            listed_wire_bytes: 0,
        }
    }

    /// Watches until `done` is cancelled.
    pub(super) async fn run(mut self, done: &CancellationToken) -> Result<FinishedWatcher, RunError> {
        let mut events = 0;
        let mut retries = 0;
        let mut has_connected = false;
        loop {
            let before = events;
            match self.connect().await? {
                Ok(body) => {
                    if has_connected {
                        self.stats.resumed.fetch_add(1, Ordering::Relaxed);
                    }
                    has_connected = true;
                    self.mark_open(&body);
                    if self.read(body, &mut events, done).await?.is_break() {
                        let Self { number, check, path, .. } = self;
                        return Ok(FinishedWatcher { number, check, path, events });
                    }
                }
                Err(source) if source.is_final() || retries == MAX_RETRIES => {
                    return Err(RunError::Request { what: "watch", source });
                }
                Err(_) => {}
            }
            retries = if events > before { 0 } else { retries + 1 };
            tokio::time::sleep(RECONNECT_BACKOFF).await;
        }
    }

    /// Opens the next stream, after the initial list if one is needed. The inner error is a failed request.
    async fn connect(&mut self) -> Result<Result<ResponseBody, RequestError>, RunError> {
        let _permit = self.stats.opening.clone().acquire_owned().await;
        if self.begin == SyncMode::List && !self.check.is_live() {
            let request = ApiRequest::get(with_query(&self.path, "resourceVersion=0"));
            let listed = async { self.client.send(&request).await?.body.read_to_end().await };
            let (body, wire_bytes) = match listed.await {
                Ok(listed) => listed,
                Err(error) => return Ok(Err(error)),
            };
            let list = DecodedList::parse(&body)
                .map_err(|source| self.endpoint.decode_error(&request.path, source))?;
            self.check.record_list(list);
            self.bytes = body.len() as u64;
            self.listed_wire_bytes = wire_bytes;
        }
        let request = ApiRequest::get(with_query(&self.path, &self.query()));
        Ok(self.client.send(&request).await.map(|response| response.body))
    }

    /// Counts the watcher as open once it has its initial state.
    fn mark_open(&mut self, body: &ResponseBody) {
        if !self.is_open && self.check.is_live() {
            self.is_open = true;
            self.stats.record_sync(self.bytes, self.listed_wire_bytes + body.wire_bytes());
        }
    }

    /// Query string for the next watch request.
    fn query(&self) -> String {
        let watch = "watch=true&allowWatchBookmarks=true";
        if self.check.is_live() {
            return format!("{watch}&resourceVersion={}", self.check.last());
        }
        format!("{watch}&sendInitialEvents=true&resourceVersionMatch=NotOlderThan")
    }

    /// Reads a stream until it ends (`Continue`) or the watcher is stopped (`Break`).
    async fn read(
        &mut self,
        mut body: ResponseBody,
        events: &mut u64,
        done: &CancellationToken,
    ) -> Result<ControlFlow<()>, RunError> {
        let mut lines = LineBuffer::default();
        loop {
            let chunk = tokio::select! {
                biased;
                () = done.cancelled() => return Ok(ControlFlow::Break(())),
                () = self.endpoint.lifecycle.token().cancelled() => return Err(RunError::Stopped),
                chunk = body.next() => chunk,
            };
            // A broken connection counts as a normal end, and a partial last line is discarded.
            let Ok(Some(chunk)) = chunk else {
                self.check.restart();
                return Ok(ControlFlow::Continue(()));
            };
            self.bytes += chunk.len() as u64;
            lines.push(&chunk);
            for line in lines.by_ref() {
                let event = self.stats.event_cache.read(&line);
                let event = event.map_err(|source| self.endpoint.decode_error(&self.path, source))?;
                if let EventKind::Error(message) = &event.kind {
                    let message = format!("{} ended after {}: {message}", self.path, self.check.last());
                    return Err(RunError::Unfit(message));
                }
                let recorded = self.check.record(&event);
                recorded.map_err(|violation| self.endpoint.violation_error(&self.path, violation))?;
                self.mark_open(&body);
                *events += 1;
                self.stats.record(self.number, &event, line.len());
            }
        }
    }
}
