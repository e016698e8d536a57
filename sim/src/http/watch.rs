//! Watch handler: one line per event, periodic bookmarks, and a silent end at the timeout.
//!
//! The stream is pull-based: a client that does not read holds only its position, which falls out of the
//! watch history if the client is too slow.

use bytes::Bytes;
use hyper::body::Frame;
use tokio::sync::watch::Receiver;
use tokio::time::{Duration, Instant};
use weir_core::Status;
use weir_core::options::WatchTimeout;
use weir_core::status::Details;

use super::body::{self, BodyAborted, BodyFaults};
use super::format::{self, ResponseFormat, View};
use super::reads::{self, ValidatedOptions};
use super::request::{ResourceRequest, wait_while_muted};
use super::response::Reply;
use super::route::PathForm;
use crate::fault::Effect;
use crate::log::EventType;
use crate::read::ListVersion;
use crate::watch::{Bookmarks, Watch, WatchFrom, WatchItem, WatchQuery, WatchState};

/// Maximum number of events coalesced into one write.
const MAX_ITEMS_PER_WRITE: usize = 64;

/// State of one watch response.
struct WatchStream {
    request: ResourceRequest,
    watch: Watch,
    form: ResponseFormat,
    changes: Receiver<u64>,
    deadline: Instant,
    bookmark_at: Option<Instant>,
    end: EndAfter,
    /// Whether an injected `SYNCED` event is pending.
    sends_synced: bool,
    faults: BodyFaults,
    /// The instance's count of hangs when the watch opened.
    hangs: u64,
}

/// An injected early end of a watch.
#[derive(Debug, Clone, Copy)]
enum EndAfter {
    /// Runs until its timeout.
    Never,
    /// Ends cleanly after this many more events.
    Clean(u32),
    /// Aborts after this many more events.
    Broken(u32),
}

/// Serves a watch. Errors after the resourceVersion is parsed are sent as an ERROR event.
pub(super) async fn serve(request: ResourceRequest, options: ValidatedOptions) -> Result<Reply, Status> {
    let query = watch_query(&request, &options)?;
    let id = request.inner.id;
    let timeout = WatchTimeout::of(options.list.timeout_seconds);
    if timeout == WatchTimeout::Over {
        return Ok(Reply::Stream(body::lines(String::new())));
    }
    let opened = request.inner.retry_until_ready(|cluster, wait| cluster.watch(id, &query, wait)).await;
    let sim = request.inner.sim.clone();
    let resource = Some(request.resource);
    let (injected_error, chunk_bytes) = sim.lock_cluster(|cluster| {
        let rules = cluster.rules(id);
        (rules.take("watch", resource, Effect::failure), rules.take("watch", resource, Effect::chunk_bytes))
    });
    let watch = match (opened, injected_error) {
        (Ok(watch), None) => watch,
        (Err(status), _) | (Ok(_), Some(status)) => {
            let line =
                format!("{{\"type\":\"ERROR\",\"object\":{}}}\n", format::status_tree(&status).to_text());
            return Ok(Reply::Stream(body::lines(line)));
        }
    };
    let (end, sends_synced, rate) = sim.lock_cluster(|cluster| {
        let rules = cluster.rules(id);
        let end = rules.take("watch", resource, Effect::end).unwrap_or(EndAfter::Never);
        let sends_synced = rules.take_one("watch", resource, Effect::SaySynced);
        (end, sends_synced, rules.bytes_per_second("watch", resource))
    });
    let length = match timeout {
        WatchTimeout::After(length) => length,
        WatchTimeout::Unset | WatchTimeout::Over => sim.timing().watch_timeout,
    };
    // Cap the timeout so that the deadline cannot overflow `Instant`.
    let century = Duration::from_secs(3_153_600_000);
    let mut stream = WatchStream {
        changes: sim.changes(),
        hangs: sim.lock_cluster(|cluster| cluster.rules(id).hangs),
        deadline: Instant::now() + length.min(century),
        bookmark_at: None,
        faults: BodyFaults { bytes_per_second: rate, truncate_at: None },
        form: options.form,
        request,
        watch,
        end,
        sends_synced,
    };
    stream.bookmark_at = stream.first_bookmark();
    let body = body::streamed(Some(stream), |stream| async move { WatchStream::next(stream?).await });
    Ok(Reply::Stream(match chunk_bytes {
        Some(bytes) => body::rechunk(body, bytes),
        None => body,
    }))
}

