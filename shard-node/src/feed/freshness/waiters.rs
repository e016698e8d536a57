//! The callers that wait for a freshness probe, grouped by topic, with the oldest topic first.

use std::sync::Arc;

use tokio::sync::oneshot;
use tokio::time::Instant;
use weir_core::ResourceVersion;
use weir_core::interest::Scope;
use weir_reads::rules::Arrivals;

use super::scope::{Detail, ScopeContent};

/// The most waiting callers. Each is a parked request; further ones are rejected and pass through.
pub(crate) const MAX_WAITERS: usize = 4_096;

/// The subject of a probe. At most one probe per topic is in flight.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ProbeTopic {
    Newest,
    Scope(Scope, Detail),
    Tick,
}

/// One caller's request and its response channel.
#[derive(Debug)]
pub(crate) enum ProbeRequest {
    Newest {
        reply: oneshot::Sender<ResourceVersion>,
        catch_up: bool,
        can_wait: bool,
    },
    Scope {
        reply: oneshot::Sender<Arc<ScopeContent>>,
        scope: Scope,
        detail: Detail,
        expected_objects: Option<usize>,
    },
    Tick {
        reply: oneshot::Sender<ResourceVersion>,
    },
}

/// All waiting callers. There are typically hundreds of callers but only a few topics.
#[derive(Debug, Default)]
pub(crate) struct Waiters(Vec<TopicWaiters>);

/// The callers of one topic.
#[derive(Debug)]
struct TopicWaiters {
    topic: ProbeTopic,
    arrivals: Arrivals,
    requests: Vec<ProbeRequest>,
}

impl ProbeRequest {
    /// Sends a scope's content to the caller, unless it has gone.
    pub(crate) fn send_content(self, content: &Arc<ScopeContent>) {
        if let Self::Scope { reply, .. } = self {
            let _ = reply.send(content.clone());
        }
    }

    /// The number of objects that the caller expects in its scope, if it knows.
    pub(crate) fn expected_objects(&self) -> Option<usize> {
        match self {
            Self::Scope { expected_objects, .. } => *expected_objects,
            Self::Newest { .. } | Self::Tick { .. } => None,
        }
    }

    fn topic(&self) -> ProbeTopic {
        match self {
            Self::Newest { .. } => ProbeTopic::Newest,
            Self::Scope { scope, detail, .. } => ProbeTopic::Scope(scope.clone(), *detail),
            Self::Tick { .. } => ProbeTopic::Tick,
        }
    }

    /// Few callers want the same single object, and ticks have a rate of their own.
    fn can_wait(&self) -> bool {
        match self {
            Self::Newest { can_wait, .. } => *can_wait,
            Self::Scope { scope, .. } => scope.name.is_none(),
            Self::Tick { .. } => false,
        }
    }

    fn is_cancelled(&self) -> bool {
        match self {
            Self::Newest { reply, .. } | Self::Tick { reply } => reply.is_closed(),
            Self::Scope { reply, .. } => reply.is_closed(),
        }
    }
}

impl Waiters {
    /// Adds a caller. At the limit, evicts the callers that have gone, and rejects this one if there are
    /// none.
    pub(crate) fn push(&mut self, request: ProbeRequest) {
        if self.len() >= MAX_WAITERS {
            self.0.iter_mut().for_each(|group| group.requests.retain(|request| !request.is_cancelled()));
            self.0.retain(|group| !group.requests.is_empty());
            if self.len() >= MAX_WAITERS {
                return;
            }
        }
        let topic = request.topic();
        let now = Instant::now();
        let Some(group) = self.0.iter_mut().find(|group| group.topic == topic) else {
            let arrivals = Arrivals { first: now, last: now, all_can_wait: request.can_wait() };
            return self.0.push(TopicWaiters { topic, arrivals, requests: vec![request] });
        };
        // If the earlier callers have gone, this one shares the probe with nobody.
        if group.requests.iter().any(|earlier| !earlier.is_cancelled()) {
            group.arrivals.last = now;
        }
        group.arrivals.all_can_wait &= request.can_wait();
        group.requests.push(request);
    }

    fn len(&self) -> usize {
        self.0.iter().map(|group| group.requests.len()).sum()
    }

    /// The topics that have callers.
    pub(crate) fn topics(&self) -> impl Iterator<Item = (&ProbeTopic, Arrivals)> {
        self.0.iter().map(|group| (&group.topic, group.arrivals))
    }

    /// Takes the callers that are still waiting for a topic.
    pub(crate) fn take(&mut self, topic: &ProbeTopic) -> Vec<ProbeRequest> {
        let taken = self.0.extract_if(.., |group| group.topic == *topic);
        taken.flat_map(|group| group.requests).filter(|request| !request.is_cancelled()).collect()
    }

    /// Rejects all callers by dropping their senders.
    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn newest() -> (ProbeRequest, oneshot::Receiver<ResourceVersion>) {
        let (reply, response) = oneshot::channel();
        (ProbeRequest::Newest { reply, catch_up: false, can_wait: true }, response)
    }

    fn scope(name: &str) -> (ProbeRequest, oneshot::Receiver<Arc<ScopeContent>>) {
        let (reply, response) = oneshot::channel();
        let scope = Scope { namespace: None, name: Some(name.into()) };
        (ProbeRequest::Scope { reply, scope, detail: Detail::Metadata, expected_objects: None }, response)
    }

    #[test]
    fn callers_share_a_topic_and_topics_keep_their_order() {
        let mut waiters = Waiters::default();
        let (first, _a) = scope("b");
        let (second, _b) = newest();
        let (third, _c) = scope("b");
        let (fourth, _d) = scope("a");
        for request in [first, second, third, fourth] {
            waiters.push(request);
        }
        let topics: Vec<ProbeTopic> = waiters.topics().map(|(topic, _)| topic.clone()).collect();
        assert_eq!(topics.len(), 3);
        assert!(matches!(topics[0], ProbeTopic::Scope(..)) && topics[1] == ProbeTopic::Newest);
        assert_eq!(waiters.take(&topics[0]).len(), 2);
        assert_eq!(waiters.topics().map(|(topic, _)| topic.clone()).collect::<Vec<_>>(), topics[1..]);
        assert!(waiters.take(&topics[0]).is_empty());
    }

    #[test]
    fn waiters_are_bounded_and_departed_ones_make_room() {
        let mut waiters = Waiters::default();
        let mut responses: Vec<_> = (0..MAX_WAITERS)
            .map(|_| newest())
            .map(|(request, response)| {
                waiters.push(request);
                response
            })
            .collect();
        let (request, mut refused) = newest();
        waiters.push(request);
        assert_eq!(refused.try_recv(), Err(oneshot::error::TryRecvError::Closed));
        responses.truncate(MAX_WAITERS - 1);
        let (request, response) = newest();
        waiters.push(request);
        assert_eq!(waiters.take(&ProbeTopic::Newest).len(), MAX_WAITERS);
        drop((responses, response));
    }

    #[test]
    fn no_probe_is_sent_for_a_departed_caller() {
        let mut waiters = Waiters::default();
        let (request, response) = newest();
        waiters.push(request);
        drop(response);
        assert!(waiters.take(&ProbeTopic::Newest).is_empty());
        assert_eq!(waiters.topics().count(), 0);
    }
}
