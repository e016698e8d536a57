//! Freshness probes that a feed sends upstream on behalf of callers: the newest revision, the current content
//! of a scope, a catch-up watch, or a tick, which produces an event on the feed's watch.
//!
//! All use the feed's own connection. Progress is specific to an instance, and another one may silently lag
//! by seconds, so its response would prove nothing about this feed.
//!
//! A caller that arrives while a probe is in flight waits for the next one, because the response may predate
//! its request. A rejected probe fails only its callers; the watch is unaffected.

pub(crate) mod differences;
pub(crate) mod probe;
pub(crate) mod scope;
pub(crate) mod tick;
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
use weir_core::ResourceVersion;
use weir_core::interest::Scope;
use weir_core::mirror::MirrorSpec;
use weir_reads::rules::{Arrivals, ProbePolicy, comparison_interval};
use weir_upstream::Connection;

use self::probe::Probe;
pub(crate) use self::probe::ProbeResponse;
use self::scope::{Detail, ScopeContent};
use self::tick::Tick;
use self::waiters::{MAX_WAITERS, ProbeRequest, ProbeTopic, Waiters};
use super::watch::WatchError;

/// The maximum number of probes in flight. Callers for further scopes are rejected, and are served once the
/// feed catches up.
const MAX_PROBES_IN_FLIGHT: usize = 256;
/// The watch timeout that yields a bookmark soonest: upstream sends one 2 s before a watch ends, and none if
/// the timeout is 2 s or less.
pub(super) const CATCH_UP_TIMEOUT_SECONDS: u32 = 3;
/// An instance that fails every probe for this long has lost etcd. Its open watches stay silent without
/// ending.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(10);

/// The callers' half of the probe channel.
#[derive(Clone, Debug)]
pub(crate) struct ProbeClient {
    requests: mpsc::Sender<ProbeRequest>,
    tick: Option<Arc<Tick>>,
}

/// The feed's half of the probe channel, which batches callers and sends the probes.
pub(crate) struct Prober {
    requests: mpsc::Receiver<ProbeRequest>,
    waiters: Waiters,
    in_flight: FuturesUnordered<InFlightProbe>,
    /// The start of each probe in flight.
    sent: HashMap<ProbeTopic, Instant>,
    policy: ProbePolicy<ProbeTopic>,
    tick: Option<Arc<Tick>>,
    /// The time since which every probe has failed.
    failing_since: Option<Instant>,
}

type InFlightProbe = Pin<Box<dyn Future<Output = Result<ProbeResponse, WatchError>> + Send>>;

/// Creates both halves of the probe channel, for a mirror with or without a tick.
pub(crate) fn probe_channel(tick: Option<Tick>) -> (ProbeClient, Prober) {
    let (sender, requests) = mpsc::channel(MAX_WAITERS);
    let tick = tick.map(Arc::new);
    let client = ProbeClient { requests: sender, tick: tick.clone() };
    let prober = Prober {
        requests,
        waiters: Waiters::default(),
        in_flight: FuturesUnordered::new(),
        sent: HashMap::new(),
        policy: ProbePolicy::default(),
        tick,
        failing_since: None,
    };
    (client, prober)
}

impl ProbeClient {
    /// Returns upstream's newest revision, from a probe sent after this call started. `None` if the feed has
    /// no connection, loses it, or has too many callers. With `catch_up`, the feed also advances to that
    /// revision.
    pub(crate) async fn newest(&self, catch_up: bool) -> Option<ResourceVersion> {
        self.request(|reply| ProbeRequest::Newest { reply, catch_up, can_wait: true }).await
    }

    /// Like [`ProbeClient::newest`], but does not wait for further callers.
    pub(crate) async fn newest_promptly(&self) -> Option<ResourceVersion> {
        self.request(|reply| ProbeRequest::Newest { reply, catch_up: false, can_wait: false }).await
    }

