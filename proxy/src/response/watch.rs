//! The response body of a watch: initial events, their end bookmark, then changes and bookmarks until the
//! deadline. The connection pulls it, so nothing is buffered for a client that does not read.
//!
//! The first watcher that reads a run of events encodes it, and the hub keeps the result for the others. Bookmarks are
//! made from one that the apiserver sent, since that of a built-in kind has the kind's fields with zero values, which
//! weir could not write without a schema.

mod frames;
mod times;

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::{FutureExt, stream};
use http::Extensions;
use tokio::time::{Instant, Sleep, sleep_until};
use weir_core::message::EventKind;
use weir_core::mirror::{BookmarkTemplate, MirrorSpec};
use weir_core::{Object, ResourceVersion, Status};
use weir_upstream::BoxError;

use self::times::{BOOKMARK_INTERVAL, WatchTimes};
use super::body::{ProxyBody, Segments};
use super::gzip::{block, own_block};
use super::initial::InitialEvents;
use super::shared::SharedSegments;
use crate::buckets::ConnectedAt;
use crate::drain::DrainDeadline;
use crate::flow_control::cpu::accounting::{ConnectionClient, Work};
use crate::flow_control::{ByteCharge, RequestGuard};
use crate::hub::Coding;
use crate::hub::follow::{FromHub, HubFollower, Next};
use crate::merge::End;
use crate::mirror::segment_cache::{Framing, MirrorSegments};
use crate::observe::OutputCounter;
pub(crate) use frames::EventEncoder;

/// The size from which it pays to compress a run of events that several watches send.
const MIN_COMPRESSED_RUN: usize = 512;

/// The contents and deadline of a watch.
pub(crate) struct WatchPlan {
    /// The event encoder.
    pub(crate) frames: EventEncoder,
    /// The source of initial events, if any.
    pub(crate) initial: Option<InitialEvents>,
    /// Whether a bookmark marks the end of the initial events.
    pub(crate) has_end_bookmark: bool,
    /// The source of subsequent events.
    pub(crate) follower: HubFollower,
    /// The bookmark template, if the client allows bookmarks.
    pub(crate) bookmarks: Option<BookmarkTemplate>,
    /// The time at which the watch ends.
    pub(crate) deadline: Instant,
    /// The drain deadline, which ends the watch at shutdown.
    pub(crate) drain_deadline: DrainDeadline,
}

/// A watch that is being sent.
struct WatchStream {
    plan: WatchPlan,
    /// A bookmark is sent only above this revision, as upstream: the start revision, or zero if one is due anyway.
    baseline: ResourceVersion,
    times: WatchTimes,
    next_bookmark: Option<Instant>,
    /// The timer for the next bookmark or the deadline. Reset only when that time changes, not per event.
    timer: Pin<Box<Sleep>>,
    is_finished: bool,
    /// The request's flow-control guard.
    guard: Option<RequestGuard>,
    /// The byte charge for initial events, while they are being sent.
    charge: Option<Box<ByteCharge>>,
    /// Held until the watch has caught up for the first time, so that initial events and a replay cost as much as a list. A
    /// watch of Tables keeps it, since it encodes each event for itself.
    work: Option<Work>,
    coding: Coding,
    /// Set while a compressed watch sends initial events that others can share.
    segments: Option<Box<SharedSegments>>,
    output: OutputCounter,
}

/// Builds the response body for a watch, and charges its initial events to the client. With a `cache`, the chunks are
/// the blocks of a [`member`](super::gzip::member).
pub(crate) fn watch(
    plan: WatchPlan,
    guard: &RequestGuard,
    cache: Option<MirrorSegments>,
    request: &Extensions,
) -> ProxyBody {
    let mut stream = WatchStream::new(plan, request.get().copied());
    stream.output = OutputCounter::of(request);
    stream.work = request.get().map(ConnectionClient::begin_work);
    if let Some(cache) = cache {
        stream.coding = Coding::Gzip;
        let segments = || Box::new(SharedSegments::new(cache, Framing::InitialEvents, Vec::new()));
        stream.segments = (stream.plan.initial.is_some() && stream.plan.frames.is_shareable()).then(segments);
    }
    stream.charge = stream.plan.initial.as_ref().and_then(|_| guard.start_byte_charge()).map(Box::new);
    stream.set_guard(guard);
    stream.body()
}

