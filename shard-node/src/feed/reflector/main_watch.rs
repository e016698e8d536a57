//! Follows the feed's main watch, and serves probes and side requests beside it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::OptionFuture;
use tokio::time::{Instant, sleep_until};
use tracing::{debug, info, warn};
use weir_core::ResourceVersion;
use weir_core::message::Change;
use weir_core::statement::Statement;
use weir_daemon::Retried;
use weir_upstream::{Connection, Silence};

use super::Reflector;
use super::continuity::Contact;
use super::order::DeliveredEvents;
use super::stuck::StuckWatches;
use crate::feed::definition::ConfirmedWatch;
use crate::feed::error::{ReadError, with_timeout};
use crate::feed::plan::InstanceIndex;
use crate::feed::ring::Ring;
use crate::feed::side_requests::{SideOutcome, SideRequests};
use crate::feed::watch::{FeedWatch, WatchError};

/// The next step after a main watch has ended.
#[derive(Clone, Copy, Debug)]
pub(super) enum AfterWatch {
    /// Continue according to the plan.
    Continue,
    /// Reconnect, because the history has changed.
    Reconnect,
}

/// An open main watch, and the checks of it.
struct MainWatch {
    stream: ConfirmedWatch,
    instance: InstanceIndex,
    silence: Silence,
    delivered: DeliveredEvents,
}

impl Reflector {
    pub(super) async fn watch(
        &mut self,
        side_requests: &mut SideRequests,
        connection: &Arc<Connection>,
        instance: InstanceIndex,
        after: ResourceVersion,
    ) -> Result<AfterWatch, ReadError> {
        let spec = self.spec.clone();
        let main = match self.open_or_keep_watch(connection, after).await? {
            Ok(watch) => watch,
            Err(error) => return self.on_watch_error(instance, after, error),
        };
        let feed = self.feed.clone();
        let open = feed.health.on_watch_opened().with_connection(connection.clone());
        self.on_watch_opened(connection, instance, after);
        self.check_contact(side_requests, connection, after).await;
        let stream = ConfirmedWatch::new(main, feed.definition.clone());
        let stream = stream.watching(connection, &spec, self.known_definition());
        let _open = open.with_held_events(stream.held_since.clone());
        let silence = Silence::after(after);
        let main = MainWatch { stream, instance, silence, delivered: DeliveredEvents::after(after) };
        self.follow(main, side_requests, connection).await
    }

    /// Without a watch cache, etcd may have compacted the position of a quiet feed, and then no new watch could start there. So
    /// such a feed keeps the watch of a connection that takes no more requests.
    async fn open_or_keep_watch(
        &mut self,
        connection: &Arc<Connection>,
        after: ResourceVersion,
    ) -> Result<Result<FeedWatch, WatchError>, ReadError> {
        if !self.has_watch_cache
            && let Some(mut watch) = self.continuity.take_open_watch(after).await
        {
            watch.move_requests_to(connection);
            return Ok(Ok(watch));
        }
        let seconds = self.timeouts.watch_seconds(self.spec.form, self.has_watch_cache);
        let opening = FeedWatch::open(connection, &self.spec, after, seconds);
        Ok(with_timeout(self.timeouts.response, opening).await?.map(FeedWatch::with_first_count))
    }

    async fn follow(
        &mut self,
        mut main: MainWatch,
        side_requests: &mut SideRequests,
        connection: &Arc<Connection>,
    ) -> Result<AfterWatch, ReadError> {
        let spec = self.spec.clone();
        let definition = self.feed.definition.clone();
        let mut redefined = Box::pin(definition.until_changed(connection, &spec, self.known_definition()));
        let error = loop {
            let frontier = main.delivered.frontier();
            // Not biased, so that a busy main watch and late subscribers cannot starve each other.
            tokio::select! {
                result = main.stream.next() => match result {
                    Ok(Some(statement)) => {
                        main.silence.on_progress(statement.to(), Instant::now());
                        self.on_statement(&mut main, statement)?;
                    }
                    Ok(None) => return Ok(self.on_end(&main, side_requests)),
                    Err(error) => return self.on_watch_error(main.instance, frontier, error),
                },
                result = &mut redefined => {
                    if let Err(error) = result {
                        break error;
                    }
                    self.on_redefined(side_requests, main.stream.inner).await;
                    return Ok(AfterWatch::Continue);
                }
                outcome = side_requests.next(self.has_watch_cache) => match outcome {
                    Ok(outcome) => {
                        if let Some(next) = self.on_side_outcome(&mut main, outcome)? {
                            return Ok(next);
                        }
                    }
                    Err(error) => break error,
                },
                response = self.prober.next(connection, &spec, frontier) => match response {
                    Ok(response) => {
                        main.silence.on_probe(response.revision.unwrap_or_default(), Instant::now());
                        main.stream.inner.on_awaited(response.revision.unwrap_or_default());
                        side_requests.on_probe_response(&response);
                    }
                    Err(error) => break ReadError::from(error),
                },
                Some(()) = OptionFuture::from(main.silence.deadline().map(sleep_until)) => {
                    if !main.stream.is_holding() {
                        return Ok(self.on_silence());
                    }
                    // The watch is not silent: its events wait for their definition, which has a timeout of its own.
                    main.silence = Silence::after(frontier);
                }
            }
        };
        if error.is_connection_closed() {
            self.continuity.hand_over(main.stream.inner, side_requests.late_list.take());
        }
        Err(error)
    }

