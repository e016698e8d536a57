//! The response body of a watch: initial events, their end bookmark, then changes and bookmarks until the
//! deadline. The connection pulls it, so nothing is buffered for a client that does not read.

mod frames;
mod times;

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::future::OptionFuture;
use futures_util::{FutureExt, stream};
use tokio::time::{Instant, Sleep, sleep_until};
use weir_core::message::EventKind;
use weir_core::mirror::{BookmarkTemplate, MirrorSpec};
use weir_core::{ResourceVersion, Status};
use weir_upstream::BoxError;

use super::body::{ProxyBody, Segments};
use super::gzip::Members;
use super::initial::Initial;
use crate::drain::DrainDeadline;
use crate::flow_control::cpu::coop;
use crate::flow_control::{Bill, Guest};
use crate::hub::Coding;
use crate::hub::follow::{FromHub, HubFollower, Next};
pub use frames::Frames;

/// The contents and deadline of a watch.
pub struct WatchPlan {
    /// The event encoder.
    pub frames: Frames,
    /// The source of initial events, if any.
    pub initial: Option<Initial>,
    /// Whether a bookmark marks the end of the initial events.
    pub has_end_bookmark: bool,
    /// The source of subsequent events.
    pub follower: HubFollower,
    /// The bookmark template, if the client allows bookmarks.
    pub bookmarks: Option<BookmarkTemplate>,
    /// The time at which the watch ends.
    pub deadline: Instant,
    /// The drain deadline, which ends the watch at shutdown.
    pub turn: DrainDeadline,
}

/// A watch that is being sent.
struct Sending {
    plan: WatchPlan,
    /// The start revision. Bookmarks are sent only above it.
    baseline: ResourceVersion,
    next_bookmark: Option<Instant>,
    /// The timer for the next bookmark or the deadline. Reset only when that time changes, not per event.
    alarm: Pin<Box<Sleep>>,
    is_over: bool,
    /// The request's flow-control guard.
    guest: Option<Guest>,
    /// The byte charge for initial events, while they are being sent.
    bill: Option<Box<Bill>>,
    /// The gzip encoder, if the response is compressed.
    members: Option<Members>,
}

/// Builds the response body for a watch.
pub fn watch(plan: WatchPlan) -> ProxyBody {
    Sending::new(plan).body()
}

/// Like [`watch`], but charges initial events to the client and optionally compresses the body.
pub(crate) fn watch_of(plan: WatchPlan, (guest, is_packed): (&Guest, bool)) -> ProxyBody {
    let mut sending = Sending::new(plan);
    sending.members = is_packed.then(Members::default);
    sending.bill = sending.plan.initial.is_some().then(|| Box::new(guest.bill()));
    sending.guest = Some(guest.clone());
    sending.body()
}

// === impl WatchPlan ===

impl WatchPlan {
    /// Whether upstream would compress this watch: it has initial events and allows bookmarks.
    pub(crate) fn is_streamed_list(&self) -> bool {
        self.initial.is_some() && self.bookmarks.is_some()
    }
}

// === impl Sending ===

impl Sending {
    fn new(mut plan: WatchPlan) -> Self {
        plan.deadline = times::end(plan.deadline);
        let baseline = plan.follower.cursor();
        let alarm = Box::pin(sleep_until(plan.deadline));
        let mut sending = Self {
            plan,
            baseline,
            alarm,
            next_bookmark: None,
            is_over: false,
            guest: None,
            bill: None,
            members: None,
        };
        // A watch with an end bookmark is due in the next bucket, so an ordinary bookmark may follow it
        // directly.
        sending.next_bookmark = match sending.plan.has_end_bookmark {
            true => Some(times::next_bucket()),
            false => sending.schedule(),
        };
        sending
    }

    fn body(self) -> ProxyBody {
        ProxyBody::stream(stream::try_unfold(Box::new(self), |mut sending| async move {
            Ok::<_, BoxError>(sending.next().await?.map(|piece| (piece, sending)))
        }))
    }

    /// The next encoded chunk, or `None` at the end. Rare paths are boxed, because an idle watch holds this
    /// future for hours.
    async fn next(&mut self) -> Result<Option<Segments>, BoxError> {
        loop {
            let now = Instant::now();
            if self.is_over || now >= self.plan.deadline {
                return Ok(None);
            }
            if self.plan.initial.is_some() {
                return Box::pin(self.state()).await;
            }
            if self.plan.turn.has_passed() || self.plan.follower.is_stale() {
                return Ok(self.leave());
            }
            let owes_bookmark = self.next_bookmark.is_some_and(|due| due <= now);
            match if owes_bookmark { FromHub::Unknown } else { self.read_hub() } {
                FromHub::Encoded(parts) => return Ok(Some(parts.into())),
                FromHub::Nothing => poll_fn(|context| self.poll_idle(context)).await,
                FromHub::Unknown => {
                    if let Some(piece) = Box::pin(self.own_piece(owes_bookmark)).await {
                        return Ok(Some(piece));
                    }
                }
            }
        }
    }

    /// Reads the next events in the hub's shared encoding. Only the first reader allocates.
    fn read_hub(&mut self) -> FromHub {
        let coding = self.coding();
        let WatchPlan { follower, frames, .. } = &mut self.plan;
        follower.read_hub(coding, |events| coded(frames.events(events), coding).parts().collect())
    }

