//! Freshness probes that a feed sends upstream on behalf of callers: the newest revision, the current content
//! of a scope, a catch-up watch, or a tick, which produces an event on the feed's watch.
//!
//! All use the feed's own connection. Progress is specific to an instance, and another one may silently lag
//! by seconds, so its response would prove nothing about this feed.
//!
//! A caller that arrives while a probe is in flight waits for the next one, because the response may predate
//! its request. A rejected probe fails only its callers; the watch is unaffected.

pub(crate) mod cache;
pub(crate) mod pacing;
pub(crate) mod probe;
pub mod scope;
mod sharing;
pub mod tick;
pub(crate) mod waiters;

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::OptionFuture;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};
use tracing::trace;
use weir_core::ResourceVersion;
use weir_core::interest::Scope;
use weir_core::mirror::MirrorSpec;
use weir_upstream::Connection;

use self::cache::ScopeCache;
use self::pacing::ProbePacer;
use self::probe::Probe;
pub use self::probe::ProbeResponse;
use self::scope::{Detail, ScopeContent};
use self::sharing::ProbeSharing;
use self::tick::Tick;
use self::waiters::{MAX_WAITERS, ProbeRequest, ProbeTopic, Waiters};
use super::watch::WatchError;

/// The maximum number of probes in flight. Callers for further scopes are rejected, and are served once the
/// feed catches up.
const MAX_PROBES_IN_FLIGHT: usize = 256;
/// The time between two prompt probes.
const PROMPT_INTERVAL: Duration = Duration::from_millis(33);
/// The watch timeout that yields a bookmark soonest: upstream sends one 2 s before a watch ends, and none if
/// the timeout is 2 s or less.
pub(super) const CATCH_UP_TIMEOUT_SECONDS: u32 = 3;
/// An instance that fails every probe for this long has lost etcd. Its open watches stay silent without
/// ending.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest `Retry-After` that is honored.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(30);
/// The number of objects at which a list costs upstream milliseconds.
const LONG_LIST_OBJECTS: usize = 500;

/// The callers' half of the probe channel.
#[derive(Clone, Debug)]
pub struct ProbeClient {
    requests: mpsc::Sender<ProbeRequest>,
    tick: Option<Arc<Tick>>,
}

/// The feed's half of the probe channel, which batches callers and sends the probes.
pub struct Prober {
    requests: mpsc::Receiver<ProbeRequest>,
    waiters: Waiters,
    in_flight: FuturesUnordered<InFlightProbe>,
    /// The topics of the probes in flight, and when each was sent.
    sent_at: HashMap<ProbeTopic, Instant>,
    pacer: ProbePacer<ProbeTopic>,
    sharing: ProbeSharing,
    cache: ScopeCache,
    tick: Option<Arc<Tick>>,
    /// The time since which every probe has failed.
    failing_since: Option<Instant>,
    /// When the feed last advanced, if that was by a bookmark and every caller since has wanted a catch-up.
    bookmark_at: Option<Instant>,
}

type InFlightProbe = Pin<Box<dyn Future<Output = Result<ProbeResponse, WatchError>> + Send>>;

/// Creates both halves of the probe channel, for a mirror with or without a tick.
pub fn probe_channel(tick: Option<Tick>) -> (ProbeClient, Prober) {
    let (sender, requests) = mpsc::channel(MAX_WAITERS);
    let tick = tick.map(Arc::new);
    let client = ProbeClient { requests: sender, tick: tick.clone() };
    let prober = Prober {
        requests,
        waiters: Waiters::default(),
        in_flight: FuturesUnordered::new(),
        sent_at: HashMap::new(),
        pacer: ProbePacer::default(),
        sharing: ProbeSharing::default(),
        cache: ScopeCache::default(),
        tick,
        failing_since: None,
        bookmark_at: None,
    };
    (client, prober)
}

