//! The reflector of one mirror: connects, verifies, lists or watches, and repeats. It ends when it is
//! dropped, or when the resource is gone, forbidden on every instance, or redefined.
//!
//! A watch that times out normally is renewed on the same connection, with the same source. Anything else
//! takes a new connection. Events flow on it after the checks in `verify`, and proofs after the comparison in
//! `consistency`.

mod continuity;
mod limits;
mod releases;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rand::Rng;
use tokio::time::Instant;
use tracing::{debug, info, warn};
use weir_core::message::{Change, ListId};
use weir_core::mirror::{JsonForm, MirrorSpec};
use weir_core::release::Release;
use weir_core::statement::Statement;
use weir_core::{History, ResourceVersion};
use weir_daemon::backoff::jittered;
use weir_upstream::{Connection, Role, Upstream};

use self::continuity::{Contact, Continuity};
pub use self::limits::ReflectorTimeouts;
use super::discovery::{self, DescribeError};
use super::error::{ReadError, Served, within};
use super::facts;
use super::freshness::Prober;
use super::handle::FeedHandle;
use super::list_loader::{Listed, WholeList};
use super::plan::{FeedPlan, FeedStep, InstanceIndex};
use super::ring::{Ring, SubscriberDemand};
use super::side_requests::{Beside, Turn};
use super::verify::{HistoryEvidence, HistoryVerdict, KnownRevisions};
use super::watch::{FeedWatch, WatchError};
use super::{api_service, restarts};

/// While retries fail at the shortest interval, one failure in this time is logged as a warning.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// Lists and watches one mirror's resource.
#[derive(Debug)]
pub struct Reflector {
    upstream: Upstream,
    spec: Arc<MirrorSpec>,
    feed: Arc<FeedHandle>,
    limits: ReflectorTimeouts,
    plan: FeedPlan,
    memory: HistoryEvidence,
    continuity: Continuity,
    /// How long the current connection spent on a list that failed.
    failed_list: Duration,
    next_warning: Instant,
    asking: Prober,
    /// Whether discovery has just run, so that the next watch can skip it. A later one may find another
    /// resource.
    is_described: bool,
    /// The end of the `Retry-After` delay of each instance.
    resting: BTreeMap<InstanceIndex, Instant>,
    began: Instant,
    /// The apiserver release behind the connection, if upstream reports it.
    serves: Option<Release>,
}

/// The next step after a main watch has ended.
#[derive(Clone, Copy, Debug)]
enum Ended {
    /// Continue according to the plan.
    Again,
    /// Reconnect, because the history has changed.
    Reconnect,
}

// === impl Reflector ===

impl Reflector {
    /// Creates a reader that starts at instance `first`, which spreads mirrors over the instances.
    pub fn for_feed(
        upstream: Upstream,
        spec: Arc<MirrorSpec>,
        feed: Arc<FeedHandle>,
        asking: Prober,
        first: usize,
    ) -> Self {
        let plan = FeedPlan::new(upstream.instances().len(), first);
        Self {
            upstream,
            spec,
            feed,
            limits: ReflectorTimeouts::default(),
            plan,
            memory: HistoryEvidence::default(),
            continuity: Continuity::default(),
            failed_list: Duration::ZERO,
            next_warning: Instant::now(),
            asking,
            is_described: true,
            resting: BTreeMap::new(),
            began: Instant::now(),
            serves: None,
        }
    }

    /// Sets the timeouts.
    #[must_use]
    pub fn with_timeouts(self, limits: ReflectorTimeouts) -> Self {
        Self { limits, ..self }
    }

    /// Reads until it is dropped or the resource is gone. Starts when the first subscriber reports its
    /// position.
    pub async fn run(mut self) {
        let (feed, look_every) = (self.feed.clone(), self.limits.look_every);
        let upstream = self.upstream.clone();
        let spec = self.spec.clone();
        // Boxed, because this future is large and would move with its parent.
        let read = Box::pin(self.read());
        tokio::select! {
            biased;
            () = feed.keep_house() => {}
            () = feed.keep_young(look_every) => {}
            () = feed.run_pending_comparisons() => {}
            () = Box::pin(restarts::keep_up(&feed, &spec, &upstream)) => {}
            () = read => {}
        }
    }

