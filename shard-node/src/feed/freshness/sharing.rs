//! Pauses between the probes of a topic under load, so that callers that arrive close together share one.
//!
//! The pause starts with the response, and again with the first caller if that arrives during it. A topic thus
//! gets at most five probes a second, and fewer if upstream is slow or callers are sparse, while no caller
//! waits more than 200 ms longer than for the probe in flight. Callers that need upstream's next bookmark anyway
//! are held until it is nearly due.
//!
//! Holding a probe back pays only if further callers arrive meanwhile. Clients that wait for one response
//! before they send the next request would merely be slowed down. The rate of probes does not tell the two
//! apart, so a loaded topic tries it, and stops for a while if its callers all arrived at once.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

use super::waiters::ProbeTopic;

/// The pause between the probes of a loaded topic.
const SHARING_INTERVAL: Duration = Duration::from_millis(200);
/// Upstream sends bookmarks at least a second apart. A pause that starts this long after one ends in time for the next.
const LAST_PAUSE_AFTER_BOOKMARK: Duration = Duration::from_millis(750);
/// A topic without a probe for this long is no longer loaded.
const IDLE_TIMEOUT: Duration = Duration::from_millis(400);
/// The number of probes, each after a pause of less than `SHARING_INTERVAL`, that make a topic loaded.
const LOAD_THRESHOLD: u32 = 10;
/// Holding a probe was useful if its callers arrived at least this far apart.
const MIN_ARRIVAL_SPREAD: Duration = Duration::from_millis(50);
/// The number of useless holds in a row that are tolerated after a useful one, since arrivals are irregular.
const MAX_USELESS_HOLDS: u32 = 3;
/// How long sharing is suspended after it proved useless. Sequential callers lose 200 ms in this time.
const SUSPENSION_PERIOD: Duration = Duration::from_secs(5);
/// The most topics tracked, at about 150 bytes each. Further topics are not held.
const MAX_TRACKED_TOPICS: usize = 1_024;

/// Decides which topics' probes are held for further callers.
#[derive(Debug, Default)]
pub(crate) struct ProbeSharing(HashMap<ProbeTopic, TopicLoad>);

/// The recent probes of one topic.
#[derive(Debug)]
struct TopicLoad {
    /// The start of the pause. While a probe is in flight, it is provisional.
    paused_since: Instant,
    /// The probes that counted towards `LOAD_THRESHOLD` since the topic was last idle.
    rapid_probes: u32,
    /// The useless holds that are still tolerated.
    tolerance: u32,
    suspended_until: Instant,
}

impl ProbeSharing {
    /// The time until which a topic's next probe is held, which may be in the past. `None` if it is not held.
    pub(crate) fn held_until(&self, topic: &ProbeTopic, now: Instant) -> Option<Instant> {
        self.0.get(topic).filter(|load| load.is_sharing(now)).map(|load| load.paused_since + SHARING_INTERVAL)
    }

    /// Records a probe whose first and last callers arrived `arrival_spread` apart. Ticks, prompt probes and
    /// single objects have limits of their own.
    pub(crate) fn on_probe_sent(&mut self, topic: &ProbeTopic, arrival_spread: Duration, now: Instant) {
        if matches!(topic, ProbeTopic::Tick | ProbeTopic::Prompt) || topic.is_named() {
            return;
        }
        if let Some(load) = self.0.get_mut(topic) {
            load.on_probe_sent(arrival_spread, now);
            return;
        }
        if self.0.len() >= MAX_TRACKED_TOPICS {
            self.0.retain(|_, load| !load.is_idle(now));
        }
        if self.0.len() < MAX_TRACKED_TOPICS {
            let load = TopicLoad { paused_since: now, rapid_probes: 0, tolerance: 0, suspended_until: now };
            self.0.insert(topic.clone(), load);
        }
    }

    /// Records the arrival of a caller when no other waits for the topic's next probe.
    pub(crate) fn on_first_caller(&mut self, topic: &ProbeTopic, now: Instant) {
        if self.held_until(topic, now).is_some_and(|until| now < until) {
            self.restart_pause(topic, now);
        }
    }

    /// Records that a topic's probe was answered or rejected.
    pub(crate) fn on_response(&mut self, topic: &ProbeTopic, now: Instant) {
        self.restart_pause(topic, now);
    }

    /// Records that the feed waits for the bookmark after the one of `bookmark_at`. Until that arrives, a probe of the
    /// revision completes no read.
    pub(crate) fn await_bookmark(&mut self, bookmark_at: Instant, now: Instant) {
        if self.held_until(&ProbeTopic::Newest, now).is_some() {
            self.restart_pause(&ProbeTopic::Newest, bookmark_at + LAST_PAUSE_AFTER_BOOKMARK);
        }
    }

    /// Returns to the usual pause, because a read may now complete without that bookmark.
    pub(crate) fn stop_awaiting_bookmark(&mut self, now: Instant) {
        if let Some(load) = self.0.get_mut(&ProbeTopic::Newest) {
            load.paused_since = load.paused_since.min(now);
        }
    }

    fn restart_pause(&mut self, topic: &ProbeTopic, at: Instant) {
        if let Some(load) = self.0.get_mut(topic) {
            load.paused_since = load.paused_since.max(at);
        }
    }
}