fn watch_query(request: &ResourceRequest, options: &ValidatedOptions) -> Result<WatchQuery, Status> {
    let list = &options.list;
    let text = &*list.resource_version;
    let head = request.inner.sim.lock_cluster(|cluster| cluster.log().head());
    let rv = match text {
        "" => None,
        text => Some(reads::parse_version(text).map_err(|message| Status::new(500, "", message))?),
    };
    let is_legacy_path = request.target.form == PathForm::Watch && !list.watch;
    let freshness = match rv {
        None if is_legacy_path => ListVersion::Any,
        None => ListVersion::Consistent(head),
        Some(rv) if rv.is_zero() => ListVersion::Any,
        Some(rv) => ListVersion::NotOlderThan(rv),
    };
    let from = match (list.send_initial_events, rv) {
        (Some(true), _) => WatchFrom::Initial(freshness),
        (Some(false) | None, Some(rv)) if !rv.is_zero() => WatchFrom::After(rv),
        (Some(false), _) => WatchFrom::Now(freshness),
        (None, _) => WatchFrom::Initial(freshness),
    };
    let bookmarks = match (list.allow_watch_bookmarks, list.send_initial_events) {
        (false, _) => Bookmarks::None,
        (true, Some(true)) => Bookmarks::WithEndMark,
        (true, Some(false) | None) => Bookmarks::Plain,
    };
    Ok(WatchQuery {
        resource: request.resource,
        namespace: options.namespace(request),
        selection: options.selection.clone(),
        from,
        bookmarks,
    })
}

impl WatchStream {
    /// Returns the next body frame and the remaining stream, which is `None` after an abort.
    async fn next(self) -> Option<(Result<Frame<Bytes>, BodyAborted>, Option<Self>)> {
        let sim = self.request.inner.sim.clone();
        let id = self.request.inner.id;
        let hangs = self.hangs;
        let next = self.next_frame().await;
        if sim.lock_cluster(|cluster| cluster.rules(id).hangs) != hangs {
            return std::future::pending().await;
        }
        next
    }

    async fn next_frame(mut self) -> Option<(Result<Frame<Bytes>, BodyAborted>, Option<Self>)> {
        let sim = self.request.inner.sim.clone();
        let id = self.request.inner.id;
        loop {
            self.changes.borrow_and_update();
            wait_while_muted(&sim, id, self.request.resource).await;
            match self.end {
                EndAfter::Broken(0) => return Some((Err(body::abort().await), None)),
                EndAfter::Clean(0) => return None,
                EndAfter::Broken(_) | EndAfter::Clean(_) | EndAfter::Never => {}
            }
            let max = self.end.limit(MAX_ITEMS_PER_WRITE);
            let (items, state) = sim.lock_cluster(|cluster| cluster.poll_watch(id, &mut self.watch, max));
            if !items.is_empty() {
                return self.write(&items).await;
            }
            match state {
                WatchState::More => continue,
                WatchState::Ended => return None,
                WatchState::Broken => return Some((Err(body::abort().await), None)),
                WatchState::Idle => {}
            }
            let deadline = self.deadline;
            let bookmark_at = self.bookmark_at.unwrap_or(deadline);
            tokio::select! {
                biased;
                () = tokio::time::sleep_until(deadline) => return None,
                () = tokio::time::sleep_until(bookmark_at) => {
                    self.bookmark_at = self.next_bookmark();
                    let bookmark = sim.lock_cluster(|cluster| cluster.bookmark(id, &self.watch));
                    if let Some(bookmark) = bookmark {
                        return self.write(&[bookmark]).await;
                    }
                }
                changed = self.changes.changed() => changed.ok()?,
            }
        }
    }