    async fn read(&mut self) {
        loop {
            let instance = self.begin().await.instance();
            if let Some(until) = self.resting.remove(&instance) {
                tokio::time::sleep_until(until).await;
            }
            let read = self.read_instance(instance).await;
            if let Err(error) = &read {
                self.continuity.on_failure(error);
            }
            self.feed.change(if self.continuity.has_late_list() {
                Ring::end_backfill
            } else {
                Ring::disconnect
            });
            self.feed.set_source(None);
            let Err(error) = read else { continue };
            self.feed.health().on_failure(&error);
            self.asking.refuse();
            self.resting.insert(instance, Instant::now() + error.retry_after());
            let longest = self.plan.on_failed(instance);
            if self.is_over(instance, &error) {
                return;
            }
            let cap = self.plan.max_backoff(std::mem::take(&mut self.failed_list));
            let wait = jittered(longest.min(cap));
            if longest <= cap || self.next_warning <= Instant::now() {
                self.next_warning = Instant::now() + WARNING_INTERVAL;
                self.report(instance, &error, wait);
            }
            tokio::time::sleep(wait).await;
        }
    }

    /// The next step. An empty feed waits for subscribers and starts at their position, or lists if they are
    /// empty.
    async fn begin(&mut self) -> FeedStep {
        loop {
            if let Some(step) = self.plan.next() {
                return step;
            }
            let wanted = tokio::select! {
                biased;
                wanted = self.feed.wanted(|wanted| !wanted.is_nothing()) => wanted,
                () = self.asking.refuse_for_now() => continue,
            };
            match wanted {
                SubscriberDemand { history: Some(history), .. } => self.start_history(history),
                SubscriberDemand { log: Some(after), .. } => self.plan.begin_at(after),
                SubscriberDemand { .. } => self.plan.begin_with_list(),
            }
        }
    }

    /// Records a failure, and returns whether the feed has to stop because the resource is gone or has
    /// changed.
    fn is_over(&mut self, instance: InstanceIndex, error: &ReadError) -> bool {
        match error.served() {
            Served::No => self.plan.on_unserved(instance),
            Served::Yes => self.plan.on_known(),
            Served::Forbidden => self.plan.on_forbidden(self.began.elapsed()),
            Served::Unknown => {}
        }
        let is_over = self.plan.is_gone() || matches!(error, ReadError::Changed);
        if is_over {
            let error: &dyn std::error::Error = error;
            info!(resource = %self.spec.id.resource, instance = instance.0, error, "feed is over");
        }
        is_over
    }

    /// Fails if the resource no longer matches its spec. Only CRDs can change, and upstream then ends all
    /// watches.
    async fn is_as_described(&mut self, connection: &Connection) -> Result<(), ReadError> {
        if std::mem::take(&mut self.is_described) || self.spec.form == JsonForm::BuiltIn {
            return Ok(());
        }
        match within(self.limits.answer, discovery::describe(connection, &self.spec.id)).await? {
            Ok(spec) if spec.is_same(&self.spec) => Ok(()),
            Err(DescribeError::Request(error)) => Err(error.into()),
            Err(DescribeError::Unknown(_)) => Err(ReadError::Unserved),
            Ok(_) | Err(_) => Err(ReadError::Changed),
        }
    }

    fn report(&self, instance: InstanceIndex, error: &ReadError, wait: Duration) {
        let error: &dyn std::error::Error = error;
        warn!(resource = %self.spec.id.resource, instance = instance.0, error, ?wait, "feed lost upstream");
    }

