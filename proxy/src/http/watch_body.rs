//! The bytes of a watch: initial events, the mark of their end, then changes and bookmarks until the deadline. Pulled by
//! the connection, so a client that does not read costs nothing but its place.

mod frames;

use std::pin::Pin;
use std::time::Duration;

use futures_util::future::OptionFuture;
use futures_util::{FutureExt, stream};
use rand::Rng;
use tokio::time::{Instant, Sleep, sleep_until};
use weir_core::message::{EventKind, InterestEvent};
use weir_core::mirror::{BookmarkTemplate, MirrorSpec};
use weir_core::{ResourceVersion, Status};
use weir_upstream::BoxError;

use super::body::{ProxyBody, Segments};
use super::budget;
use super::clients::{Bill, Guest};
use super::gzip::Members;
use super::initial::Initial;
use crate::drain::Turn;
use crate::hub::follow::{Follower, Next};
pub use frames::Frames;

/// How often an open watch is told how far it is.
const BOOKMARK_EVERY: Duration = Duration::from_secs(60);
/// The least time between two bookmarks.
const BOOKMARKS_APART: Duration = Duration::from_secs(1);
/// How long before its end it is told once more.
const BOOKMARK_BEFORE_END: Duration = Duration::from_secs(2);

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
    bill: Option<Bill>,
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
    sending.bill = sending.plan.initial.is_some().then(|| guest.bill());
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
    fn new(plan: WatchPlan) -> Self {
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
            true => Some(Instant::now() + Duration::from_millis(rand::rng().random_range(0..1_250))),
            false => sending.schedule(),
        };
        sending
    }

    fn body(self) -> ProxyBody {
        ProxyBody::stream(stream::try_unfold(Box::new(self), |mut sending| async move {
            let is_state = sending.plan.initial.is_some();
            let piece = sending.next().await?;
            if let Some(piece) = piece.as_ref().filter(|_| is_state && sending.members.is_some()) {
                budget::spend_on_compressing(piece.len()).await;
            }
            Ok::<_, BoxError>(piece.map(|piece| (sending.packed(piece, is_state), sending)))
        }))
    }

    /// A piece as the client takes it.
    fn packed(&mut self, piece: Segments, is_state: bool) -> Segments {
        match &mut self.members {
            Some(_) | None if piece.is_empty() => piece,
            Some(members) if is_state => members.state(&piece, self.plan.initial.is_none()),
            Some(_) => Members::stored(&piece),
            None => piece,
        }
    }

    /// The next piece; `None` at the end. What is rare is boxed: an idle watch holds this future for hours.
    async fn next(&mut self) -> Result<Option<Segments>, BoxError> {
        loop {
            let now = Instant::now();
            if self.is_over || now >= self.plan.deadline {
                return Ok(None);
            }
            if self.plan.initial.is_some() {
                return Box::pin(self.initial_events()).await;
            }
            if self.plan.turn.has_come() {
                return Ok(self.leave());
            }
            let owes_bookmark = self.next_bookmark.is_some_and(|due| due <= now);
            let mut next = if owes_bookmark { None } else { self.plan.follower.read_hub() };
            if next.is_none() {
                next = Box::pin(self.advance()).await;
            }
            let mut piece = Segments::default();
            match next {
                Some(Next::Events(events)) => self.push(&events, &mut piece),
                Some(Next::Ended(_)) => return Ok(Some(self.expired())),
                Some(Next::Nothing(_)) => {}
                None => continue,
            }
            piece.extend(owes_bookmark.then(|| self.bookmark()).flatten());
            if !piece.is_empty() {
                return Ok(Some(piece));
            }
            self.idle().await;
        }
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

    /// Waits until there may be something to do.
    async fn idle(&mut self) {
        let wake = self.next_bookmark.map_or(self.plan.deadline, |at| at.min(self.plan.deadline));
        if self.alarm.deadline() != wake {
            self.alarm.as_mut().reset(wake);
        }
        // Events first, which it nearly always is: who is woken looks at the other two anyway.
        tokio::select! {
            biased;
            () = self.plan.follower.changed() => {}
            () = self.plan.turn.come() => {}
            () = self.alarm.as_mut() => {}
        }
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
        let mut piece = Segments::default();
        match self.plan.follower.advance().now_or_never() {
            Some(Next::Events(events)) => self.push(&events, &mut piece),
            Some(Next::Ended(_)) => return Some(self.expired()),
            // Logs that are still to be read are for the next watch.
            Some(Next::Nothing(_)) | None => {}
        }
        piece.extend(self.news());
        (!piece.is_empty()).then_some(piece)
    }

    fn push(&self, events: &[InterestEvent], to: &mut Segments) {
        self.plan.frames.push(events.iter().map(|event| (event.kind, &*event.object)), to);
    }

    /// The bookmark that is due, if it has something to say.
    fn bookmark(&mut self) -> Option<Segments> {
        // One that came early comes again when it is due, but as with upstream not before the next look at the clock.
        self.next_bookmark = self.schedule().map(|next| next.max(Instant::now() + BOOKMARKS_APART));
        self.news()
    }

    /// A bookmark that says more than the client knew at the start.
    fn news(&self) -> Option<Segments> {
        let reached = self.plan.follower.cursor();
        let template = self.plan.bookmarks.as_ref()?;
        (reached > self.baseline).then(|| self.plan.frames.bookmark(template, reached))
    }

    /// When the next bookmark is due: up to a second before the minute or the end, up to 1.25 s behind it.
    fn schedule(&self) -> Option<Instant> {
        self.plan.bookmarks.as_ref()?;
        let now = Instant::now();
        let last = self.plan.deadline.checked_sub(BOOKMARK_BEFORE_END).filter(|last| *last > now)?;
        let due = last.min(now + BOOKMARK_EVERY);
        let late = Duration::from_millis(rand::rng().random_range(0..2_250));
        Some((due + late).checked_sub(Duration::from_secs(1)).unwrap_or(now).max(now))
    }

    fn expired(&mut self) -> Segments {
        self.is_over = true;
        let floor = self.plan.follower.floor();
        let status = Status::watch_too_old(self.plan.follower.cursor(), floor);
        self.plan.frames.error(&status).into()
    }
}

/// A single ERROR event, after which the watch ends.
pub fn error(spec: &MirrorSpec, status: &Status) -> ProxyBody {
    ProxyBody::full(Frames::new(spec).error(status))
}

#[cfg(test)]
mod tests;
