//! The bytes of a watch: initial events, the mark of their end, then changes and bookmarks until the deadline. Pulled by
//! the connection, so a client that does not read costs nothing but its place.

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
use super::budget;
use super::clients::{Bill, Guest};
use super::gzip::Members;
use super::initial::Initial;
use crate::drain::Turn;
use crate::hub::Coding;
use crate::hub::follow::{Follower, FromHub, Next};
pub use frames::Frames;

/// What a watch is to send.
pub struct WatchPlan {
    /// The bytes around objects.
    pub frames: Frames,
    /// Events that show the state at the start.
    pub initial: Option<Initial>,
    /// Whether a bookmark marks their end.
    pub has_end_bookmark: bool,
    /// Changes from then on.
    pub follower: Follower,
    /// Bookmarks, if the client takes them.
    pub bookmarks: Option<BookmarkTemplate>,
    /// When the watch is over.
    pub deadline: Instant,
    /// Ends the watch when clients are to leave.
    pub turn: Turn,
}

/// A watch that is being sent.
struct Sending {
    plan: WatchPlan,
    /// Bookmarks above this one only.
    baseline: ResourceVersion,
    next_bookmark: Option<Instant>,
    /// Wakes the watch for a bookmark or its end; set anew only where the time is another one, and not for each event.
    alarm: Pin<Box<Sleep>>,
    is_over: bool,
    /// Who watches.
    guest: Option<Guest>,
    /// What it pays for the state, while that is sent.
    bill: Option<Box<Bill>>,
    /// Compresses the pieces.
    members: Option<Members>,
}

/// The body of a watch.
pub fn watch(plan: WatchPlan) -> ProxyBody {
    Sending::new(plan).body()
}

/// The same of a guest, who pays for the state, and takes it compressed or not.
pub(super) fn watch_of(plan: WatchPlan, (guest, is_packed): (&Guest, bool)) -> ProxyBody {
    let mut sending = Sending::new(plan);
    sending.members = is_packed.then(Members::default);
    sending.bill = sending.plan.initial.is_some().then(|| Box::new(guest.bill()));
    sending.guest = Some(guest.clone());
    sending.body()
}

// === impl WatchPlan ===

impl WatchPlan {
    /// Whether it is what upstream compresses: the state as events, to a client that takes bookmarks.
    pub(super) fn is_streamed_list(&self) -> bool {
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
        // Who owes an end mark is looked at at once, and so may get an ordinary bookmark right behind it.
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

    /// The next piece, as the client takes it; `None` at the end. What is rare is boxed: an idle watch holds this future for hours.
    async fn next(&mut self) -> Result<Option<Segments>, BoxError> {
        loop {
            let now = Instant::now();
            if self.is_over || now >= self.plan.deadline {
                return Ok(None);
            }
            if self.plan.initial.is_some() {
                return Box::pin(self.state()).await;
            }
            if self.plan.turn.has_come() || self.plan.follower.is_stale() {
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

    /// The next events as all clients of the hub have them, without an allocation for any but the first.
    fn read_hub(&mut self) -> FromHub {
        let coding = self.coding();
        let WatchPlan { follower, frames, .. } = &mut self.plan;
        follower.read_hub(coding, |events| coded(frames.events(events), coding).parts().collect())
    }

    fn coding(&self) -> Coding {
        if self.members.is_some() { Coding::Gzip } else { Coding::Identity }
    }

    /// What there is for this client alone: it is late, has come to an end, or is due for a bookmark.
    async fn own_piece(&mut self, owes_bookmark: bool) -> Option<Segments> {
        let next = self.advance().await?;
        if owes_bookmark {
            self.next_bookmark = self.schedule();
        }
        self.piece(next, owes_bookmark)
    }

    /// The bytes of what came next, if there are any.
    fn piece(&mut self, next: Next, has_bookmark: bool) -> Option<Segments> {
        let mut piece = match next {
            Next::Events(events) => self.plan.frames.events(&events),
            Next::Ended(_) => return Some(coded(self.expired(), self.coding())),
            Next::Nothing(_) => Segments::default(),
        };
        piece.extend(has_bookmark.then(|| self.news()).flatten());
        (!piece.is_empty()).then(|| coded(piece, self.coding()))
    }

    /// What comes next, wherever that is; `None` where the watch is to end before. One that reads the logs of shards waits until
    /// it is its client's turn.
    async fn advance(&mut self) -> Option<Next> {
        let WatchPlan { follower, turn, deadline, .. } = &mut self.plan;
        let guest = self.guest.as_ref().filter(|_| follower.is_late());
        let next = async {
            let _late = OptionFuture::from(guest.map(Guest::late)).await;
            follower.advance().await
        };
        tokio::select! {
            biased;
            next = next => Some(next),
            () = turn.come() => None,
            () = sleep_until(*deadline) => None,
        }
    }

    /// Ready when there may be something to do.
    fn poll_idle(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let WatchPlan { follower, turn, deadline, .. } = &mut self.plan;
        if follower.poll_changed(context).is_ready()
            || follower.is_stale()
            || turn.poll_called(context).is_ready()
        {
            return Poll::Ready(());
        }
        let wake = [self.next_bookmark, turn.moment()].into_iter().flatten().fold(*deadline, Instant::min);
        if self.alarm.deadline() != wake {
            self.alarm.as_mut().reset(wake);
        }
        self.alarm.as_mut().poll(context)
    }

    /// Initial events, compressed for who takes that.
    async fn state(&mut self) -> Result<Option<Segments>, BoxError> {
        let Some(piece) = self.initial_events().await? else { return Ok(None) };
        let Some(members) = &mut self.members else { return Ok(Some(piece)) };
        budget::spend_on_compressing(piece.len()).await;
        let member = members.state(&piece, self.plan.initial.is_none());
        Ok(Some(if piece.is_empty() { piece } else { member }))
    }

    /// A piece of the state. A client that has seen a part of it only has to begin again, so it is let finish for as long as
    /// the process is there.
    async fn initial_events(&mut self) -> Result<Option<Segments>, BoxError> {
        let mut piece = Segments::default();
        let Some(initial) = &mut self.plan.initial else { return Ok(Some(piece)) };
        let objects = tokio::select! {
            biased;
            () = self.plan.turn.latest() => return Ok(None),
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

    /// The last piece of a watch whose client is to leave: what there is already, and how far that is.
    fn leave(&mut self) -> Option<Segments> {
        self.is_over = true;
        // Logs that are still to be read are for the next watch.
        let next = self.plan.follower.advance().now_or_never();
        self.piece(next.unwrap_or(Next::Nothing(self.plan.follower.cursor())), true)
    }

    /// A bookmark that says more than the client knew at the start.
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

/// A piece behind the state.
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