/// The rest of a watch that upstream has served so far, and whose client has had no event since `quiet_since`.
pub(crate) fn moved_watch(
    plan: WatchPlan,
    guard: &RequestGuard,
    quiet_since: Instant,
    request: &Extensions,
) -> ProxyBody {
    let mut stream = WatchStream::new(plan, None);
    stream.output = OutputCounter::of(request);
    stream.next_bookmark = stream.next_bookmark.map(|due| due.min(quiet_since + BOOKMARK_INTERVAL));
    stream.set_guard(guard);
    stream.body()
}

impl WatchPlan {
    /// Whether upstream would compress this watch: it has initial events and allows bookmarks.
    pub(crate) fn is_streamed_list(&self) -> bool {
        self.initial.is_some() && self.bookmarks.is_some()
    }
}

impl WatchStream {
    fn new(mut plan: WatchPlan, connected_at: Option<ConnectedAt>) -> Self {
        let times =
            WatchTimes::new(plan.deadline, connected_at.map_or_else(Instant::now, |ConnectedAt(at)| at));
        plan.deadline = times.end;
        let baseline = plan.follower.cursor();
        let timer = Box::pin(sleep_until(plan.deadline));
        let mut stream = Self {
            plan,
            baseline,
            timer,
            times,
            next_bookmark: None,
            is_finished: false,
            guard: None,
            charge: None,
            work: None,
            coding: Coding::Identity,
            segments: None,
            output: OutputCounter::default(),
        };
        stream.next_bookmark = stream.schedule();
        let WatchPlan { drain_deadline, initial, bookmarks, .. } = &stream.plan;
        if drain_deadline.instant().is_some() && initial.is_none() && bookmarks.is_some() {
            // The process drains, so a forwarder may cut the watch within a second. See `drain_chunk`.
            (stream.next_bookmark, stream.baseline) = (Some(Instant::now()), ResourceVersion::ZERO);
        }
        stream
    }

    fn set_guard(&mut self, guard: &RequestGuard) {
        self.plan.follower.set_replay_limits(guard.replay_limits());
        self.guard = Some(guard.clone());
    }

    fn body(self) -> ProxyBody {
        ProxyBody::stream(stream::try_unfold(Box::new(self), |mut watch| async move {
            Ok::<_, BoxError>(watch.next().await?.map(|chunk| (chunk, watch)))
        }))
    }

    /// The next encoded chunk, or `None` at the end. Rare paths are boxed, because an idle watch holds this
    /// future for hours.
    async fn next(&mut self) -> Result<Option<Segments>, BoxError> {
        loop {
            let now = Instant::now();
            if self.is_finished {
                return Ok(None);
            }
            let is_bookmark_due = self.next_bookmark.is_some_and(|due| due <= now);
            if now >= self.plan.deadline {
                return Ok((is_bookmark_due && self.plan.initial.is_none())
                    .then(|| self.last_chunk())
                    .flatten());
            }
            if self.plan.initial.is_some() {
                return Box::pin(self.next_initial_chunk()).await;
            }
            if self.plan.drain_deadline.has_passed() || self.plan.follower.is_stale() {
                return Ok(self.drain_chunk());
            }
            match if is_bookmark_due { FromHub::Unknown } else { self.read_hub() } {
                FromHub::Encoded(parts, events) => {
                    self.output.add_objects(events);
                    return Ok(Some(parts.into()));
                }
                FromHub::Nothing => {
                    self.work.take_if(|_| self.plan.frames.is_shareable());
                    poll_fn(|context| self.poll_idle(context)).await;
                }
                FromHub::Unknown => {
                    if let Some(chunk) = Box::pin(self.next_private_chunk(is_bookmark_due)).await {
                        return Ok(Some(chunk));
                    }
                }
            }
        }
    }

