//! The reflector of one mirror: connects, verifies, lists or watches, and repeats. It ends when it is
//! dropped, or when the resource is gone, forbidden on every instance, or redefined.
//!
//! A watch that times out normally is renewed on the same connection, with the same source. Anything else
//! takes a new connection. Events flow on it after the checks in `verify`, and proofs after the comparison in
//! `consistency`.
//!
//! If every instance responds with 410, the feed lists again, and the list's revision becomes both the floor and the
//! frontier. weir makes up no events for the changes that it has missed, so the watches below that revision end
//! cleanly, and get 410 when they resume. An event that the feed can neither store nor skip counts as a 410 of its
//! instance. After that relist the watches end with a 410 event, since they are known to have missed a change.

mod continuity;
mod definitions;
mod main_watch;
mod order;
mod releases;
mod stuck;
mod timeouts;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tracing::{info, warn};
use weir_core::message::ListId;
use weir_core::mirror::MirrorSpec;
use weir_core::release::Release;
use weir_core::{History, ResourceVersion};
use weir_daemon::Retried;
use weir_daemon::backoff::{Backoff, jittered};
use weir_proto::RoutineRelist;
use weir_upstream::{Connection, Departure, Role, Upstream};

use self::continuity::Continuity;
use self::definitions::{KnownDefinition, check_spec};
use self::main_watch::AfterWatch;
use self::order::OrderBackoff;
use self::stuck::StuckWatches;
pub(crate) use self::timeouts::ReflectorTimeouts;
use super::connection::{FeedConnection, ListSummary};
use super::error::{ReadError, ResourceStatus, with_timeout};
use super::freshness::Prober;
use super::handle::FeedHandle;
use super::plan::{FeedPlan, FeedStep, InstanceIndex};
use super::ring::{Ring, SubscriberDemand};
use super::side_requests::SideRequests;
use super::verify::{HistoryEvidence, HistoryVerdict, KnownRevisions};
use super::{api_service, facts, idle, restarts};

/// While retries fail at the shortest interval, one failure in this time is logged as a warning.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// The backoff after a list that weir cannot read. Each attempt costs upstream up to a whole list.
const MIN_UNREADABLE_BACKOFF: Duration = Duration::from_millis(500);
const MAX_UNREADABLE_BACKOFF: Duration = Duration::from_secs(16 * 60);

/// Stands for the revision of a list that is not complete.
const UNFINISHED_LIST: ResourceVersion = ResourceVersion::new(u64::MAX);

/// Lists and watches one mirror's resource.
#[derive(Debug)]
pub(crate) struct Reflector {
    upstream: Upstream,
    spec: Arc<MirrorSpec>,
    feed: Arc<FeedHandle>,
    timeouts: ReflectorTimeouts,
    plan: FeedPlan,
    evidence: HistoryEvidence,
    continuity: Continuity,
    /// How long the current connection spent on a list that failed.
    failed_list_duration: Duration,
    unreadable_lists: Backoff,
    order_backoff: OrderBackoff,
    stuck: StuckWatches,
    /// The revision of the last list of this history, or zero.
    listed_at: ResourceVersion,
    /// Whether the next list has more reasons than a 410: an event that weir cannot get past, or another release's defaults.
    is_relist_unusual: bool,
    /// The lowest revision below which a 410 has shown an instance to refuse watches, since the feed last advanced.
    expired_below: Option<ResourceVersion>,
    /// False for Events, and once a watch has got its 410 from etcd, as with `--watch-cache=false`.
    has_watch_cache: bool,
    next_warning: Instant,
    prober: Prober,
    /// The end of the `Retry-After` delay of each instance.
    retry_after: BTreeMap<InstanceIndex, Instant>,
    started: Instant,
    /// The apiserver release behind the connection, if upstream reports it.
    release: Option<Release>,
    definition: Option<KnownDefinition>,
    /// The next connection, which has reached a ready apiserver behind a single address.
    ready_connection: Option<Box<Connection>>,
}

/// The collaborators of a [`Reflector`].
#[derive(Debug)]
pub(crate) struct ReflectorParts {
    /// The apiservers to read from.
    pub(crate) upstream: Upstream,
    /// The mirror to read.
    pub(crate) spec: Arc<MirrorSpec>,
    /// The feed to fill.
    pub(crate) feed: Arc<FeedHandle>,
    /// The receiving end of the feed's probes.
    pub(crate) prober: Prober,
    /// The index of the instance to start at.
    pub(crate) first_instance: usize,
}