    async fn write(
        mut self,
        items: &[WatchItem],
    ) -> Option<(Result<Frame<Bytes>, BodyAborted>, Option<Self>)> {
        if self.form.view == View::MetadataList {
            return None;
        }
        let mut text: String = items.iter().map(|item| self.line(item)).collect();
        let changes = items.iter().filter(|item| matches!(item, WatchItem::Change { .. })).count();
        self.end.count(changes);
        if changes > 0 && std::mem::take(&mut self.sends_synced) {
            text += "{\"type\":\"SYNCED\",\"object\":{\"metadata\":{}}}\n";
        }
        if let Some(time) = self.faults.duration(text.len()) {
            tokio::time::sleep(time).await;
        }
        Some((Ok(Frame::data(Bytes::from(text))), Some(self)))
    }

    fn line(&self, item: &WatchItem) -> String {
        let (event, object) = match item {
            WatchItem::Change { event: EventType::Added, object } => {
                ("ADDED", self.form.event_object(object))
            }
            WatchItem::Change { event: EventType::Modified, object } => {
                ("MODIFIED", self.form.event_object(object))
            }
            WatchItem::Change { event: EventType::Deleted, object } => {
                ("DELETED", self.form.event_object(object))
            }
            WatchItem::Bookmark { rv, marks_end } => {
                ("BOOKMARK", self.form.bookmark(&self.request.info, *rv, *marks_end))
            }
        };
        format!("{{\"type\":\"{event}\",\"object\":{object}}}\n")
    }

    /// Time of the first periodic bookmark. It comes earlier for a watch with an initial-events-end bookmark.
    fn first_bookmark(&self) -> Option<Instant> {
        let timing = self.request.inner.sim.timing();
        let at = self.next_bookmark()?;
        let is_marked = self.watch.query().bookmarks == Bookmarks::WithEndMark;
        Some(if is_marked { at.min(Instant::now() + timing.first_bookmark) } else { at })
    }

    /// Time of the next bookmark: one period from now, but at least `last_bookmark` before the deadline.
    /// `None` once that point has passed.
    fn next_bookmark(&self) -> Option<Instant> {
        let timing = self.request.inner.sim.timing();
        let now = Instant::now();
        let last = self.deadline.checked_sub(timing.last_bookmark)?;
        (self.watch.has_bookmarks() && last > now).then(|| last.min(now + timing.bookmark_period))
    }
}

impl EndAfter {
    fn limit(self, max: usize) -> usize {
        match self {
            Self::Never => max,
            Self::Clean(left) | Self::Broken(left) => max.min(left as usize),
        }
    }

    fn count(&mut self, changes: usize) {
        match self {
            Self::Never => {}
            Self::Clean(left) | Self::Broken(left) => {
                *left = left.saturating_sub(u32::try_from(changes).unwrap_or(u32::MAX));
            }
        }
    }
}

impl Effect {
    fn end(self) -> Option<EndAfter> {
        match self {
            Self::CutAfter(events) => Some(EndAfter::Broken(events)),
            Self::EndAfter(events) => Some(EndAfter::Clean(events)),
            _ => None,
        }
    }

    fn failure(self) -> Option<Status> {
        let Self::FailWith(code, retry_after_seconds) = self else { return None };
        let status = Status::new(code, "Injected", "a simulated watch error");
        Some(status.with_details(Details { retry_after_seconds, ..Details::default() }))
    }

    fn chunk_bytes(self) -> Option<usize> {
        let Self::InPieces(bytes) = self else { return None };
        Some(bytes)
    }
}