    /// Returns the content of a scope at upstream's newest revision, from a probe sent after this call
    /// started. `None` as for [`ProbeClient::newest`], or if the scope is too large to compare.
    ///
    /// The probe is cheaper for upstream if the scope has about `expected_objects`.
    pub(crate) async fn scope(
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
    pub(crate) async fn tick(&self) -> Option<ResourceVersion> {
        if !self.can_tick() {
            return None;
        }
        self.request(|reply| ProbeRequest::Tick { reply }).await
    }

    /// Whether ticks are enabled and none has failed recently.
    pub(crate) fn can_tick(&self) -> bool {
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
    pub(crate) async fn next(
        &mut self,
        connection: &Arc<Connection>,
        spec: &Arc<MirrorSpec>,
        frontier: ResourceVersion,
    ) -> Result<ProbeResponse, WatchError> {
        loop {
            while let Some((topic, requests)) = self.take_due() {
                let connection = connection.clone();
                let spec = spec.clone();
                let tick = self.tick.clone();
                self.sent.insert(topic.clone(), Instant::now());
                self.in_flight
                    .push(Box::pin(Probe { topic, connection, spec, frontier, tick }.send(requests)));
            }
            let next_due =
                self.waiters.topics().filter_map(|(topic, arrivals)| self.due(topic, arrivals)).min();
            tokio::select! {
                biased;
                Some(response) = self.in_flight.next() => {
                    let response = response?;
                    self.on_response(spec, &response)?;
                    return Ok(response);
                }
                request = self.requests.recv() => match request {
                    Some(request) => self.waiters.push(request),
                    None => std::future::pending().await,
                },
                Some(()) = OptionFuture::from(next_due.map(sleep_until)) => {}
            }
        }
    }

    /// Rejects all waiting callers, because the feed has lost its connection.
    pub(crate) fn refuse(&mut self) {
        self.waiters.clear();
        self.in_flight.clear();
        self.failing_since = None;
        self.sent.clear();
        while self.requests.try_recv().is_ok() {}
    }

    /// Rejects all callers until dropped, while the feed cannot send probes.
    pub(crate) async fn refuse_for_now(&mut self) {
        self.refuse();
        while self.requests.recv().await.is_some() {}
        std::future::pending::<()>().await;
    }

    fn on_response(&mut self, spec: &MirrorSpec, response: &ProbeResponse) -> Result<(), WatchError> {
        let sent_at = self.sent.remove(&response.topic);
        let retry_after = response.rejection.as_ref().map(|rejection| rejection.retry_after);
        self.policy.on_response(&response.topic, retry_after, Instant::now());
        if let Some(sent_at) = sent_at.filter(|_| !spec.id.resource.kind_facts().has_watch_cache) {
            self.policy.postpone(&response.topic, sent_at + comparison_interval(response.objects));
        }
        self.check_failures(response)
    }

    /// Takes a topic that is due and has no probe in flight, with its callers.
    fn take_due(&mut self) -> Option<(ProbeTopic, Vec<ProbeRequest>)> {
        while let Ok(request) = self.requests.try_recv() {
            self.waiters.push(request);
        }
        if !self.tick.as_ref().is_some_and(|tick| tick.is_available()) {
            self.waiters.take(&ProbeTopic::Tick);
        }
        let now = Instant::now();
        loop {
            let is_due = |topic, arrivals| self.due(topic, arrivals).is_some_and(|due| due <= now);
            let (topic, arrivals) =
                self.waiters.topics().find(|(topic, arrivals)| is_due(topic, *arrivals))?;
            let topic = topic.clone();
            let requests = self.waiters.take(&topic);
            // Dropping the callers' senders rejects them.
            let is_rejected =
                matches!(topic, ProbeTopic::Scope(..)) && self.sent.len() >= MAX_PROBES_IN_FLIGHT;
            if !requests.is_empty() && !is_rejected {
                self.policy.on_sent(&topic, arrivals, now);
                return Some((topic, requests));
            }
        }
    }

    /// The time to probe a topic, which may be in the past. `None` while it has a probe in flight.
    fn due(&self, topic: &ProbeTopic, arrivals: Arrivals) -> Option<Instant> {
        match topic {
            _ if self.sent.contains_key(topic) => None,
            ProbeTopic::Tick => self.tick.as_ref().map(|tick| tick.due()),
            ProbeTopic::Newest | ProbeTopic::Scope(..) => Some(self.policy.due(topic, arrivals)),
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
}

impl std::fmt::Debug for Prober {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Prober").field("sent", &self.sent).finish_non_exhaustive()
    }
}