impl TopicLoad {
    fn is_idle(&self, now: Instant) -> bool {
        now >= self.paused_since + IDLE_TIMEOUT
    }

    fn is_sharing(&self, now: Instant) -> bool {
        self.rapid_probes >= LOAD_THRESHOLD && now >= self.suspended_until && !self.is_idle(now)
    }

    fn on_probe_sent(&mut self, arrival_spread: Duration, now: Instant) {
        if self.is_idle(now) {
            self.rapid_probes = 0;
            self.tolerance = 0;
            // The next callers need not be those for which holding was useless.
            self.suspended_until = now;
        } else if !self.is_sharing(now) {
            let is_rapid = now < self.paused_since + SHARING_INTERVAL;
            self.rapid_probes = self.rapid_probes.saturating_add(u32::from(is_rapid));
        } else if arrival_spread >= MIN_ARRIVAL_SPREAD {
            self.tolerance = MAX_USELESS_HOLDS;
        } else if self.tolerance > 0 {
            self.tolerance -= 1;
        } else {
            self.suspended_until = now + SUSPENSION_PERIOD;
        }
        self.paused_since = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOPIC: ProbeTopic = ProbeTopic::Newest;

    /// A topic whose probes are sent as soon as they are allowed.
    struct ScriptedTopic {
        sharing: ProbeSharing,
        now: Instant,
    }

    impl ScriptedTopic {
        fn new() -> Self {
            Self { sharing: ProbeSharing::default(), now: Instant::now() }
        }

        /// Sends the probe of a caller that arrives after `gap`, and returns how long it was held. With
        /// `is_joined`, further callers arrive during the hold, each after the same gap.
        fn probe(&mut self, gap: Duration, is_joined: bool) -> Duration {
            let arrived_at = self.now + gap;
            self.sharing.on_first_caller(&TOPIC, arrived_at);
            self.now = self.sharing.held_until(&TOPIC, arrived_at).unwrap_or(arrived_at).max(arrived_at);
            let hold = self.now - arrived_at;
            let spread = if is_joined { hold.saturating_sub(gap) } else { Duration::ZERO };
            self.sharing.on_probe_sent(&TOPIC, spread, self.now);
            hold
        }

        fn loaded() -> Self {
            let mut topic = Self::new();
            for _ in 0..=LOAD_THRESHOLD {
                assert_eq!(topic.probe(Duration::from_millis(40), true), Duration::ZERO);
            }
            topic
        }
    }

    #[test]
    fn the_first_caller_is_held_for_the_whole_pause_unless_that_has_ended() {
        for (gap, expected_hold) in [(0, 200), (40, 200), (199, 200), (200, 0), (300, 0)] {
            let hold = ScriptedTopic::loaded().probe(Duration::from_millis(gap), true);
            assert_eq!(hold, Duration::from_millis(expected_hold), "{gap} ms after the last probe");
        }
    }

    #[test]
    fn a_slow_upstream_gets_the_whole_pause_after_each_response() {
        let mut topic = ScriptedTopic::new();
        let mut slow_probe = || {
            let hold = topic.probe(Duration::ZERO, true);
            topic.now += 2 * IDLE_TIMEOUT;
            topic.sharing.on_response(&TOPIC, topic.now);
            hold
        };
        assert!((0..=LOAD_THRESHOLD).all(|_| slow_probe().is_zero()));
        assert!((0..10).all(|_| slow_probe() == SHARING_INTERVAL));
    }

    #[test]
    fn a_sequential_caller_is_held_once_in_five_seconds() {
        let mut topic = ScriptedTopic::new();
        let holds = (0..2_000).map(|_| topic.probe(Duration::from_millis(5), false));
        assert_eq!(holds.filter(|hold| !hold.is_zero()).count(), 2);
    }

    #[test]
    fn a_lone_caller_is_not_held_even_after_load() {
        let mut topic = ScriptedTopic::loaded();
        assert_eq!(topic.probe(IDLE_TIMEOUT, false), Duration::ZERO);
        assert_eq!(topic.probe(Duration::from_millis(5), false), Duration::ZERO, "nor is its second probe");
    }

    #[test]
    fn a_suspension_ends_when_the_topic_becomes_idle() {
        let mut topic = ScriptedTopic::loaded();
        assert!(!topic.probe(Duration::from_millis(5), false).is_zero(), "a useless hold");
        assert_eq!(topic.probe(Duration::from_millis(5), false), Duration::ZERO, "sharing is suspended");
        topic.probe(IDLE_TIMEOUT, false);
        let holds = (0..2 * LOAD_THRESHOLD).map(|_| topic.probe(Duration::from_millis(40), true));
        assert_eq!(holds.map(|hold| u32::from(hold.is_zero())).sum::<u32>(), LOAD_THRESHOLD);
    }

    #[test]
    fn sharing_outlasts_a_few_useless_holds() {
        let mut topic = ScriptedTopic::loaded();
        topic.probe(Duration::from_millis(40), true);
        let holds = (0..10).map(|_| u32::from(!topic.probe(Duration::from_millis(40), false).is_zero()));
        assert_eq!(holds.sum::<u32>(), MAX_USELESS_HOLDS + 1);
    }
}