    /// Reads the next events in the hub's shared encoding. Only the first reader allocates.
    fn read_hub(&mut self) -> FromHub {
        let coding = self.coding;
        let WatchPlan { follower, frames, .. } = &mut self.plan;
        if !frames.is_shareable() {
            return if follower.is_up_to_date() { FromHub::Nothing } else { FromHub::Unknown };
        }
        // A shard's watch is alone at its hub. Together such watches compress each event once, like one shared hub.
        let may_compress = coding == Coding::Gzip && (follower.shares_hub() || follower.has_shard_selector());
        follower.read_hub(coding, |events| match frames.events(events) {
            run if may_compress && run.len() >= MIN_COMPRESSED_RUN => Arc::new([block::compressed(&run)]),
            run => apply_coding(run, coding).parts().collect(),
        })
    }

    /// Builds a chunk for this watch alone, when it is lagging, has expired, is due for a bookmark or sends
    /// Tables.
    async fn next_private_chunk(&mut self, is_bookmark_due: bool) -> Option<Segments> {
        let next = self.advance().await?;
        if let Next::Ended(end) = next
            && self.plan.follower.is_routine(end).await
        {
            self.is_finished = true;
            return None;
        }
        if is_bookmark_due {
            // Clients such as kopf take a long silence for a dead connection, so this one is due without progress too.
            if self.next_bookmark.is_some_and(|due| self.times.is_periodic(due)) {
                self.baseline = ResourceVersion::ZERO;
            }
            self.next_bookmark = self.schedule();
        }
        self.encode(next, is_bookmark_due)
    }

    /// Encodes events or the expiry error, with an optional bookmark. `None` if there is nothing to send.
    fn encode(&mut self, next: Next, has_bookmark: bool) -> Option<Segments> {
        let mut chunk = match next {
            Next::Events(events) => {
                self.output.add_objects(events.len());
                self.plan.frames.events(&events)
            }
            Next::Ended(End::Over) if self.plan.follower.is_stale() => {
                // The mirror was given up, so the client resumes upstream. The bookmark is due as in `drain_chunk`.
                (self.is_finished, self.baseline) = (true, ResourceVersion::ZERO);
                return self.progress_bookmark().map(|bookmark| apply_coding(bookmark, self.coding));
            }
            Next::Ended(_) => return Some(apply_coding(self.expired(), self.coding)),
            Next::Nothing(_) => Segments::default(),
        };
        chunk.extend(has_bookmark.then(|| self.progress_bookmark()).flatten());
        (!chunk.is_empty()).then(|| apply_coding(chunk, self.coding))
    }

    /// Reads the next events from the hub or shard logs. `None` if the deadline or a drain comes first.
    async fn advance(&mut self) -> Option<Next> {
        let WatchPlan { follower, drain_deadline, deadline, .. } = &mut self.plan;
        tokio::select! {
            biased;
            next = follower.advance() => Some(next),
            () = drain_deadline.wait() => None,
            () = sleep_until(*deadline) => None,
        }
    }

    /// Ready when events, a bookmark or the end of the watch may be due.
    fn poll_idle(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let WatchPlan { follower, drain_deadline, deadline, .. } = &mut self.plan;
        if follower.poll_changed(context).is_ready()
            || follower.is_stale()
            || drain_deadline.poll_changed(context).is_ready()
        {
            return Poll::Ready(());
        }
        let wake = [self.next_bookmark, drain_deadline.instant()]
            .into_iter()
            .flatten()
            .fold(*deadline, Instant::min);
        if self.timer.deadline() != wake {
            self.timer.as_mut().reset(wake);
        }
        self.timer.as_mut().poll(context)
    }

