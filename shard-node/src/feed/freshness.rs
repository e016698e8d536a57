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
pub mod tick;
pub(crate) mod waiters;

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};
use tracing::trace;
use weir_core::ResourceVersion;
use weir_core::interest::Scope;
use weir_core::mirror::MirrorSpec;
use weir_upstream::Connection;

use self::cache::Recent;
use self::pacing::Pacing;
pub use self::probe::ProbeResponse;
use self::probe::Question;
use self::scope::{Detail, ScopeContent};
use self::tick::Tick;
use self::waiters::{Ask, MAX_WAITING, Topic, Waiting};
use super::watch::WatchError;

/// The most probes in flight. Callers for further scopes are rejected, and are served once the feed catches
/// up.
const MAX_SCOPES: usize = 256;
/// The watch timeout that yields a bookmark soonest: upstream sends one 2 s before a watch ends, and none if
/// the timeout is 2 s or less.
pub(super) const CATCH_UP_SECONDS: u32 = 3;
/// An instance that fails every probe for this long has lost etcd. Its open watches stay silent without
/// ending.
const FAILING_FOR: Duration = Duration::from_secs(10);
/// The longest `Retry-After` that is honored.
const LONGEST_REST: Duration = Duration::from_secs(30);
/// The number of objects at which a list costs upstream milliseconds.
const LONG_LIST: usize = 500;

/// The callers' half of the probe channel.
#[derive(Clone, Debug)]
pub struct ProbeClient {
    asks: mpsc::Sender<Ask>,
    tick: Option<Arc<Tick>>,
}

/// The feed's half of the probe channel, which batches callers and sends the probes.
pub struct Prober {
    asks: mpsc::Receiver<Ask>,
    waiting: Waiting,
    under_way: FuturesUnordered<UnderWay>,
    /// The topics of the probes in flight, and when each was sent.
    topics: HashMap<Topic, Instant>,
    pacing: Pacing<Topic>,
    recent: Recent,
    tick: Option<Arc<Tick>>,
    /// The time since which every probe has failed.
    failing: Option<Instant>,
}

type UnderWay = Pin<Box<dyn Future<Output = Result<ProbeResponse, WatchError>> + Send>>;

/// Creates both halves of the probe channel, for a mirror with or without a tick.
pub fn probe_channel(tick: Option<Tick>) -> (ProbeClient, Prober) {
    let (sender, asks) = mpsc::channel(MAX_WAITING);
    let tick = tick.map(Arc::new);
    let questions = ProbeClient { asks: sender, tick: tick.clone() };
    let (waiting, under_way, topics, pacing, recent) = Default::default();
    (questions, Prober { asks, waiting, under_way, topics, pacing, recent, tick, failing: None })
}

// === impl ProbeClient ===

impl ProbeClient {
    /// Returns upstream's newest revision, from a probe sent after this call started. `None` if the feed has
    /// no connection, loses it, or has too many callers. With `catch_up`, the feed also advances to that
    /// revision.
    pub async fn newest(&self, catch_up: bool) -> Option<ResourceVersion> {
        let (answer, answered) = oneshot::channel();
        self.asks.try_send(Ask::Newest { answer, catch_up }).ok()?;
        answered.await.ok()
    }

    /// Returns the content of a scope at upstream's newest revision, from a probe sent after this call
    /// started. `None` as for [`ProbeClient::newest`], or if the scope is too large to compare.
    pub async fn scope(&self, scope: Scope, detail: Detail) -> Option<Arc<ScopeContent>> {
        let (answer, answered) = oneshot::channel();
        self.asks.try_send(Ask::Scope { answer, scope, detail }).ok()?;
        answered.await.ok()
    }

    /// Returns the revision of a tick sent after this call started. Once the feed reaches it, the feed has
    /// every write that was acknowledged before the call. `None` as for [`ProbeClient::newest`], or if ticks
    /// are unavailable.
    pub async fn tick(&self) -> Option<ResourceVersion> {
        let (answer, answered) = oneshot::channel();
        let can_ask = self.can_tick() && self.asks.try_send(Ask::Tick { answer }).is_ok();
        can_ask.then_some(())?;
        answered.await.ok()
    }