impl ProbeClient {
    /// Returns upstream's newest revision, from a probe sent after this call started. `None` if the feed has
    /// no connection, loses it, or has too many callers. With `catch_up`, the feed also advances to that
    /// revision.
    pub async fn newest(&self, catch_up: bool) -> Option<ResourceVersion> {
        self.request(|reply| ProbeRequest::Newest { reply, catch_up }).await
    }

    /// Like [`ProbeClient::newest`], but waits at most `PROMPT_INTERVAL` for further callers.
    pub(crate) async fn newest_promptly(&self) -> Option<ResourceVersion> {
        self.request(|reply| ProbeRequest::Prompt { reply }).await
    }

    /// Returns the content of a scope at upstream's newest revision, from a probe sent after this call
    /// started. `None` as for [`ProbeClient::newest`], or if the scope is too large to compare.
    pub async fn scope(&self, scope: Scope, detail: Detail) -> Option<Arc<ScopeContent>> {
        self.sized_scope(scope, detail, None).await
    }

    /// Like [`ProbeClient::scope`], but cheaper for upstream if the scope has about `expected_objects`.
    pub(crate) async fn sized_scope(
        &self,
        scope: Scope,
        detail: Detail,
        expected_objects: Option<usize>,
    ) -> Option<Arc<ScopeContent>> {
        self.request(|reply| ProbeRequest::Scope { reply, scope, detail, expected_objects }).await
    }

    /// Returns the revision of a tick sent after this call started. Once the feed reaches it, the feed has
    /// every write that was acknowledged before the call. `None` as for [`ProbeClient::newest`], or if ticks
    /// are unavailable.
    pub async fn tick(&self) -> Option<ResourceVersion> {
        if !self.can_tick() {
            return None;
        }
        self.request(|reply| ProbeRequest::Tick { reply }).await
    }

    /// Whether ticks are enabled and none has failed recently.
    pub fn can_tick(&self) -> bool {
        self.tick.as_ref().is_some_and(|tick| tick.is_available())
    }

    async fn request<T>(&self, request: impl FnOnce(oneshot::Sender<T>) -> ProbeRequest) -> Option<T> {
        let (reply, response) = oneshot::channel();
        self.requests.try_send(request(reply)).ok()?;
        response.await.ok()
    }
}

impl Prober {
    /// Accepts callers and sends their probes, until one completes. Cancel safe.
    pub async fn next(
        &mut self,
        connection: &Arc<Connection>,
        spec: &Arc<MirrorSpec>,
        frontier: ResourceVersion,
    ) -> Result<ProbeResponse, WatchError> {
        self.pacer.on_frontier(frontier);
        loop {
            while let Some((topic, requests)) = self.take_due().or_else(|| self.take_confirmation()) {
                let connection = connection.clone();
                let spec = spec.clone();
                let tick = self.tick.clone();
                self.send(Probe { topic, connection, spec, frontier, tick }, requests);
            }
            let next_due = self.next_due();
            tokio::select! {
                biased;
                Some(response) = self.in_flight.next() => {
                    let response = response?;
                    self.on_response(&response)?;
                    return Ok(response);
                }
                request = self.requests.recv() => match request {
                    Some(request) => self.accept(request),
                    None => std::future::pending().await,
                },
                Some(()) = OptionFuture::from(next_due.map(sleep_until)) => {}
            }
        }
    }

    /// Rejects all waiting callers, because the feed has lost its connection.
    pub fn refuse(&mut self) {
        self.waiters.clear();
        self.in_flight.clear();
        self.failing_since = None;
        self.sent_at.clear();
        self.cache = ScopeCache::default();
        while self.requests.try_recv().is_ok() {}
    }

    /// Rejects all callers until dropped, while the feed cannot send probes.
    pub async fn refuse_for_now(&mut self) {
        self.refuse();
        while self.requests.recv().await.is_some() {}
        std::future::pending::<()>().await;
    }

    /// Records that the feed has advanced by a bookmark, or with `None` that reads need not wait for the next one.
    pub(super) fn set_last_bookmark(&mut self, at: Option<Instant>) {
        self.bookmark_at = at;
        self.sharing.stop_awaiting_bookmark(Instant::now());
    }

