//! Side requests on the main watch's connection: a catch-up watch, a backfill for subscribers that are behind
//! the ring, a list for empty subscribers, and a probe of whether upstream has reached a subscriber's
//! position.
//!
//! At most one of each is in flight. None blocks the main watch, and a failure ends that watch only if the
//! connection accepts no more requests, or upstream has broken the order of its events.

use std::pin::Pin;
use std::time::Duration;

use futures_util::future::OptionFuture;
use tokio::time::Instant;
use tracing::{debug, info, warn};
use weir_core::message::{Change, ListId};
use weir_core::statement::Statement;
use weir_core::{History, ResourceVersion};
use weir_daemon::Retried;

use super::connection::{FeedConnection, ListSummary};
use super::definition::ConfirmedWatch;
use super::error::{ReadError, with_timeout};
use super::freshness::{CATCH_UP_TIMEOUT_SECONDS, ProbeResponse};
use super::handle::FeedHandle;
use super::ring::{self, Ring, SubscriberDemand};
use super::verify::{REVISION_RECHECK_DELAY, newest_revision};
use super::watch::FeedWatch;

/// The backoff after a failed side request.
const FAILURE_BACKOFF: Duration = Duration::from_secs(1);

type InFlight<T> = Pin<Box<dyn Future<Output = Result<T, ReadError>> + Send>>;

/// A list for late subscribers that is in flight.
pub(super) type LateList = InFlight<ListSummary>;

/// The side requests in flight on one connection.
pub(super) struct SideRequests {
    pub(super) context: FeedConnection,
    catch_up: Option<CatchUp>,
    /// Where catch-ups start once etcd has compacted the position of a feed that gets no bookmarks. They no longer
    /// advance it, but an event that they deliver still shows that the main watch has stopped.
    catch_up_floor: ResourceVersion,
    backfill: Option<Backfill>,
    /// May have begun on the previous connection.
    pub(super) late_list: Option<LateList>,
    /// Reads upstream's newest revision, because a subscriber or the feed seems to be ahead of it.
    revision_check: Option<InFlight<ResourceVersion>>,
    /// The end of the current backoff.
    not_before: Instant,
}

/// The watch of a catch-up or a backfill.
enum SideWatch {
    Opening(InFlight<ConfirmedWatch>),
    Open(Box<ConfirmedWatch>),
}

/// A watch that brings late subscribers up to the main watch. Its timeout is short, because on a quiet
/// resource only the end of a watch produces a prompt bookmark. If a gap remains, another backfill starts.
struct Backfill {
    watch: SideWatch,
    /// A statement that is waiting for room in the ring.
    pending_statement: Option<Statement<Change>>,
    has_advanced: bool,
}

/// A short watch that advances the feed to upstream's current revision. Its bookmark arrives after about 1 s.
struct CatchUp {
    watch: SideWatch,
    /// Whether its bookmark has arrived; a later revision then needs another watch.
    has_bookmark: bool,
    /// The highest revision that a caller is waiting for.
    target: ResourceVersion,
}

/// A result of the side requests that the reflector has to handle.
pub(super) enum SideOutcome {
    /// The catch-up watch produced a statement.
    Statement(Statement<Change>),
    /// The catch-up watch got 410 from a watch cache.
    Expired,
    /// It got 410 from etcd. Without a watch cache, a healthy watch stands still for as long as nothing changes.
    Compacted,
    /// etcd has compacted the feed's position, so a late list is impossible. The next watch gets 410, and the feed then
    /// lists for all subscribers.
    ListCompacted,
    /// A subscriber knows of a history that the feed has missed.
    NewHistory(History),
    /// A subscriber holds objects that another apiserver release serialized.
    ReleaseMismatch,
}

