//! One watcher: reads a watch stream and resumes it when it ends.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use super::spec::{Begin, Watch};
use super::stats::Hearing;
use crate::load::check::{WatchBegin, WatchCheck};
use crate::load::client::{Ask, Body, Client, RequestError};
use crate::load::decode::{EventKind, Lines, ListRead};
use crate::load::run::{Endpoint, RunError};

/// A watch client.
pub(super) struct Watcher {
    endpoint: Endpoint,
    client: Client,
    hearing: Arc<Hearing>,
    path: String,
    begin: Begin,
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
pub(super) struct Ended {
    pub(super) number: usize,
    pub(super) check: WatchCheck,
    pub(super) path: String,
    pub(super) events: u64,
}

/// How a stream ended.
enum StreamEnd {
    /// The stream timed out or its connection broke; the watcher resumes.
    Over,
    /// The watcher was stopped.
    Told,
}

/// Maximum number of consecutive retries without an event.
const TRIES: usize = 20;

// === impl Watcher ===

impl Watcher {
    /// Creates a watcher without sending a request.
    pub(super) fn new(
        endpoint: &Endpoint,
        hearing: &Arc<Hearing>,
        (number, watch): (usize, &Watch),
        begin: Begin,
    ) -> Self {
        let (kind, newest) = watch.writer.with_truth(|truth| (truth.kind(), truth.newest()));
        let from = match begin {
            Begin::Now => WatchBegin::After(newest),
            Begin::List | Begin::WatchList => WatchBegin::Initial,
        };
        Self {
            endpoint: endpoint.clone(),
            client: watch.client.clone(),
            hearing: hearing.clone(),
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
    pub(super) async fn run(mut self, done: &CancellationToken) -> Result<Ended, RunError> {
        let (mut events, mut tried, mut is_known) = (0, 0, false);
        loop {
            let before = events;
            match self.ask().await? {
                Ok(body) => {
                    if is_known {
                        self.hearing.reopened_one();
                    }
                    is_known = true;
                    self.open(&body);
                    if let StreamEnd::Told = self.read(body, &mut events, done).await? {
                        let Self { number, check, path, .. } = self;
                        return Ok(Ended { number, check, path, events });
                    }
                }
                Err(error) if error.is_final() => return Err(request("watch", error)),
                Err(error) if tried == TRIES => return Err(request("watch", error)),
                Err(_) => {}
            }
            tried = if events > before { 0 } else { tried + 1 };
            tokio::time::sleep(Hearing::PAUSE).await;
        }
    }

    /// Opens the next stream, after the initial list if one is needed. The inner error is a failed request.
    async fn ask(&mut self) -> Result<Result<Body, RequestError>, RunError> {
        let _turn = self.hearing.opening.clone().acquire_owned().await;
        if self.begin == Begin::List && !self.check.is_live() {
            let ask = self.get("resourceVersion=0");
            let listed = async { self.client.send(&ask).await?.body.all().await };
            let (body, wire_bytes) = match listed.await {
                Ok(listed) => listed,
                Err(error) => return Ok(Err(error)),
            };
            let list =
                ListRead::parse(&body).map_err(|source| self.endpoint.unreadable(&ask.path, source))?;
            self.check.take_list(list);
            (self.bytes, self.listed_wire_bytes) = (body.len() as u64, wire_bytes);
        }
        Ok(self.client.send(&self.get(&self.query())).await.map(|answer| answer.body))
    }

    fn get(&self, query: &str) -> Ask {
        let and = if self.path.ends_with('?') { "" } else { "&" };
        Ask::get(format!("{}{and}{query}", self.path))
    }

    /// Counts the watcher as open once it has its initial state.
    fn open(&mut self, body: &Body) {
        if !self.is_open && self.check.is_live() {
            self.is_open = true;
            self.hearing.opened(self.bytes, self.listed_wire_bytes + body.wire_bytes());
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

    async fn read(
        &mut self,
        mut body: Body,
        events: &mut u64,
        done: &CancellationToken,
    ) -> Result<StreamEnd, RunError> {
        let mut lines = Lines::default();
        loop {
            let piece = tokio::select! {
                biased;
                () = done.cancelled() => return Ok(StreamEnd::Told),
                () = self.endpoint.lifecycle.token().cancelled() => return Err(RunError::Stopped),
                piece = body.next() => piece,
            };
            // A broken connection counts as a normal end, and a partial last line is discarded.
            let Ok(Some(piece)) = piece else { return Ok(self.over()) };
            self.bytes += piece.len() as u64;
            lines.push(&piece);
            for line in lines.by_ref() {
                let event = self.hearing.memo.read(&line);
                let event = event.map_err(|source| self.endpoint.unreadable(&self.path, source))?;
                if let EventKind::Error(message) = &event.kind {
                    let what = format!("{} ended after {}: {message}", self.path, self.check.last());
                    return Err(RunError::Unfit(what));
                }
                let taken = self.check.take(&event);
                taken.map_err(|wrong| self.endpoint.wrong(&self.path, wrong))?;
                self.open(&body);
                *events += 1;
                self.hearing.take(self.number, &event, line.len());
            }
        }
    }

    /// Handles the end of a stream. Incomplete initial events are discarded and requested again.
    fn over(&mut self) -> StreamEnd {
        self.check.begin_again();
        StreamEnd::Over
    }
}

fn request(what: &'static str, source: RequestError) -> RunError {
    RunError::Request { what, source }
}