    /// Whether ticks are enabled and none has failed recently.
    pub fn can_tick(&self) -> bool {
        self.tick.as_ref().is_some_and(|tick| tick.works())
    }
}

// === impl Prober ===

impl Prober {
    /// Accepts callers and sends their probes, until one completes. Cancel safe.
    pub async fn next(
        &mut self,
        connection: &Arc<Connection>,
        spec: &Arc<MirrorSpec>,
        frontier: ResourceVersion,
    ) -> Result<ProbeResponse, WatchError> {
        self.pacing.reached(frontier);
        loop {
            while let Some((topic, asks)) = self.due().or_else(|| self.confirmation()) {
                let (connection, spec) = (connection.clone(), spec.clone());
                let tick = self.tick.clone();
                self.ask(Question { topic, connection, spec, frontier, tick }, asks);
            }
            let next_due = self.next_due();
            tokio::select! {
                biased;
                Some(answered) = self.under_way.next() => {
                    let answered = answered?;
                    if let Some(since) = self.topics.remove(&answered.topic) {
                        self.note(&answered, since);
                    }
                    self.remember(&answered);
                    self.judge(&answered)?;
                    return Ok(answered);
                }
                ask = self.asks.recv() => match ask {
                    Some(ask) => self.waiting.push(ask),
                    None => std::future::pending().await,
                },
                () = until(next_due) => {}
            }
        }
    }

    /// Rejects all waiting callers, because the feed has lost its connection.
    pub fn refuse(&mut self) {
        self.waiting.clear();
        self.under_way.clear();
        self.failing = None;
        self.topics.clear();
        self.recent = Recent::default();
        while self.asks.try_recv().is_ok() {}
    }

    /// Rejects all callers until dropped, while the feed cannot send probes.
    pub async fn refuse_for_now(&mut self) {
        self.refuse();
        while self.asks.recv().await.is_some() {}
        std::future::pending::<()>().await;
    }

    /// Takes a topic that is due and has no probe in flight, with its callers.
    fn due(&mut self) -> Option<(Topic, Vec<Ask>)> {
        while let Ok(ask) = self.asks.try_recv() {
            self.waiting.push(ask);
        }
        if !self.tick.as_ref().is_some_and(|tick| tick.works()) {
            self.waiting.take(&Topic::Tick);
        }
        let now = Instant::now();
        loop {
            let is_due = |topic: &&Topic| {
                !self.topics.contains_key(topic) && self.not_before(topic).is_none_or(|due| due <= now)
            };
            let topic = self.waiting.topics().find(is_due)?.clone();
            let asks = self.waiting.take(&topic);
            if !asks.is_empty() {
                return Some((topic, asks));
            }
        }
    }

    /// A probe that confirms cached scopes, if a caller waits for one and the revision is probably unchanged.
    fn confirmation(&mut self) -> Option<(Topic, Vec<Ask>)> {
        let is_served = |topic| self.recent.has(topic) && !self.topics.contains_key(topic);
        let is_due = !self.topics.contains_key(&Topic::Confirmation)
            && self.not_before(&Topic::Confirmation).is_none_or(|due| due <= Instant::now())
            && self.pacing.may_stand_still()
            && self.waiting.topics().any(is_served);
        is_due.then(|| {
            self.waiting.mark();
            (Topic::Confirmation, Vec::new())
        })
    }

    /// Updates the cache, and serves confirmed scopes to the callers that arrived before the confirmation was
    /// sent.
    fn remember(&mut self, answered: &ProbeResponse) {
        if answered.topic == Topic::Confirmation {
            let revision = answered.revision.filter(|revision| *revision >= answered.frontier);
            for (topic, content) in self.recent.confirm(revision) {
                self.waiting.take_marked(topic).into_iter().for_each(|ask| ask.tell(content));
            }
        }
        self.recent.seen(answered.revision.unwrap_or_default());
        if let Some(content) = &answered.content {
            self.recent.keep(&answered.topic, content);
        }
    }