    /// Reads over one connection until it fails, the plan chooses another instance, or the history changes.
    async fn read_instance(&mut self, instance: InstanceIndex) -> Result<(), ReadError> {
        let instances = self.upstream.instances();
        let connection = Arc::new(instances[instance.0 % instances.len()].connect(Role::Feed).await?);
        if !self.meets_release(&connection, instance).await? {
            return Ok(());
        }
        let known = KnownRevisions {
            read: self.plan.position(),
            by_subscribers: self.feed.look(Ring::highest_subscriber_position),
        };
        let verdict = self.memory.verify(&connection, &self.spec, known);
        match within(self.limits.answer, verdict).await?? {
            HistoryVerdict::SameHistory => {}
            HistoryVerdict::Restored => {
                let history = self.feed.history().next();
                self.start_history(history);
            }
        }
        let (spec, feed, answer) = (self.spec.clone(), self.feed.clone(), self.limits.answer);
        let mut beside = Beside::new(connection.clone(), spec.clone(), feed, answer);
        let moved = api_service::moved(connection.clone(), spec);
        let read = Box::pin(self.read_connection(&mut beside, &connection, instance));
        tokio::select! {
            biased;
            error = moved => Err(error),
            read = read => read,
        }
    }

    async fn read_connection(
        &mut self,
        beside: &mut Beside,
        connection: &Arc<Connection>,
        instance: InstanceIndex,
    ) -> Result<(), ReadError> {
        loop {
            match self.begin().await {
                FeedStep::List { .. } => {
                    if self.plan.retry_behind_balancer() {
                        return Ok(());
                    }
                    beside.clear();
                    let started = Instant::now();
                    let listed = self.list(connection, instance).await;
                    listed.inspect_err(|_| self.failed_list = started.elapsed())?;
                }
                FeedStep::Watch { instance: other, .. } if other != instance => return Ok(()),
                FeedStep::Watch { after, .. } => {
                    self.is_as_described(connection).await?;
                    let learned = facts::learn(&self.feed, connection, &self.spec);
                    within(self.limits.answer, learned).await??;
                    if !self.agrees_on_release(connection, (instance, after)).await? {
                        continue;
                    }
                    if let Ended::Reconnect = self.watch(beside, connection, (instance, after)).await? {
                        return Ok(());
                    }
                }
            }
        }
    }

    /// Starts a new history and discards everything read so far.
    fn start_history(&mut self, history: History) {
        info!(resource = %self.spec.id.resource, %history, "another history of upstream began");
        self.feed.counters().restores.inc();
        self.feed.change(|ring| ring.start_history(history));
        self.plan.on_restored();
        self.memory.clear();
        self.continuity = Continuity::default();
    }

    /// Lists for all subscribers, because the feed is empty or no instance can resume from its position.
    async fn list(&mut self, connection: &Arc<Connection>, instance: InstanceIndex) -> Result<(), ReadError> {
        // No proof is given before the watch after this list.
        self.feed.consistency().release_proofs();
        self.continuity = Continuity::listing_on(connection);
        let id = ListId(rand::random());
        let (lost, serves) = (self.plan.position(), self.serves);
        self.feed.change(|ring| {
            if let Some(release) = serves {
                ring.set_release(release, None);
            }
            if let Some(lost) = lost {
                ring.mark_expired(lost);
            }
            ring.begin_list(id);
        });
        let list = WholeList {
            connection: connection.clone(),
            spec: self.spec.clone(),
            feed: self.feed.clone(),
            answer: self.limits.answer,
        };
        // Collect separately, so that a failed list leaves no trace.
        let mut seen = HistoryEvidence::default();
        let Listed { at, objects } = list.read(id, |object| seen.on_listed(object)).await?;
        self.memory.merge(seen);
        self.feed.consistency().on_listed(at);
        info!(resource = %self.spec.id.resource, instance = instance.0, %at, objects, "listed");
        self.feed.change(|ring| ring.begin(at));
        self.plan.on_progress(instance, at);
        Ok(())
    }

