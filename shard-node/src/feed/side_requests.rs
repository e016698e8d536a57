//! Side requests on the main watch's connection: a catch-up watch, a backfill for subscribers that are behind
//! the ring, a list for empty subscribers, and a probe of whether upstream has reached a subscriber's
//! position.
//!
//! At most one of each is in flight. None blocks the main watch, and a failure ends that watch only if the
//! connection accepts no more requests.

mod wanted;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tracing::{debug, info, warn};
use weir_core::message::{Change, ListId};
use weir_core::mirror::MirrorSpec;
use weir_core::statement::Statement;
use weir_core::{History, ResourceVersion};
use weir_upstream::Connection;

use self::wanted::{Busy, wanted};
use super::error::{ReadError, within};
use super::freshness::{CATCH_UP_SECONDS, ProbeResponse};
use super::handle::FeedHandle;
use super::list_loader::{Listed, WholeList};
use super::ring::{self, Ring, SubscriberDemand};
use super::verify::{REVISION_RECHECK, newest_revision};
use super::watch::FeedWatch;

/// The backoff after a failed side request.
const PAUSE: Duration = Duration::from_secs(1);

type Answer<T> = Pin<Box<dyn Future<Output = Result<T, ReadError>> + Send>>;

/// A list for late subscribers that is in flight.
pub(super) type LateList = Answer<Listed>;

/// The side requests in flight on one connection.
pub(super) struct Beside {
    connection: Arc<Connection>,
    spec: Arc<MirrorSpec>,
    feed: Arc<FeedHandle>,
    /// The timeout for an upstream response.
    answer: Duration,
    catch_up: Option<CatchUp>,
    backfill: Option<Backfill>,
    list: Option<LateList>,
    ahead: Option<Answer<Ahead>>,
    /// The end of the current backoff.
    not_before: Instant,
}

/// A watch that brings late subscribers up to the main watch. Its timeout is short, because on a quiet
/// resource only the end of a watch produces a prompt bookmark. If a gap remains, another backfill starts.
struct Backfill {
    opening: Option<Answer<FeedWatch>>,
    open: Option<FeedWatch>,
    /// A statement that is waiting for room in the ring.
    waiting: Option<Statement<Change>>,
    has_said: bool,
}

/// A short watch that advances the feed to upstream's current revision. Its bookmark arrives after about 1 s.
struct CatchUp {
    opening: Option<Answer<FeedWatch>>,
    open: Option<FeedWatch>,
    /// Whether its bookmark has arrived; a later revision then needs another watch.
    has_bookmark: bool,
    /// The highest revision that a caller is waiting for.
    wanted: ResourceVersion,
}

/// Upstream's newest revision, read because a subscriber or the feed seemed to be ahead of it.
#[derive(Clone, Copy, Debug)]
struct Ahead {
    expected: ResourceVersion,
    revision: ResourceVersion,
}

/// A result of the side requests that the reader has to handle.
pub(super) enum Turn {
    /// The catch-up watch produced a statement.
    Said(Statement<Change>),
    /// A subscriber knows of a history that the feed has missed.
    History(History),
    /// A subscriber holds objects that another apiserver release serialized.
    Rewritten,
}

// === impl Beside ===

impl Beside {
    /// Creates an idle set of side requests for a connection.
    pub(super) fn new(
        connection: Arc<Connection>,
        spec: Arc<MirrorSpec>,
        feed: Arc<FeedHandle>,
        answer: Duration,
    ) -> Self {
        Self {
            connection,
            spec,
            feed,
            answer,
            catch_up: None,
            backfill: None,
            list: None,
            ahead: None,
            not_before: Instant::now(),
        }
    }

    /// Cancels all side requests, so that the main list goes first. They restart later if still needed.
    pub(super) fn clear(&mut self) {
        self.catch_up = None;
        self.backfill = None;
        self.list = None;
        self.ahead = None;
        self.feed.change(Ring::disconnect);
    }

    /// Takes the list for late subscribers, to continue it beside the next connection's watch.
    pub(super) fn take_late_list(&mut self) -> Option<LateList> {
        self.list.take()
    }

    /// Continues a list that began on the previous connection.
    pub(super) fn continue_late_list(&mut self, list: LateList) {
        self.list = Some(list);
    }