impl SideRequests {
    /// Creates an idle set of side requests for a connection.
    pub(super) fn new(context: FeedConnection) -> Self {
        Self {
            context,
            catch_up: None,
            catch_up_floor: ResourceVersion::ZERO,
            backfill: None,
            late_list: None,
            revision_check: None,
            not_before: Instant::now(),
        }
    }

    /// Cancels all side requests, so that the main list goes first. They restart later if still needed.
    pub(super) fn clear(&mut self) {
        self.catch_up = None;
        self.backfill = None;
        self.late_list = None;
        self.revision_check = None;
        self.context.feed.update_ring(Ring::disconnect);
    }

    /// Starts a catch-up watch, unless one is still waiting for its bookmark. That bookmark may cover the
    /// newer writes too, and a watch that restarted for every caller would never get one.
    fn catch_up(&mut self, after: ResourceVersion, target: ResourceVersion) {
        if let Some(catch_up) = self.catch_up.as_mut().filter(|catch_up| !catch_up.has_bookmark) {
            catch_up.target = catch_up.target.max(target);
            return;
        }
        let watch = self.open_watch(after.max(self.catch_up_floor));
        self.catch_up = Some(CatchUp { watch, has_bookmark: false, target });
    }

    fn open_watch(&self, after: ResourceVersion) -> SideWatch {
        let FeedConnection { connection, spec, timeout, feed, .. } = self.context.clone();
        SideWatch::Opening(Box::pin(async move {
            let opening = FeedWatch::open(&connection, &spec, after, CATCH_UP_TIMEOUT_SECONDS);
            Ok(ConfirmedWatch::new(with_timeout(timeout, opening).await??, feed.definition.clone()))
        }))
    }

    /// Handles a probe's result: rechecks a revision below the frontier, and starts a requested catch-up.
    pub(super) fn on_probe_response(&mut self, response: &ProbeResponse) {
        if response.is_refusal() {
            self.context.feed.counters().rejected_probes.inc();
        }
        let ProbeResponse { revision: Some(revision), frontier, catches_up, .. } = *response else { return };
        if revision < frontier {
            self.check_revision(frontier, REVISION_RECHECK_DELAY);
        }
        if catches_up {
            self.catch_up(frontier, revision);
        }
    }

    /// Handles a statement of the catch-up watch, and starts another watch if its bookmark falls short.
    fn on_caught_up(&mut self, statement: &Statement<Change>) {
        // The first deletion of Events makes an empty statement too.
        let is_bookmark =
            |catch_up: &&mut CatchUp| statement.events().is_empty() && !catch_up.watch.has_open_revision();
        let Some(catch_up) = self.catch_up.as_mut().filter(is_bookmark) else { return };
        let had_bookmark = std::mem::replace(&mut catch_up.has_bookmark, true);
        let reached = statement.to();
        let target = catch_up.target;
        if !had_bookmark && reached < target {
            self.catch_up(reached, target);
        }
    }

    fn on_catch_up_expired(&mut self, error: &ReadError) -> SideOutcome {
        match (self.catch_up.take(), error) {
            (Some(CatchUp { target, .. }), ReadError::Watch(error)) if error.is_from_etcd() => {
                self.catch_up_floor = target;
                SideOutcome::Compacted
            }
            _ => SideOutcome::Expired,
        }
    }