    fn accept(&mut self, request: ProbeRequest) {
        if matches!(request, ProbeRequest::Newest { catch_up: false, .. }) {
            self.set_last_bookmark(None);
        }
        if let Some(topic) = self.waiters.push(request) {
            self.sharing.on_first_caller(topic, Instant::now());
        }
    }

    fn on_response(&mut self, response: &ProbeResponse) -> Result<(), WatchError> {
        let sent_at = self.sent_at.remove(&response.topic);
        if let Some(sent_at) = sent_at {
            self.update_pacing(response, sent_at);
        }
        self.sharing.on_response(&response.topic, Instant::now());
        // A probe from before the bookmark says nothing about the callers that are waiting now.
        if let Some(bookmark_at) = self.bookmark_at.filter(|at| response.catches_up && Some(*at) <= sent_at) {
            self.sharing.await_bookmark(bookmark_at, Instant::now());
        }
        self.update_cache(response);
        self.check_failures(response)
    }

    /// Takes a topic that is due and has no probe in flight, with its callers.
    fn take_due(&mut self) -> Option<(ProbeTopic, Vec<ProbeRequest>)> {
        while let Ok(request) = self.requests.try_recv() {
            self.accept(request);
        }
        if !self.tick.as_ref().is_some_and(|tick| tick.is_available()) {
            self.waiters.take(&ProbeTopic::Tick);
        }
        let now = Instant::now();
        loop {
            let is_due = |topic: &&ProbeTopic| {
                !self.sent_at.contains_key(topic) && self.not_before(topic).is_none_or(|due| due <= now)
            };
            let topic = self.waiters.topics().find(is_due)?.clone();
            let arrival_spread = self.waiters.arrival_spread(&topic);
            let requests = self.waiters.take(&topic);
            if !requests.is_empty() {
                self.sharing.on_probe_sent(&topic, arrival_spread, now);
                return Some((topic, requests));
            }
        }
    }

    /// A probe that confirms cached scopes, if a caller waits for one and the revision is probably unchanged.
    /// The callers of a loaded scope share its next list instead.
    fn take_confirmation(&mut self) -> Option<(ProbeTopic, Vec<ProbeRequest>)> {
        let now = Instant::now();
        let is_cached = |topic| {
            self.cache.contains(topic)
                && !self.sent_at.contains_key(topic)
                && self.sharing.held_until(topic, now).is_none()
        };
        let is_due = !self.sent_at.contains_key(&ProbeTopic::Confirmation)
            && self.not_before(&ProbeTopic::Confirmation).is_none_or(|due| due <= now)
            && self.pacer.is_revision_likely_unchanged()
            && self.waiters.topics().any(is_cached);
        is_due.then(|| {
            self.waiters.mark();
            (ProbeTopic::Confirmation, Vec::new())
        })
    }

    /// Updates the cache, and serves confirmed scopes to the callers that arrived before the confirmation was
    /// sent.
    fn update_cache(&mut self, response: &ProbeResponse) {
        if response.topic == ProbeTopic::Confirmation {
            let revision = response.revision.filter(|revision| *revision >= response.frontier);
            for (topic, content) in self.cache.confirm(revision) {
                self.waiters.take_marked(topic).into_iter().for_each(|request| request.send_content(content));
            }
        }
        self.cache.on_revision(response.revision.unwrap_or_default());
        if let Some(content) = &response.content {
            self.cache.insert(&response.topic, content);
        }
    }

    /// The earliest time to send a probe that has callers and is not in flight.
    fn next_due(&self) -> Option<Instant> {
        let topics = self.waiters.topics().filter(|topic| !self.sent_at.contains_key(topic));
        // An unrestricted topic is waiting only because its restriction has just expired, so it is due now.
        let now = Instant::now();
        topics.map(|topic| self.not_before(topic).unwrap_or(now)).min()
    }

