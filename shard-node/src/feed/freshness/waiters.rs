//! The callers that wait for a freshness probe, grouped by topic, with the oldest topic first.

use std::sync::Arc;

use tokio::sync::oneshot;
use weir_core::ResourceVersion;
use weir_core::interest::Scope;

use super::scope::{Detail, ScopeContent};

/// The most waiting callers. Each is a parked request; further ones are rejected and pass through.
pub(crate) const MAX_WAITING: usize = 4_096;

/// The subject of a probe. At most one probe per topic is in flight.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Topic {
    Newest,
    Scope(Scope, Detail),
    /// The newest revision, to confirm scopes cached in `recent`. Their callers keep waiting meanwhile.
    Confirmation,
    Tick,
}

/// One caller's request and its response channel.
#[derive(Debug)]
pub(crate) enum Ask {
    Newest { answer: oneshot::Sender<ResourceVersion>, catch_up: bool },
    Scope { answer: oneshot::Sender<Arc<ScopeContent>>, scope: Scope, detail: Detail },
    Tick { answer: oneshot::Sender<ResourceVersion> },
}

/// All waiting callers. There are typically hundreds of callers but only a few topics.
#[derive(Debug, Default)]
pub(crate) struct Waiting(Vec<Callers>);

/// The callers of one topic.
#[derive(Debug)]
struct Callers {
    topic: Topic,
    /// The callers that were already waiting when the last confirmation was sent.
    marked: Vec<Ask>,
    later: Vec<Ask>,
}

// === impl Topic ===

impl Topic {
    /// Whether the topic is a single named object.
    pub(crate) fn is_named(&self) -> bool {
        matches!(self, Self::Scope(scope, _) if scope.name.is_some())
    }
}

// === impl Ask ===

impl Ask {
    /// Sends a scope's content to the caller, unless it has gone.
    pub(crate) fn tell(self, content: &Arc<ScopeContent>) {
        if let Self::Scope { answer, .. } = self {
            let _ = answer.send(content.clone());
        }
    }

    fn is_about(&self, topic: &Topic) -> bool {
        match (self, topic) {
            (Self::Newest { .. }, Topic::Newest) | (Self::Tick { .. }, Topic::Tick) => true,
            (Self::Scope { scope, detail, .. }, Topic::Scope(other, of_other)) => {
                scope == other && detail == of_other
            }
            _ => false,
        }
    }

    fn topic(&self) -> Topic {
        match self {
            Self::Newest { .. } => Topic::Newest,
            Self::Scope { scope, detail, .. } => Topic::Scope(scope.clone(), *detail),
            Self::Tick { .. } => Topic::Tick,
        }
    }

    fn is_gone(&self) -> bool {
        match self {
            Self::Newest { answer, .. } | Self::Tick { answer } => answer.is_closed(),
            Self::Scope { answer, .. } => answer.is_closed(),
        }
    }
}

// === impl Waiting ===

impl Waiting {
    /// Adds a caller. At the limit, evicts the callers that have gone, and rejects this one if there are
    /// none.
    pub(crate) fn push(&mut self, ask: Ask) {
        if self.len() >= MAX_WAITING {
            for Callers { marked, later, .. } in &mut self.0 {
                marked.retain(|ask| !ask.is_gone());
                later.retain(|ask| !ask.is_gone());
            }
            self.0.retain(|callers| callers.len() > 0);
            if self.len() >= MAX_WAITING {
                return;
            }
        }
        match self.0.iter_mut().find(|callers| ask.is_about(&callers.topic)) {
            Some(callers) => callers.later.push(ask),
            None => self.0.push(Callers { topic: ask.topic(), marked: Vec::new(), later: vec![ask] }),
        }
    }

    fn len(&self) -> usize {
        self.0.iter().map(Callers::len).sum()
    }

    /// The topics that have callers.
    pub(crate) fn topics(&self) -> impl Iterator<Item = &Topic> {
        self.0.iter().map(|callers| &callers.topic)
    }

