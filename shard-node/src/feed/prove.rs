//! Questions that a feed asks upstream for others: which revision is the newest now; what a scope holds now; a second watch
//! that brings the feed to the present; and a tick, which gives the feed's stream an event to bring. All go over the feed's own
//! connection: progress belongs to an instance (another one may be seconds behind, silently), and a proof from another one
//! says nothing about this feed.
//!
//! Who asks while a question is under way waits for the next one. Its answer was made before they came, so for them it
//! would prove nothing. A question that upstream refuses costs only those who asked it: the stream beside it is as good as before.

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

use super::pacing::Pacing;
pub use super::question::Answered;
use super::question::Question;
use super::recent::Recent;
use super::scope::{Detail, ScopeContent};
use super::tick::Tick;
use super::waiting::{Ask, MAX_WAITING, Topic, Waiting};
use super::watch::WatchError;

/// Scopes that are asked for at once; the callers of others are refused and are served when the feed has caught up.
const MAX_SCOPES: usize = 256;
/// Upstream sends a bookmark two seconds before the end of a watch, and none to a watch of two seconds or less: this is the
/// length that gets one soonest.
pub(super) const CATCH_UP_SECONDS: u32 = 3;
/// An instance that fails every question for so long has lost its storage: the watches that it has open say nothing any more, and
/// do not end.
const FAILING_FOR: Duration = Duration::from_secs(10);
/// The longest that a question is left alone because a refusal asks for it.
const LONGEST_REST: Duration = Duration::from_secs(30);
/// Objects from which on a list is milliseconds of work for upstream.
const LONG_LIST: usize = 500;

/// The callers' end.
#[derive(Clone, Debug)]
pub struct Questions {
    asks: mpsc::Sender<Ask>,
    tick: Option<Arc<Tick>>,
}

/// The feed's end.
pub struct Asking {
    asks: mpsc::Receiver<Ask>,
    waiting: Waiting,
    under_way: FuturesUnordered<UnderWay>,
    /// What is under way, and since when.
    topics: HashMap<Topic, Instant>,
    pacing: Pacing<Topic>,
    recent: Recent,
    tick: Option<Arc<Tick>>,
    /// Since when every question fails.
    failing: Option<Instant>,
}

type UnderWay = Pin<Box<dyn Future<Output = Result<Answered, WatchError>> + Send>>;

/// A pair of ends, of a mirror that has a tick or none.
pub fn questions(tick: Option<Tick>) -> (Questions, Asking) {
    let (sender, asks) = mpsc::channel(MAX_WAITING);
    let tick = tick.map(Arc::new);
    let questions = Questions { asks: sender, tick: tick.clone() };
    let (waiting, under_way, topics, pacing, recent) = Default::default();
    (questions, Asking { asks, waiting, under_way, topics, pacing, recent, tick, failing: None })
}

// === impl Questions ===

impl Questions {
    /// Upstream's newest revision, asked for after this call began; `None` where the feed has no connection, lost it, or
    /// too many ask. With `catch_up` the feed also sees to it that it gets there.
    pub async fn newest(&self, catch_up: bool) -> Option<ResourceVersion> {
        let (answer, answered) = oneshot::channel();
        self.asks.try_send(Ask::Newest { answer, catch_up }).ok()?;
        answered.await.ok()
    }

    /// What a scope holds at upstream's newest revision, asked for after this call began; `None` as above, and where the scope
    /// holds too much to be compared.
    pub async fn scope(&self, scope: Scope, detail: Detail) -> Option<Arc<ScopeContent>> {
        let (answer, answered) = oneshot::channel();
        self.asks.try_send(Ask::Scope { answer, scope, detail }).ok()?;
        answered.await.ok()
    }

    /// The revision of a tick that was sent after this call began: once the feed has come there, everything that was
    /// acknowledged before the call has come too. `None` as above, and where no tick can be made.
    pub async fn tick(&self) -> Option<ResourceVersion> {
        let (answer, answered) = oneshot::channel();
        let can_ask = self.can_tick() && self.asks.try_send(Ask::Tick { answer }).is_ok();
        can_ask.then_some(())?;
        answered.await.ok()
    }

    /// Whether a tick is worth asking for: there is to be one, and none has failed of late.
    pub fn can_tick(&self) -> bool {
        self.tick.as_ref().is_some_and(|tick| tick.works())
    }
}

// === impl Asking ===

impl Asking {
    /// Takes callers, asks for them, and returns what came of a question. Dropping the future loses nothing.
    pub async fn next(
        &mut self,
        connection: &Arc<Connection>,
        spec: &Arc<MirrorSpec>,
        frontier: ResourceVersion,
    ) -> Result<Answered, WatchError> {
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

    /// Refuses everyone who waits: the feed has lost its connection.
    pub fn refuse(&mut self) {
        self.waiting.clear();
        self.under_way.clear();
        self.failing = None;
        self.topics.clear();
        self.recent = Recent::default();
        while self.asks.try_recv().is_ok() {}
    }

    /// Refuses everyone who comes, until dropped: the feed has no connection to ask over.
    pub async fn refuse_for_now(&mut self) {
        self.refuse();
        while self.asks.recv().await.is_some() {}
        std::future::pending::<()>().await;
    }

    /// A topic that no question is under way about, and those who wait for it.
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

    /// The question whether what is recent still holds, if it may, and somebody waits for some of it.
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

    /// Keeps what is recent, and gives what is confirmed to those who came before that was asked.
    fn remember(&mut self, answered: &Answered) {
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

    /// When the next question may be sent that somebody waits for and that is not under way.
    fn next_due(&self) -> Option<Instant> {
        let waiting = self.waiting.topics().filter(|topic| !self.topics.contains_key(topic));
        // What may be asked at any time would have been, but for the time that passed since.
        let now = Instant::now();
        waiting.map(|topic| self.not_before(topic).unwrap_or(now)).min()
    }

    /// When a question may be sent that is not to be sent at any time. It may be past.
    fn not_before(&self, topic: &Topic) -> Option<Instant> {
        match topic {
            // It is left alone only where it was refused.
            Topic::Newest => self.pacing.of_revision().max(self.pacing.of_same(topic)),
            // Nobody shares it with those who ask for other objects, so it need not wait for them.
            topic if topic.is_named() => self.pacing.of_same(topic),
            Topic::Confirmation => self.pacing.of_same(topic).max(self.pacing.of_same(&Topic::Newest)),
            Topic::Scope(..) if self.topics.contains_key(&Topic::Confirmation) => {
                self.pacing.of_scope_early(topic)
            }
            Topic::Scope(..) => self.pacing.of_scope(topic),
            Topic::Tick => self.tick.as_ref().map(|tick| tick.due()),
        }
    }

    /// Takes note of how long upstream took for an answer. A tick is a write, which it never waits with.
    fn note(&mut self, answered: &Answered, since: Instant) {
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

    /// Ends the connection to an instance that has failed for long; one failure costs only those who asked.
    fn judge(&mut self, answered: &Answered) -> Result<(), WatchError> {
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

    /// Sends one question for everyone who waits for the topic.
    fn ask(&mut self, question: Question, asks: Vec<Ask>) {
        if matches!(question.topic, Topic::Scope(..)) {
            if self.topics.len() >= MAX_SCOPES {
                // Dropping the callers' ends refuses them.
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

impl std::fmt::Debug for Asking {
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