    /// The earliest time to probe a topic, which may be in the past. `None` means any time.
    fn not_before(&self, topic: &ProbeTopic) -> Option<Instant> {
        let paced = match topic {
            // `own_due` applies only after a rejection.
            ProbeTopic::Newest => self.pacer.revision_due().max(self.pacer.own_due(topic)),
            ProbeTopic::Prompt => self.pacer.own_due(topic),
            // A probe for one object is not shared with callers for other objects, so it need not wait for
            // them.
            topic if topic.is_named() => self.pacer.own_due(topic),
            ProbeTopic::Confirmation => {
                self.pacer.own_due(topic).max(self.pacer.own_due(&ProbeTopic::Newest))
            }
            ProbeTopic::Scope(..) if self.sent_at.contains_key(&ProbeTopic::Confirmation) => {
                self.pacer.scope_due_early(topic)
            }
            ProbeTopic::Scope(..) => self.pacer.scope_due(topic),
            ProbeTopic::Tick => self.tick.as_ref().map(|tick| tick.due()),
        };
        paced.max(self.sharing.held_until(topic, Instant::now()))
    }

    /// Records a probe's latency for pacing. Ticks are writes, which never wait for a progress notification.
    fn update_pacing(&mut self, response: &ProbeResponse, sent_at: Instant) {
        if let Some(rejection) = &response.rejection {
            self.pacer.schedule_next(response.topic.clone(), sent_at);
            self.pacer.back_off(&response.topic, rejection.retry_after.min(MAX_RETRY_AFTER));
        }
        let Some(revision) = response.revision else { return };
        let topic = &response.topic;
        let is_long =
            response.content.as_ref().is_some_and(|content| content.entries().len() >= LONG_LIST_OBJECTS);
        trace!(?topic, latency = ?sent_at.elapsed(), %revision, "probe completed");
        match topic {
            ProbeTopic::Newest => self.pacer.on_response(None, sent_at, revision),
            topic if topic.is_named() => self.pacer.schedule_next(topic.clone(), sent_at),
            ProbeTopic::Scope(..) if is_long => {
                self.pacer.on_long_list_response(topic.clone(), sent_at, revision);
            }
            ProbeTopic::Scope(..) => self.pacer.on_response(Some(topic.clone()), sent_at, revision),
            ProbeTopic::Prompt | ProbeTopic::Confirmation | ProbeTopic::Tick => {}
        }
    }

    /// Fails the connection if its probes have failed for `FAILURE_TIMEOUT`. A single failure affects only
    /// its callers.
    fn check_failures(&mut self, response: &ProbeResponse) -> Result<(), WatchError> {
        let is_server_error = response.rejection.as_ref().is_some_and(|rejection| rejection.is_server_error);
        if !is_server_error {
            self.failing_since = self.failing_since.filter(|_| response.revision.is_none());
            return Ok(());
        }
        if self.failing_since.get_or_insert_with(Instant::now).elapsed() < FAILURE_TIMEOUT {
            return Ok(());
        }
        Err(WatchError::Failing)
    }

    /// Sends one probe for all callers of the topic.
    fn send(&mut self, probe: Probe, requests: Vec<ProbeRequest>) {
        if matches!(probe.topic, ProbeTopic::Scope(..)) {
            if self.sent_at.len() >= MAX_PROBES_IN_FLIGHT {
                // Dropping the callers' senders rejects them.
                return;
            }
            if !probe.topic.is_named() {
                self.pacer.on_scope_probe_sent();
            }
        }
        if probe.topic == ProbeTopic::Prompt {
            self.pacer.back_off(&probe.topic, PROMPT_INTERVAL);
        }
        self.sent_at.insert(probe.topic.clone(), Instant::now());
        self.in_flight.push(Box::pin(probe.send(requests)));
    }
}

impl std::fmt::Debug for Prober {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Prober").field("sent_at", &self.sent_at).finish_non_exhaustive()
    }
}

pub use crate::compat::feed_freshness::*;

#[cfg(test)]
mod tests;