    async fn watch(
        &mut self,
        beside: &mut Beside,
        connection: &Arc<Connection>,
        (instance, after): (InstanceIndex, ResourceVersion),
    ) -> Result<Ended, ReadError> {
        let spec = self.spec.clone();
        let bounds = self.limits.watch_at_least.as_secs()..self.limits.watch_at_most.as_secs();
        let seconds = u32::try_from(rand::rng().random_range(bounds)).unwrap_or(u32::MAX);
        let opening = FeedWatch::open(connection, &spec, after, seconds);
        let mut main = match within(self.limits.answer, opening).await? {
            Ok(watching) => watching,
            Err(error) => return self.ended(instance, after, error),
        };
        debug!(resource = %self.spec.id.resource, instance = instance.0, %after, "watching");
        let feed = self.feed.clone();
        let _open = feed.health().on_watch_opened().with_connection(connection.clone());
        self.feed.counters().watches.inc();
        self.plan.on_served();
        self.feed.set_source(Some(main.source()));
        self.feed.change(|ring| ring.begin(after));
        self.check_contact(beside, connection, after).await;
        let error = loop {
            let frontier = self.plan.position().unwrap_or(after);
            // Not biased, so that a busy main watch and late subscribers cannot starve each other.
            tokio::select! {
                said = main.next() => match said {
                    Ok(Some(statement)) => self.state(instance, statement),
                    Ok(None) => return Ok(Ended::Again),
                    Err(error) => return self.ended(instance, frontier, error),
                },
                turn = beside.next() => match turn {
                    Ok(Turn::Said(statement)) => self.state(instance, statement),
                    Ok(Turn::History(history)) => {
                        self.start_history(history);
                        return Ok(Ended::Reconnect);
                    }
                    Ok(Turn::Rewritten) => return Ok(Ended::Again),
                    Err(error) => break error,
                },
                answered = self.asking.next(connection, &spec, frontier) => match answered {
                    Ok(answered) => beside.on_answered(&answered),
                    Err(error) => break ReadError::from(error),
                },
            }
        };
        if error.is_connection_closed() {
            self.continuity.hand_over(main, beside.take_late_list());
        }
        Err(error)
    }

    /// Withholds proofs if contact with upstream broke before the watch that was just opened.
    async fn check_contact(&mut self, beside: &mut Beside, connection: &Connection, after: ResourceVersion) {
        self.feed.consistency().set_source(connection.instance().clone(), self.spec.clone());
        match self.continuity.on_watch_opened(connection).await {
            Contact::SameConnection | Contact::HandedOver(None) => {}
            Contact::HandedOver(Some(list)) => beside.continue_late_list(list),
            Contact::Broken => {
                self.feed.change(Ring::give_up_list);
                // A subscriber may have come further with another feed.
                let revision =
                    self.feed.look(Ring::highest_subscriber_position).unwrap_or_default().max(after);
                self.feed.consistency().require_comparison(revision);
            }
        }
    }

    fn state(&mut self, instance: InstanceIndex, statement: Statement<Change>) {
        self.feed.health().on_event();
        if let Some(newest) = statement.events().last() {
            self.memory.on_change(newest);
            self.feed.count_event_batch();
        }
        let to = statement.to();
        if self.plan.position().is_some_and(|position| to <= position) {
            return;
        }
        self.feed.change(|ring| ring.push(statement));
        self.plan.on_progress(instance, to);
    }

    fn ended(
        &mut self,
        instance: InstanceIndex,
        after: ResourceVersion,
        error: WatchError,
    ) -> Result<Ended, ReadError> {
        if !error.is_expired() && !error.requires_relist() {
            return Err(error.into());
        }
        let why: &dyn std::error::Error = &error;
        info!(resource = %self.spec.id.resource, instance = instance.0, %after, why, "no log at this instance");
        self.plan.on_expired(instance, after);
        Ok(Ended::Again)
    }
}

#[doc(hidden)]
pub use self::{Reflector as Reader, ReflectorTimeouts as ReaderLimits};

#[cfg(test)]
mod tests;