    fn coding(&self) -> Coding {
        if self.members.is_some() { Coding::Gzip } else { Coding::Identity }
    }

    /// Builds a chunk for this watch alone, when it is lagging, has expired or is due for a bookmark.
    async fn own_piece(&mut self, owes_bookmark: bool) -> Option<Segments> {
        let next = self.advance().await?;
        if owes_bookmark {
            self.next_bookmark = self.schedule();
        }
        self.piece(next, owes_bookmark)
    }

    /// Encodes events or the expiry error, with an optional bookmark. `None` if there is nothing to send.
    fn piece(&mut self, next: Next, has_bookmark: bool) -> Option<Segments> {
        let mut piece = match next {
            Next::Events(events) => self.plan.frames.events(&events),
            Next::Ended(_) => return Some(coded(self.expired(), self.coding())),
            Next::Nothing(_) => Segments::default(),
        };
        piece.extend(has_bookmark.then(|| self.news()).flatten());
        (!piece.is_empty()).then(|| coded(piece, self.coding()))
    }

    /// Reads the next events from the hub or shard logs. `None` if the deadline or a drain comes first. A
    /// lagging watch first waits for a replay permit.
    async fn advance(&mut self) -> Option<Next> {
        let WatchPlan { follower, turn, deadline, .. } = &mut self.plan;
        let guest = self.guest.as_ref().filter(|_| follower.is_lagging());
        let next = async {
            let _late = OptionFuture::from(guest.map(Guest::late)).await;
            follower.advance().await
        };
        tokio::select! {
            biased;
            next = next => Some(next),
            () = turn.wait() => None,
            () = sleep_until(*deadline) => None,
        }
    }

    /// Ready when events, a bookmark or the end of the watch may be due.
    fn poll_idle(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let WatchPlan { follower, turn, deadline, .. } = &mut self.plan;
        if follower.poll_changed(context).is_ready()
            || follower.is_stale()
            || turn.poll_changed(context).is_ready()
        {
            return Poll::Ready(());
        }
        let wake = [self.next_bookmark, turn.instant()].into_iter().flatten().fold(*deadline, Instant::min);
        if self.alarm.deadline() != wake {
            self.alarm.as_mut().reset(wake);
        }
        self.alarm.as_mut().poll(context)
    }

    /// The next chunk of initial events, compressed if negotiated.
    async fn state(&mut self) -> Result<Option<Segments>, BoxError> {
        let Some(piece) = self.initial_events().await? else { return Ok(None) };
        let Some(members) = &mut self.members else { return Ok(Some(piece)) };
        coop::spend_on_compressing(piece.len()).await;
        let member = members.state(&piece, self.plan.initial.is_none());
        Ok(Some(if piece.is_empty() { piece } else { member }))
    }

    /// Encodes the next batch of initial events. A client that receives only part of them must start over, so
    /// a drain interrupts them only at its final deadline.
    async fn initial_events(&mut self) -> Result<Option<Segments>, BoxError> {
        let mut piece = Segments::default();
        let Some(initial) = &mut self.plan.initial else { return Ok(Some(piece)) };
        let objects = tokio::select! {
            biased;
            () = self.plan.turn.wait_final() => return Ok(None),
            objects = initial.next() => objects?,
        };
        let is_end = objects.is_empty();
        let added = objects.iter().map(|object| (EventKind::Added, &**object));
        self.plan.frames.push(added, &mut piece);
        if let Some(bill) = &mut self.bill {
            bill.add(piece.len());
        }
        if is_end {
            let at = self.plan.follower.cursor();
            (self.plan.initial, self.bill) = (None, None);
            if let Some(template) = self.plan.bookmarks.as_ref().filter(|_| self.plan.has_end_bookmark) {
                piece = self.plan.frames.end_bookmark(template, at);
            }
        }
        Ok(Some(piece))
    }

    /// The final chunk of a drained watch: any available events and a bookmark.
    fn leave(&mut self) -> Option<Segments> {
        self.is_over = true;
        // Leave unread shard logs to the client's next watch.
        let next = self.plan.follower.advance().now_or_never();
        self.piece(next.unwrap_or(Next::Nothing(self.plan.follower.cursor())), true)
    }

    /// A bookmark, if bookmarks are allowed and the cursor has passed the start revision.
    fn news(&self) -> Option<Segments> {
        let reached = self.plan.follower.cursor();
        let template = self.plan.bookmarks.as_ref()?;
        (reached > self.baseline).then(|| self.plan.frames.bookmark(template, reached))
    }

    /// When the next bookmark is due.
    fn schedule(&self) -> Option<Instant> {
        self.plan.bookmarks.as_ref().and_then(|_| times::bookmark(self.plan.deadline))
    }

    fn expired(&mut self) -> Segments {
        self.is_over = true;
        let floor = self.plan.follower.floor();
        let status = Status::watch_too_old(self.plan.follower.cursor(), floor);
        self.plan.frames.error(&status).into()
    }
}

/// Applies the content coding to a chunk that follows the initial events.
fn coded(piece: Segments, coding: Coding) -> Segments {
    match coding {
        Coding::Identity => piece,
        Coding::Gzip => Members::stored(&piece),
    }
}

/// A single ERROR event, after which the watch ends.
pub fn error(spec: &MirrorSpec, status: &Status) -> ProxyBody {
    ProxyBody::full(Frames::new(spec).error(status))
}

#[cfg(test)]
mod tests;