impl Reflector {
    /// Creates a reflector; see [`Reflector::run`].
    pub(crate) fn new(parts: ReflectorParts, timeouts: ReflectorTimeouts) -> Self {
        let ReflectorParts { upstream, spec, feed, prober, first_instance } = parts;
        feed.definition.enable_for(&spec);
        let plan = FeedPlan::new(upstream.instances().len(), first_instance);
        Self {
            has_watch_cache: spec.id.resource.kind_facts().has_watch_cache,
            upstream,
            spec,
            feed,
            timeouts,
            plan,
            evidence: HistoryEvidence::default(),
            continuity: Continuity::default(),
            failed_list_duration: Duration::ZERO,
            unreadable_lists: Backoff::new(MIN_UNREADABLE_BACKOFF, MAX_UNREADABLE_BACKOFF),
            order_backoff: OrderBackoff::new(),
            stuck: StuckWatches::default(),
            listed_at: ResourceVersion::ZERO,
            is_relist_unusual: false,
            expired_below: None,
            next_warning: Instant::now(),
            prober,
            retry_after: BTreeMap::new(),
            started: Instant::now(),
            release: None,
            definition: None,
            ready_connection: None,
        }
    }

    /// Reads until it is dropped or the resource is gone. Starts when the first subscriber reports its
    /// position.
    pub(crate) async fn run(mut self) {
        let feed = self.feed.clone();
        let idle_interval = self.timeouts.idle_check;
        let upstream = self.upstream.clone();
        let spec = self.spec.clone();
        // Boxed, because this future is large and would move with its parent.
        let read = Box::pin(self.read());
        tokio::select! {
            biased;
            () = feed.run_ring_clock() => {}
            () = idle::probe_while_idle(&feed, idle_interval) => {}
            () = Box::pin(feed.run_witness_checks(&spec)) => {}
            () = feed.run_pending_comparisons() => {}
            () = Box::pin(restarts::catch_up_during_restarts(&feed, &spec, &upstream)) => {}
            () = read => {}
        }
    }

    async fn read(&mut self) {
        loop {
            // The instances may change while the feed waits for its first subscriber.
            self.next_step().await;
            self.update_instances();
            let instance = self.next_step().await.instance();
            if let Some(until) = self.retry_after.remove(&instance) {
                tokio::time::sleep_until(until).await;
            }
            let read = self.read_instance(instance).await;
            if let Err(error) = &read {
                self.continuity.on_failure(error);
            }
            self.feed.update_ring(if self.continuity.has_late_list() {
                Ring::end_backfill
            } else {
                Ring::disconnect
            });
            self.feed.set_source(None);
            let Err(error) = read else { continue };
            self.feed.health.on_failure(&error);
            self.on_lost_watch();
            self.prober.refuse();
            self.retry_after.insert(instance, Instant::now() + error.retry_after());
            let backoff = self.plan.on_failed(instance);
            if self.should_stop(instance, &error) {
                return;
            }
            let list_duration = std::mem::take(&mut self.failed_list_duration);
            let cap = self.plan.max_backoff(list_duration);
            let mut delay = jittered(backoff.min(cap));
            if error.is_unreadable_list() {
                delay = delay.max(self.unreadable_lists.next_delay());
            }
            if error.is_out_of_order() {
                delay = delay.max(self.on_broken_order(&error));
            }
            // The end of a working watch is no failed retry: a GOAWAY or a load balancer can cause one every minute.
            if self.feed.health.report().since_working.is_none_or(|since| since.as_secs() > 0) {
                Retried::Feed.failed_with_delay(&self.spec.id, &error, delay + list_duration);
            }
            if backoff <= cap || self.next_warning <= Instant::now() {
                self.next_warning = Instant::now() + WARNING_INTERVAL;
                let error: &dyn std::error::Error = &error;
                let resource = &self.spec.id.resource;
                warn!(%resource, instance = instance.0, error, ?delay, "feed cannot read; retrying");
            }
            tokio::time::sleep(delay).await;
        }
    }

    fn update_instances(&mut self) {
        let instances = self.upstream.instances();
        self.plan.set_instances(instances.len());
        let avoided = (0..instances.len()).filter(|index| self.upstream.avoids(&instances[*index]));
        self.plan.set_avoided(avoided.map(InstanceIndex).collect());
    }