    /// The earliest time to send a probe that has callers and is not in flight.
    fn next_due(&self) -> Option<Instant> {
        let waiting = self.waiting.topics().filter(|topic| !self.topics.contains_key(topic));
        // An unrestricted topic is waiting only because its restriction has just expired, so it is due now.
        let now = Instant::now();
        waiting.map(|topic| self.not_before(topic).unwrap_or(now)).min()
    }

    /// The earliest time to probe a topic, which may be in the past. `None` means any time.
    fn not_before(&self, topic: &Topic) -> Option<Instant> {
        match topic {
            // `of_same` applies only after a rejection.
            Topic::Newest => self.pacing.of_revision().max(self.pacing.of_same(topic)),
            // A probe for one object is not shared with callers for other objects, so it need not wait for
            // them.
            topic if topic.is_named() => self.pacing.of_same(topic),
            Topic::Confirmation => self.pacing.of_same(topic).max(self.pacing.of_same(&Topic::Newest)),
            Topic::Scope(..) if self.topics.contains_key(&Topic::Confirmation) => {
                self.pacing.of_scope_early(topic)
            }
            Topic::Scope(..) => self.pacing.of_scope(topic),
            Topic::Tick => self.tick.as_ref().map(|tick| tick.due()),
        }
    }

    /// Records a probe's latency for pacing. Ticks are writes, which never wait for a progress notification.
    fn note(&mut self, answered: &ProbeResponse, since: Instant) {
        if let Some(refusal) = &answered.refusal {
            self.pacing.left(answered.topic.clone(), since);
            self.pacing.rest(&answered.topic, refusal.retry_after.min(LONGEST_REST));
        }
        let Some(revision) = answered.revision else { return };
        let topic = &answered.topic;
        let is_long = answered.content.as_ref().is_some_and(|content| content.entries().len() >= LONG_LIST);
        trace!(?topic, took = ?since.elapsed(), %revision, "answered");
        match topic {
            Topic::Newest => self.pacing.answered(None, (since, revision)),
            topic if topic.is_named() => self.pacing.left(topic.clone(), since),
            Topic::Scope(..) if is_long => self.pacing.answered_at_length(topic.clone(), (since, revision)),
            Topic::Scope(..) => self.pacing.answered(Some(topic.clone()), (since, revision)),
            Topic::Confirmation | Topic::Tick => {}
        }
    }

    /// Fails the connection if its probes have failed for `FAILING_FOR`. A single failure affects only its
    /// callers.
    fn judge(&mut self, answered: &ProbeResponse) -> Result<(), WatchError> {
        let is_failure = answered.refusal.as_ref().is_some_and(|refusal| refusal.is_failure);
        if !is_failure {
            self.failing = self.failing.filter(|_| answered.revision.is_none());
            return Ok(());
        }
        if self.failing.get_or_insert_with(Instant::now).elapsed() < FAILING_FOR {
            return Ok(());
        }
        Err(WatchError::Failing)
    }

    /// Sends one probe for all callers of the topic.
    fn ask(&mut self, question: Question, asks: Vec<Ask>) {
        if matches!(question.topic, Topic::Scope(..)) {
            if self.topics.len() >= MAX_SCOPES {
                // Dropping the callers' senders rejects them.
                return;
            }
            if !question.topic.is_named() {
                self.pacing.asked_for_scope();
            }
        }
        self.topics.insert(question.topic.clone(), Instant::now());
        self.under_way.push(Box::pin(question.send(asks)));
    }
}

async fn until(moment: Option<Instant>) {
    match moment {
        Some(moment) => sleep_until(moment).await,
        None => std::future::pending().await,
    }
}

impl std::fmt::Debug for Prober {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { asks: _, waiting, under_way, topics, pacing: _, recent: _, tick, failing } = self;
        f.debug_struct("Asking")
            .field("waiting", waiting)
            .field("under_way", &under_way.len())
            .field("topics", topics)
            .field("tick", tick)
            .field("failing", failing)
            .finish()
    }
}

#[doc(hidden)]
pub use self::{
    ProbeClient as Questions, ProbeResponse as Answered, Prober as Asking, probe_channel as questions,
};