    /// Starts a catch-up watch, unless one is still waiting for its bookmark. That bookmark may cover the
    /// newer writes too, and a watch that restarted for every caller would never get one.
    fn catch_up(&mut self, after: ResourceVersion, wanted: ResourceVersion) {
        if let Some(catch_up) = self.catch_up.as_mut().filter(|catch_up| !catch_up.has_bookmark) {
            catch_up.wanted = catch_up.wanted.max(wanted);
            return;
        }
        let (connection, spec, answer) = (self.connection.clone(), self.spec.clone(), self.answer);
        let opening = Box::pin(async move {
            let opening = FeedWatch::open(&connection, &spec, after, CATCH_UP_SECONDS);
            Ok(within(answer, opening).await??)
        });
        self.catch_up = Some(CatchUp { opening: Some(opening), open: None, has_bookmark: false, wanted });
    }

    /// Handles a probe's result: rechecks a revision below the frontier, and starts a requested catch-up.
    pub(super) fn on_answered(&mut self, answered: &ProbeResponse) {
        if answered.is_refusal() {
            self.feed.counters().refused_questions.inc();
        }
        let ProbeResponse { revision: Some(revision), frontier, catches_up, .. } = *answered else { return };
        if revision < frontier {
            self.check_revision(frontier, REVISION_RECHECK);
        }
        if catches_up {
            self.catch_up(frontier, revision);
        }
    }

    /// Handles a statement of the catch-up watch, and starts another watch if its bookmark falls short.
    fn on_caught_up(&mut self, said: &Statement<Change>) {
        let Some(catch_up) = self.catch_up.as_mut().filter(|_| said.events().is_empty()) else { return };
        let had = std::mem::replace(&mut catch_up.has_bookmark, true);
        let (reached, wanted) = (said.to(), catch_up.wanted);
        if !had && reached < wanted {
            self.catch_up(reached, wanted);
        }
    }