    /// The next step. An empty feed waits for subscribers and starts at their position, or lists if they are
    /// empty.
    async fn next_step(&mut self) -> FeedStep {
        loop {
            if let Some(step) = self.plan.next() {
                return step;
            }
            let demand = tokio::select! {
                biased;
                demand = self.feed.wait_for_demand(|demand| !demand.is_nothing()) => demand,
                () = self.prober.refuse_for_now() => continue,
            };
            match demand {
                SubscriberDemand { history: Some(history), .. } => self.start_history(history),
                SubscriberDemand { log: Some(after), .. } => self.plan.begin_at(after),
                SubscriberDemand { .. } => self.plan.begin_with_list(),
            }
        }
    }

    /// Records a failure, and returns whether the feed has to stop because the resource is gone or has
    /// changed.
    fn should_stop(&mut self, instance: InstanceIndex, error: &ReadError) -> bool {
        match error.resource_status() {
            ResourceStatus::NotFound => self.plan.on_unserved(instance),
            ResourceStatus::Exists => self.plan.on_known(),
            ResourceStatus::Forbidden => self.plan.on_forbidden(self.started.elapsed()),
            ResourceStatus::Unknown => {}
        }
        let should_stop = self.plan.is_gone() || matches!(error, ReadError::ResourceChanged);
        if should_stop {
            let error: &dyn std::error::Error = error;
            info!(resource = %self.spec.id.resource, instance = instance.0, error, "stopping the feed");
        }
        should_stop
    }

    /// Reads over one connection until it fails, the plan chooses another instance, or the history changes.
    async fn read_instance(&mut self, instance: InstanceIndex) -> Result<(), ReadError> {
        let instances = self.upstream.instances();
        let connection = Arc::new(match self.ready_connection.take().filter(|_| instances.len() == 1) {
            Some(connection) => *connection,
            None => instances[instance.0 % instances.len()].connect(Role::Feed).await?,
        });
        let departure =
            Box::pin(until_not_ready(self.upstream.clone(), connection.clone(), self.feed.clone()));
        let ready_connection = tokio::select! {
            biased;
            ready_connection = departure => ready_connection,
            read = Box::pin(self.verify_and_read(connection, instance)) => return read,
        };
        self.ready_connection = ready_connection;
        Err(ReadError::NotReady)
    }

    async fn verify_and_read(
        &mut self,
        connection: Arc<Connection>,
        instance: InstanceIndex,
    ) -> Result<(), ReadError> {
        if !self.accepts_release(&connection, instance).await? {
            return Ok(());
        }
        let known = KnownRevisions {
            read: self.plan.position(),
            by_subscribers: self.feed.with_ring(Ring::highest_subscriber_position),
        };
        let verdict = self.evidence.verify(&connection, &self.spec, known);
        match with_timeout(self.timeouts.response, verdict).await?? {
            HistoryVerdict::SameHistory => {}
            HistoryVerdict::Restored => {
                let history = self.feed.history().next();
                self.start_history(history);
            }
        }
        let mut side_requests = SideRequests::new(FeedConnection {
            connection: connection.clone(),
            spec: self.spec.clone(),
            feed: self.feed.clone(),
            timeout: self.timeouts.response,
            definition: None,
        });
        let aggregated = api_service::until_aggregated(connection.clone(), self.spec.clone());
        let read = Box::pin(self.read_connection(&mut side_requests, &connection, instance));
        tokio::select! {
            biased;
            error = aggregated => Err(error),
            read = read => read,
        }
    }

    async fn read_connection(
        &mut self,
        side_requests: &mut SideRequests,
        connection: &Arc<Connection>,
        instance: InstanceIndex,
    ) -> Result<(), ReadError> {
        loop {
            let step = self.next_step().await;
            if self.learn_definition(side_requests).await? {
                continue;
            }
            side_requests.context.definition = self.known_definition();
            match step {
                FeedStep::List { .. } => {
                    // Another apiserver may have a longer log, but has the same events.
                    if !self.is_relist_unusual && self.plan.retry_behind_balancer(self.started.elapsed()) {
                        return Ok(());
                    }
                    side_requests.clear();
                    let started = Instant::now();
                    let listed = self.list(side_requests.context.clone(), instance).await;
                    listed.inspect_err(|_| self.failed_list_duration = started.elapsed())?;
                }
                FeedStep::Watch { instance: other, .. } if other != instance => return Ok(()),
                FeedStep::Watch { after, .. } => {
                    let checked =
                        with_timeout(self.timeouts.response, check_spec(connection, &self.spec)).await?;
                    if matches!(checked, Err(ReadError::ResourceChanged)) {
                        self.report_redefinition();
                    }
                    checked?;
                    let learned = facts::learn(&self.feed, connection, &self.spec);
                    with_timeout(self.timeouts.response, learned).await??;
                    if !self.prepare_release(connection, instance, after).await? {
                        continue;
                    }
                    let started = Instant::now();
                    let next = self.watch(side_requests, connection, instance, after).await;
                    if self.feed.health.report().since_working.is_some_and(|since| since < started.elapsed())
                    {
                        self.plan.on_watch_worked();
                    }
                    if let AfterWatch::Reconnect = next? {
                        return Ok(());
                    }
                }
            }
        }
    }