    /// Encodes the next initial events. A client that receives only part of them must start over, so a drain
    /// interrupts them only at its final deadline.
    async fn next_initial_chunk(&mut self) -> Result<Option<Segments>, BoxError> {
        let Some(initial) = &mut self.plan.initial else { return Ok(None) };
        let mut encode = |objects: &[Arc<Object>]| {
            let mut chunk = Segments::default();
            self.plan.frames.push(objects.iter().map(|object| (EventKind::Added, &**object)), &mut chunk);
            chunk
        };
        let is_from_mirror = initial.is_from_mirror();
        // The number and size of the next objects, and their chunk.
        let next = async {
            if let Some(segments) = &mut self.segments {
                let Some(segment) = segments.next(initial).await? else { return Ok(None) };
                return Ok(Some((
                    segment.items.len(),
                    segment.length(),
                    segments.block(segment, encode).await?,
                )));
            }
            let objects = initial.next().await?;
            let chunk = match self.coding {
                _ if objects.is_empty() => return Ok(None),
                Coding::Identity => encode(&objects),
                Coding::Gzip => own_block(&encode(&objects)).await,
            };
            Ok::<_, BoxError>(Some((
                objects.len(),
                objects.iter().map(|object| object.bytes().len()).sum(),
                chunk,
            )))
        };
        let next = tokio::select! {
            biased;
            () = self.plan.drain_deadline.wait_final() => return Ok(None),
            next = next => next?,
        };
        let Some((objects, bytes, chunk)) = next else { return Ok(Some(self.end_initial_events())) };
        if is_from_mirror {
            self.output.add_objects(objects);
        }
        if let Some(charge) = &mut self.charge {
            charge.add(bytes);
        }
        Ok(Some(chunk))
    }

    /// Frees the state of the initial events, and returns the bookmark that marks their end, if any.
    fn end_initial_events(&mut self) -> Segments {
        (self.plan.initial, self.charge, self.segments) = (None, None, None);
        let at = self.plan.follower.cursor();
        let template = self.plan.bookmarks.as_ref().filter(|_| self.plan.has_end_bookmark);
        let bookmark = template.map(|template| self.plan.frames.bookmark_event(at, &template.end(at)));
        apply_coding(bookmark.unwrap_or_default(), self.coding)
    }

    /// The last chunk of a watch that is drained or whose mirror is stale.
    fn drain_chunk(&mut self) -> Option<Segments> {
        // client-go lists again if a watch ends within a second and without an event, so the bookmark is due
        // even at the start revision.
        self.baseline = ResourceVersion::ZERO;
        self.last_chunk()
    }

    /// Ends the watch with any available events and a bookmark.
    fn last_chunk(&mut self) -> Option<Segments> {
        self.is_finished = true;
        // Leave unread shard logs to the client's next watch.
        let next = self.plan.follower.advance().now_or_never();
        self.encode(next.unwrap_or(Next::Nothing(self.plan.follower.cursor())), true)
    }

    /// A bookmark, if bookmarks are allowed and the cursor has passed the start revision.
    fn progress_bookmark(&mut self) -> Option<Segments> {
        let reached = self.plan.follower.cursor();
        let template = self.plan.bookmarks.as_ref()?;
        (reached > self.baseline).then(|| self.plan.frames.bookmark_event(reached, &template.plain(reached)))
    }

    /// When the next bookmark is due.
    fn schedule(&mut self) -> Option<Instant> {
        self.plan.bookmarks.as_ref().and_then(|_| self.times.next_bookmark())
    }

    fn expired(&mut self) -> Segments {
        self.is_finished = true;
        let floor = self.plan.follower.floor();
        let status = Status::watch_too_old(self.plan.follower.cursor(), floor);
        self.plan.frames.error(&status).into()
    }
}

/// Applies the content coding to a chunk that is not worth compressing.
fn apply_coding(chunk: Segments, coding: Coding) -> Segments {
    match coding {
        Coding::Identity => chunk,
        Coding::Gzip => block::stored(&chunk),
    }
}

/// A single ERROR event, after which the watch ends.
pub(crate) fn error(spec: &MirrorSpec, status: &Status) -> ProxyBody {
    ProxyBody::full(EventEncoder::new(spec).error(status))
}

#[cfg(test)]
mod tests;