    /// Drives the side requests until there is a result for the reflector. Cancel safe.
    pub(super) async fn next(&mut self, has_watch_cache: bool) -> Result<SideOutcome, ReadError> {
        loop {
            let is_backfill_idle = self.backfill.is_none();
            let is_list_idle = self.late_list.is_none();
            let is_check_idle = self.revision_check.is_none();
            let can_start = |demand: &SubscriberDemand| {
                let SubscriberDemand { history, log, list, ahead, rewritten } = *demand;
                history.is_some()
                    || rewritten
                    || (log.is_some() && is_backfill_idle)
                    || (list && is_list_idle)
                    || (ahead.is_some() && is_check_idle)
            };
            let demand = async {
                tokio::time::sleep_until(self.not_before).await;
                self.context.feed.wait_for_demand(can_start).await
            };
            let catch_up = self.catch_up.as_mut().map(|catch_up| catch_up.watch.next());
            let backfill = self.backfill.as_mut().map(|backfill| backfill.next(&self.context.feed));
            // Not biased, so that no branch starves another.
            tokio::select! {
                demand = demand => {
                    if let Some(history) = demand.history {
                        return Ok(SideOutcome::NewHistory(history));
                    }
                    if demand.rewritten {
                        return Ok(SideOutcome::ReleaseMismatch);
                    }
                    self.start(demand, has_watch_cache);
                }
                Some(result) = OptionFuture::from(catch_up) => match result {
                    Ok(Some(statement)) => {
                        self.on_caught_up(&statement);
                        return Ok(SideOutcome::Statement(statement));
                    }
                    Err(error) if error.is_connection_closed() || error.is_out_of_order() => return Err(error),
                    Err(error) if error.is_expired() => return Ok(self.on_catch_up_expired(&error)),
                    // The main watch will deliver what the catch-up watch did not.
                    Ok(None) | Err(_) => self.catch_up = None,
                },
                Some(result) = OptionFuture::from(backfill) => self.on_backfill(result)?,
                Some(result) = OptionFuture::from(self.late_list.as_mut()) => {
                    let is_compacted = result.as_ref().is_err_and(|error| error.code() == Some(410));
                    self.on_list(result)?;
                    if is_compacted && !has_watch_cache {
                        return Ok(SideOutcome::ListCompacted);
                    }
                }
                Some(result) = OptionFuture::from(self.revision_check.as_mut()) => {
                    self.on_revision_check(result)?;
                }
            }
        }
    }

    fn start(&mut self, demand: SubscriberDemand, has_watch_cache: bool) {
        let SubscriberDemand { history: _, log, list, ahead, rewritten: _ } = demand;
        if let (Some(after), None) = (log, &self.backfill) {
            self.start_backfill(after);
        }
        if list && self.late_list.is_none() {
            // Without bookmarks, nothing would bring the other subscribers to a newer list's revision.
            self.start_list(self.context.feed.position().filter(|_| !has_watch_cache));
        }
        if let Some(subscriber) = ahead {
            self.check_revision(subscriber, Duration::ZERO);
        }
    }

    /// Checks after `delay` that upstream has reached `expected`, unless such a check is in flight.
    fn check_revision(&mut self, expected: ResourceVersion, delay: Duration) {
        if self.revision_check.is_some() {
            return;
        }
        let FeedConnection { connection, spec, timeout, .. } = self.context.clone();
        self.revision_check = Some(Box::pin(async move {
            tokio::time::sleep(delay).await;
            let revision = with_timeout(timeout, newest_revision(&connection, &spec)).await??;
            if revision < expected {
                // The next connection's checks decide whether this is a restore.
                return Err(ReadError::RevisionRegressed { revision, frontier: expected });
            }
            Ok(revision)
        }));
    }

    fn start_backfill(&mut self, after: ResourceVersion) {
        debug!(resource = %self.context.spec.id.resource, %after, "backfilling for late subscribers");
        self.context.feed.update_ring(|ring| ring.begin_backfill(after));
        self.context.feed.counters().backfills.inc();
        self.context.feed.consistency().on_backfill(after, self.context.feed.position().unwrap_or(after));
        let watch = self.open_watch(after);
        self.backfill = Some(Backfill { watch, pending_statement: None, has_advanced: false });
    }