    /// Starts a new history and discards everything read so far.
    fn start_history(&mut self, history: History) {
        info!(resource = %self.spec.id.resource, %history, "starting a new history of upstream");
        self.feed.counters().restores.inc();
        self.drop_content(history);
    }

    fn drop_content(&mut self, history: History) {
        self.feed.update_ring(|ring| ring.start_history(history));
        self.plan.on_restored();
        self.listed_at = ResourceVersion::ZERO;
        self.expired_below = None;
        self.evidence.clear();
        self.feed.witnesses.clear();
        self.continuity = Continuity::default();
    }

    /// Lets the watches below `to` end without an error, if a 410 has forced the list that is under way.
    fn report_expiry(&self, to: ResourceVersion) {
        let is_expired = self.plan.position().is_some() && !self.is_relist_unusual;
        let below = self.expired_below.unwrap_or_default();
        let expired =
            RoutineRelist::Expired { history: self.feed.history(), from: self.listed_at, to, below };
        if is_expired {
            self.feed.relist.send_replace(Some(expired));
        }
    }

    /// Takes back the report of a list that has failed, once the watch has resumed without it.
    fn withdraw_expiry(&self) {
        let is_unfinished =
            |relist: &mut RoutineRelist| matches!(relist, RoutineRelist::Expired { to: UNFINISHED_LIST, .. });
        self.feed.relist.send_if_modified(|relist| relist.take_if(is_unfinished).is_some());
    }

    /// Lets the watches of the current history end without an error.
    fn report_redefinition(&self) {
        self.feed.relist.send_replace(Some(RoutineRelist::Redefined(self.feed.history())));
    }

    /// Lists for all subscribers, because the feed is empty or no instance can resume from its position.
    async fn list(&mut self, context: FeedConnection, instance: InstanceIndex) -> Result<(), ReadError> {
        // No proof is given before the watch after this list.
        self.feed.consistency().release_proofs();
        self.continuity = Continuity::listing_on(&context.connection);
        let id = ListId(rand::random());
        let expired = self.plan.position();
        self.is_relist_unusual |=
            self.release.is_some_and(|release| self.feed.with_ring(|ring| ring.has_other_release(release)));
        self.report_expiry(UNFINISHED_LIST);
        self.feed.update_ring(|ring| {
            if let Some(release) = self.release {
                ring.set_release(release, None);
            }
            if let Some(expired) = expired {
                ring.mark_expired(expired);
            }
            ring.begin_list(id);
        });
        // Collect separately, so that a failed list leaves no trace.
        let mut listed = HistoryEvidence::default();
        let ListSummary { revision: at, objects } =
            context.load_list(id, None, |object| listed.on_listed(object)).await?;
        self.report_expiry(at);
        self.listed_at = at;
        self.is_relist_unusual = false;
        self.expired_below = None;
        self.unreadable_lists.reset();
        self.feed.witnesses.on_listed(&listed);
        self.evidence.merge(listed);
        self.feed.consistency().on_listed(at);
        info!(resource = %self.spec.id.resource, instance = instance.0, %at, objects, "listed");
        self.feed.update_ring(|ring| ring.begin(at));
        self.plan.on_progress(instance, at);
        Ok(())
    }
}

/// Resolves when the connection's apiserver is not ready and another one is, with a connection to that if one is open.
async fn until_not_ready(
    upstream: Upstream,
    connection: Arc<Connection>,
    feed: Arc<FeedHandle>,
) -> Option<Box<Connection>> {
    loop {
        match upstream.until_departure(&connection).await {
            Departure::NotReady(ready) => return ready,
            // The probe fails, and the watch then hands over to a new connection without a break in contact.
            Departure::Closed => feed.catch_up().await,
        }
    }
}

#[cfg(test)]
mod tests;