    /// Takes the callers that are still waiting for a topic.
    pub(crate) fn take(&mut self, topic: &Topic) -> Vec<Ask> {
        let taken = self.0.extract_if(.., |callers| callers.topic == *topic);
        let asks = taken.flat_map(|callers| callers.marked.into_iter().chain(callers.later));
        asks.filter(|ask| !ask.is_gone()).collect()
    }

    /// Marks all current callers.
    pub(crate) fn mark(&mut self) {
        self.0.iter_mut().for_each(|callers| callers.marked.append(&mut callers.later));
    }

    /// Takes the marked callers of a topic.
    pub(crate) fn take_marked(&mut self, topic: &Topic) -> Vec<Ask> {
        let callers = self.0.iter_mut().find(|callers| callers.topic == *topic);
        let marked = callers.map(|callers| std::mem::take(&mut callers.marked));
        self.0.retain(|callers| callers.len() > 0);
        marked.unwrap_or_default()
    }

    /// Rejects all callers by dropping their senders.
    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}

// === impl Callers ===

impl Callers {
    fn len(&self) -> usize {
        self.marked.len() + self.later.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn newest() -> (Ask, oneshot::Receiver<ResourceVersion>) {
        let (answer, answered) = oneshot::channel();
        (Ask::Newest { answer, catch_up: false }, answered)
    }

    fn scope(name: &str) -> (Ask, oneshot::Receiver<Arc<ScopeContent>>) {
        let (answer, answered) = oneshot::channel();
        let scope = Scope { namespace: None, name: Some(name.into()) };
        (Ask::Scope { answer, scope, detail: Detail::Metadata }, answered)
    }

    #[test]
    fn callers_share_a_topic_and_topics_keep_their_order() {
        let mut waiting = Waiting::default();
        let (first, _a) = scope("b");
        let (second, _b) = newest();
        let (third, _c) = scope("b");
        let (fourth, _d) = scope("a");
        [first, second, third, fourth].into_iter().for_each(|ask| waiting.push(ask));
        let topics: Vec<Topic> = waiting.topics().cloned().collect();
        assert_eq!(topics.len(), 3);
        assert!(topics[0].is_named() && topics[1] == Topic::Newest);
        assert_eq!(waiting.take(&topics[0]).len(), 2);
        assert_eq!(waiting.topics().cloned().collect::<Vec<_>>(), topics[1..]);
        assert!(waiting.take(&topics[0]).is_empty());
    }

    #[test]
    fn waiters_are_bounded_and_departed_ones_make_room() {
        let mut waiting = Waiting::default();
        let mut answers: Vec<_> = (0..MAX_WAITING)
            .map(|_| newest())
            .map(|(ask, answered)| {
                waiting.push(ask);
                answered
            })
            .collect();
        let (ask, mut refused) = newest();
        waiting.push(ask);
        assert_eq!(refused.try_recv(), Err(oneshot::error::TryRecvError::Closed));
        answers.truncate(MAX_WAITING - 1);
        let (ask, answered) = newest();
        waiting.push(ask);
        assert_eq!(waiting.take(&Topic::Newest).len(), MAX_WAITING);
        drop((answers, answered));
    }

    #[test]
    fn g22_a_confirmation_does_not_serve_callers_that_arrived_after_it_was_sent() {
        let mut waiting = Waiting::default();
        let ((early, mut told), (late, mut untold)) = (scope("a"), scope("a"));
        let (topic, content) =
            (early.topic(), Arc::new(ScopeContent::whole(ResourceVersion::new(7), Vec::new())));
        waiting.push(early);
        waiting.mark();
        waiting.push(late);
        waiting.take_marked(&topic).into_iter().for_each(|ask| ask.tell(&content));
        assert!(told.try_recv().is_ok() && untold.try_recv().is_err());
        waiting.mark();
        assert_eq!(waiting.take(&topic).len(), 1, "a marked caller still gets the next list");
    }

    #[test]
    fn no_probe_is_sent_for_a_departed_caller() {
        let mut waiting = Waiting::default();
        let (ask, answered) = newest();
        waiting.push(ask);
        drop(answered);
        assert!(waiting.take(&Topic::Newest).is_empty());
        assert_eq!(waiting.topics().count(), 0);
    }
}