    /// Drives the side requests until there is a result for the reader. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Turn, ReadError> {
        loop {
            let busy = Busy {
                backfill: self.backfill.is_some(),
                list: self.list.is_some(),
                ahead: self.ahead.is_some(),
            };
            // Not biased, so that no branch starves another.
            tokio::select! {
                wanted = wanted(&self.feed, busy, self.not_before) => {
                    if let Some(history) = wanted.history {
                        return Ok(Turn::History(history));
                    }
                    if wanted.rewritten {
                        return Ok(Turn::Rewritten);
                    }
                    self.start(wanted);
                }
                said = next_of(&mut self.catch_up) => match said {
                    Ok(Some(statement)) => {
                        self.on_caught_up(&statement);
                        return Ok(Turn::Said(statement));
                    }
                    Err(error) if error.is_connection_closed() => return Err(error),
                    // The main watch will deliver what the catch-up watch did not.
                    Ok(None) | Err(_) => self.catch_up = None,
                },
                said = next_of_backfill(&mut self.backfill, &self.feed) => self.on_backfill(said)?,
                listed = answer_of(&mut self.list) => self.on_list(listed)?,
                answered = answer_of(&mut self.ahead) => self.on_ahead(answered)?,
            }
        }
    }

    fn start(&mut self, wanted: SubscriberDemand) {
        let SubscriberDemand { history: _, log, list, ahead, rewritten: _ } = wanted;
        if let (Some(after), None) = (log, &self.backfill) {
            self.start_backfill(after);
        }
        if list && self.list.is_none() {
            self.start_list();
        }
        if let Some(subscriber) = ahead {
            self.check_revision(subscriber, Duration::ZERO);
        }
    }

    /// Checks after `delay` that upstream has reached `expected`, unless such a check is in flight.
    fn check_revision(&mut self, expected: ResourceVersion, delay: Duration) {
        if self.ahead.is_some() {
            return;
        }
        let (connection, spec, answer) = (self.connection.clone(), self.spec.clone(), self.answer);
        self.ahead = Some(Box::pin(async move {
            tokio::time::sleep(delay).await;
            let revision = within(answer, newest_revision(&connection, &spec)).await??;
            Ok(Ahead { expected, revision })
        }));
    }

    fn start_backfill(&mut self, after: ResourceVersion) {
        debug!(resource = %self.spec.id.resource, %after, "backfilling for late subscribers");
        self.feed.change(|ring| ring.begin_backfill(after));
        self.feed.counters().backfills.inc();
        self.feed.consistency().on_backfill(after, self.feed.position().unwrap_or(after));
        let (connection, spec, answer) = (self.connection.clone(), self.spec.clone(), self.answer);
        let opening = Box::pin(async move {
            let opening = FeedWatch::open(&connection, &spec, after, CATCH_UP_SECONDS);
            Ok(within(answer, opening).await??)
        });
        self.backfill = Some(Backfill { opening: Some(opening), open: None, waiting: None, has_said: false });
    }

    fn on_backfill(&mut self, said: Result<Option<Statement<Change>>, ReadError>) -> Result<(), ReadError> {
        let Some(backfill) = &mut self.backfill else { return Ok(()) };
        match said {
            Ok(Some(statement)) => {
                backfill.has_said |= statement.to() > statement.after();
                if self.feed.change(|ring| ring.push_backfill(statement)) {
                    self.backfill = None;
                }
                return Ok(());
            }
            Ok(None) if backfill.has_said => self.feed.change(Ring::end_backfill),
            Ok(None) => {
                self.feed.change(Ring::end_backfill);
                self.not_before = Instant::now() + PAUSE;
            }
            Err(error) if error.is_expired() => {
                info!(resource = %self.spec.id.resource, "log of a late subscriber expired at this instance");
                self.feed.change(Ring::expire_backfill);
            }
            Err(error) => {
                self.feed.change(Ring::end_backfill);
                self.back_off("backfill", error)?;
            }
        }
        self.backfill = None;
        Ok(())
    }

    fn start_list(&mut self) {
        let id = ListId(rand::random());
        self.feed.change(|ring| ring.begin_list(id));
        self.feed.counters().late_lists.inc();
        let list = WholeList {
            connection: self.connection.clone(),
            spec: self.spec.clone(),
            feed: self.feed.clone(),
            answer: self.answer,
        };
        self.list = Some(Box::pin(list.read(id, |_| {})));
    }

    fn on_list(&mut self, listed: Result<Listed, ReadError>) -> Result<(), ReadError> {
        self.list = None;
        match listed {
            Ok(Listed { at, objects }) => {
                info!(resource = %self.spec.id.resource, %at, objects, "listed for late subscribers");
                Ok(())
            }
            Err(error) => {
                self.feed.change(Ring::give_up_list);
                self.back_off("list for late subscribers", error)
            }
        }
    }

    fn on_ahead(&mut self, answered: Result<Ahead, ReadError>) -> Result<(), ReadError> {
        self.ahead = None;
        let Ahead { expected, revision } = match answered {
            Ok(answered) => answered,
            Err(error) => return self.back_off("revision check", error),
        };
        if revision < expected {
            // The next connection's checks decide whether this is a restore.
            return Err(ReadError::WentBack { revision, frontier: expected });
        }
        self.feed.change(|ring| ring.confirm_revision(revision));
        Ok(())
    }

    /// Delays the next side request after a failed one. Returns the error if the feed needs a new connection.
    fn back_off(&mut self, request: &'static str, error: ReadError) -> Result<(), ReadError> {
        if error.is_connection_closed() {
            return Err(error);
        }
        self.not_before = Instant::now() + error.retry_after().max(PAUSE);
        let error: &dyn std::error::Error = &error;
        warn!(resource = %self.spec.id.resource, request, error, "side request of a feed failed");
        Ok(())
    }
}

/// The next statement of the catch-up watch; pending forever if there is none.
async fn next_of(catch_up: &mut Option<CatchUp>) -> Result<Option<Statement<Change>>, ReadError> {
    let Some(CatchUp { opening, open, .. }) = catch_up else { return std::future::pending().await };
    if let Some(answer) = opening {
        *open = Some(answer.await?);
        *opening = None;
    }
    let Some(watching) = open else { return Ok(None) };
    Ok(watching.next().await?)
}

async fn next_of_backfill(
    backfill: &mut Option<Backfill>,
    feed: &FeedHandle,
) -> Result<Option<Statement<Change>>, ReadError> {
    let Some(Backfill { opening, open, waiting, has_said: _ }) = backfill else {
        return std::future::pending().await;
    };
    if let Some(answer) = opening {
        *open = Some(answer.await?);
        *opening = None;
    }
    let Some(watching) = open else { return std::future::pending().await };
    if waiting.is_none() {
        *waiting = watching.next().await?;
    }
    let Some(statement) = waiting else { return Ok(None) };
    feed.backfill_room(ring::bytes_of_statement(statement)).await;
    Ok(waiting.take())
}

async fn answer_of<T>(answer: &mut Option<Answer<T>>) -> Result<T, ReadError> {
    match answer {
        Some(answer) => answer.await,
        None => std::future::pending().await,
    }
}