    /// Returns the next step if the main watch has to end.
    fn on_side_outcome(
        &mut self,
        main: &mut MainWatch,
        outcome: SideOutcome,
    ) -> Result<Option<AfterWatch>, ReadError> {
        match outcome {
            SideOutcome::Statement(statement) => {
                if let Some(newest) = statement.events().last() {
                    main.silence.on_catch_up_event(newest.rv, Instant::now());
                }
                // One that starts beyond the feed's position only shows whether the main watch has stopped.
                if statement.after() <= main.delivered.frontier() {
                    self.on_statement(main, statement)?;
                }
            }
            SideOutcome::Compacted => self.has_watch_cache = false,
            SideOutcome::Expired => main.silence.on_catch_up_expired(Instant::now()),
            SideOutcome::NewHistory(history) => {
                self.start_history(history);
                return Ok(Some(AfterWatch::Reconnect));
            }
            SideOutcome::ReleaseMismatch | SideOutcome::ListCompacted => {
                return Ok(Some(AfterWatch::Continue));
            }
        }
        Ok(None)
    }

    fn on_end(&mut self, main: &MainWatch, side_requests: &mut SideRequests) -> AfterWatch {
        if main.stream.inner.is_overdue() {
            return self.on_silence();
        }
        if Instant::now() < main.stream.inner.regular_end {
            self.on_early_end(side_requests);
        }
        AfterWatch::Continue
    }

    /// The next watch uses the same connection, since another would be a break in contact and cost a comparison.
    fn on_silence(&self) -> AfterWatch {
        warn!(resource = %self.spec.id.resource, "the feed's watch has stopped without ending; opening it again");
        self.feed.counters().silent_watches.inc();
        self.on_lost_watch();
        AfterWatch::Continue
    }

    fn on_watch_opened(
        &mut self,
        connection: &Arc<Connection>,
        instance: InstanceIndex,
        after: ResourceVersion,
    ) {
        debug!(resource = %self.spec.id.resource, instance = instance.0, %after, "watching");
        Retried::Feed.succeeded(&self.spec.id);
        self.feed.counters().watches.inc();
        self.feed.statements.store(0, Ordering::Relaxed);
        self.plan.on_served();
        self.feed.set_connection(connection);
        self.feed.set_source(Some(connection.id()));
        self.feed.update_ring(|ring| ring.begin(after));
    }

    /// Withholds proofs if contact with upstream broke before the watch that was just opened.
    async fn check_contact(
        &mut self,
        side_requests: &mut SideRequests,
        connection: &Connection,
        after: ResourceVersion,
    ) {
        self.feed.consistency().set_source(connection.instance().clone(), self.spec.clone());
        match self.continuity.on_watch_opened(connection).await {
            Contact::SameConnection | Contact::HandedOver(None) => {}
            Contact::HandedOver(Some(list)) => side_requests.late_list = Some(list),
            Contact::Broken => {
                self.feed.breaks.fetch_add(1, Ordering::Relaxed);
                self.feed.update_ring(Ring::give_up_list);
                // A subscriber may have come further with another feed.
                let revision =
                    self.feed.with_ring(Ring::highest_subscriber_position).unwrap_or_default().max(after);
                self.feed.consistency().require_comparison(revision);
            }
        }
    }

    /// Delivers a statement of the main watch or of a catch-up.
    fn on_statement(&mut self, main: &mut MainWatch, statement: Statement<Change>) -> Result<(), ReadError> {
        main.delivered.record(&statement)?;
        self.feed.health.on_event();
        self.feed.statements.fetch_add(1, Ordering::Relaxed);
        if let Some(newest) = statement.events().last() {
            self.evidence.on_change(newest);
            self.feed.witnesses.on_changes(&self.spec, statement.events());
            self.feed.event_batches.fetch_add(1, Ordering::Relaxed);
        }
        let to = statement.to();
        if self.plan.position().is_some_and(|position| to <= position) {
            return Ok(());
        }
        self.feed.update_ring(|ring| ring.push(statement));
        self.plan.on_progress(main.instance, to);
        // The watch has advanced, so an earlier error no longer calls for a list.
        self.is_relist_unusual = false;
        self.stuck = StuckWatches::default();
        self.expired_below = None;
        self.withdraw_expiry();
        Ok(())
    }

    fn give_up_position(&mut self, position: ResourceVersion, error: &(dyn std::error::Error + 'static)) {
        warn!(resource = %self.spec.id.resource, %position, error, "no watch gets past this revision; listing again");
        self.is_relist_unusual = true;
        self.on_lost_watch();
        self.plan.on_stuck();
    }

    pub(super) fn on_watch_error(
        &mut self,
        instance: InstanceIndex,
        after: ResourceVersion,
        error: WatchError,
    ) -> Result<AfterWatch, ReadError> {
        if error.may_be_permanent() && self.stuck.on_failure(after) {
            self.give_up_position(after, &error);
            return Ok(AfterWatch::Continue);
        }
        if !error.is_expired() && !error.requires_relist() {
            return Err(error.into());
        }
        self.is_relist_unusual |= error.requires_relist();
        self.has_watch_cache &= !error.is_from_etcd();
        if error.is_expired() {
            // Most clients are beyond the feed's position, at the revision of a proof.
            let below = error.oldest_revision().unwrap_or(after.next());
            self.expired_below = Some(self.expired_below.map_or(below, |other| other.min(below)));
        }
        let error: &dyn std::error::Error = &error;
        let resource = &self.spec.id.resource;
        info!(%resource, instance = instance.0, %after, error, "cannot resume the watch at this instance");
        self.on_lost_watch();
        self.plan.on_expired(instance, after);
        Ok(AfterWatch::Continue)
    }
}