    fn on_backfill(&mut self, result: Result<Option<Statement<Change>>, ReadError>) -> Result<(), ReadError> {
        let Some(backfill) = &mut self.backfill else { return Ok(()) };
        match result {
            Ok(Some(statement)) => {
                backfill.has_advanced |= statement.to() > statement.after();
                if self.context.feed.update_ring(|ring| ring.push_backfill(statement)) {
                    Retried::Feed.succeeded(&self.context.spec.id);
                    self.backfill = None;
                }
                return Ok(());
            }
            Ok(None) if backfill.has_advanced => self.context.feed.update_ring(Ring::end_backfill),
            Ok(None) => {
                self.context.feed.update_ring(Ring::end_backfill);
                self.not_before = Instant::now() + FAILURE_BACKOFF;
            }
            Err(error) if error.is_expired() => {
                info!(resource = %self.context.spec.id.resource, "backfill expired at this instance");
                self.context.feed.update_ring(Ring::expire_backfill);
            }
            Err(error) => {
                self.context.feed.update_ring(Ring::end_backfill);
                self.back_off("backfill", error)?;
            }
        }
        self.backfill = None;
        Ok(())
    }

    fn start_list(&mut self, at: Option<ResourceVersion>) {
        let id = ListId(rand::random());
        self.context.feed.update_ring(|ring| ring.begin_list(id));
        self.context.feed.counters().late_lists.inc();
        self.late_list = Some(Box::pin(self.context.clone().load_list(id, at, |_| {})));
    }

    fn on_list(&mut self, result: Result<ListSummary, ReadError>) -> Result<(), ReadError> {
        self.late_list = None;
        match result {
            Ok(ListSummary { revision: at, objects }) => {
                info!(resource = %self.context.spec.id.resource, %at, objects, "listed for late subscribers");
                Retried::Feed.succeeded(&self.context.spec.id);
                Ok(())
            }
            Err(error) => {
                self.context.feed.update_ring(Ring::give_up_list);
                self.back_off("list for late subscribers", error)
            }
        }
    }

    fn on_revision_check(&mut self, result: Result<ResourceVersion, ReadError>) -> Result<(), ReadError> {
        self.revision_check = None;
        match result {
            Ok(revision) => {
                Retried::Feed.succeeded(&self.context.spec.id);
                self.context.feed.update_ring(|ring| ring.confirm_revision(revision));
            }
            Err(error @ ReadError::RevisionRegressed { .. }) => return Err(error),
            Err(error) => self.back_off("revision check", error)?,
        }
        Ok(())
    }

    /// Delays the next side request after a failed one. Returns the error if the feed needs a new connection.
    fn back_off(&mut self, request: &'static str, error: ReadError) -> Result<(), ReadError> {
        if error.is_connection_closed() || error.is_out_of_order() {
            return Err(error);
        }
        self.not_before = Instant::now() + error.retry_after().max(FAILURE_BACKOFF);
        let error: &dyn std::error::Error = &error;
        Retried::Feed.failed(&self.context.spec.id, error);
        warn!(resource = %self.context.spec.id.resource, request, error, "feed's side request failed");
        Ok(())
    }
}

impl SideWatch {
    fn has_open_revision(&self) -> bool {
        matches!(self, Self::Open(watch) if watch.inner.has_open_revision())
    }

    /// The next statement; `None` at the end of the watch. Cancel safe.
    async fn next(&mut self) -> Result<Option<Statement<Change>>, ReadError> {
        loop {
            match self {
                Self::Opening(opening) => *self = Self::Open(Box::new(opening.await?)),
                Self::Open(watch) => return Ok(watch.next().await?),
            }
        }
    }
}

impl Backfill {
    /// The next statement, once the ring has room for it. Cancel safe.
    async fn next(&mut self, feed: &FeedHandle) -> Result<Option<Statement<Change>>, ReadError> {
        if self.pending_statement.is_none() {
            self.pending_statement = self.watch.next().await?;
        }
        let Some(statement) = &self.pending_statement else { return Ok(None) };
        let bytes = ring::bytes_of_statement(statement);
        feed.wait_until(|ring| ring.has_backfill_room(bytes)).await;
        Ok(self.pending_statement.take())
    }
}
