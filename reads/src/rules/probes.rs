//! Decides when a feed sends a probe.
//!
//! An idle topic is probed at once. A loaded one waits for its least patient caller, so that the callers who arrive
//! meanwhile share the probe. A wait that gathers nobody earns further probes without one: a client that reads
//! sequentially would only be slowed down.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

use tokio::time::Instant;
use weir_daemon::limiter::TokenBucket;

use super::credit::Credit;

/// How long a list waits for other callers. A topic that is not wanted for twice as long is idle.
const PATIENCE: Duration = Duration::from_millis(200);
/// The most probes of a topic, however impatient its callers are.
const PROBES_PER_SECOND: u64 = 30;
/// The probes in quick succession that make a topic loaded.
const BURST: u64 = 10;
/// The number of topics, at about 200 bytes each, at which the idle ones are evicted.
const MAX_TOPICS: usize = 1_024;

/// When the callers of a topic arrived.
#[derive(Clone, Copy, Debug)]
pub struct Arrivals {
    /// The arrival of the first caller.
    pub first: Instant,
    /// The arrival of the last caller.
    pub last: Instant,
    /// Whether all of them may wait for further callers.
    pub all_can_wait: bool,
}

/// The recent probes of each topic. The callers of one `Topic` can share a probe.
#[derive(Debug)]
pub struct ProbePolicy<Topic>(HashMap<Topic, Load>);

#[derive(Debug)]
struct Load {
    responded_at: Instant,
    /// The end of a wait for the rate, or of a `Retry-After`.
    not_before: Instant,
    rate: TokenBucket,
    /// The probes that are still sent without waiting for other callers.
    credit: Credit,
}

impl<Topic> Default for ProbePolicy<Topic> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<Topic: Clone + Eq + Hash> ProbePolicy<Topic> {
    /// The time at which a topic without a probe in flight is due.
    pub fn due(&self, topic: &Topic, arrivals: Arrivals) -> Instant {
        let Some(load) = self.0.get(topic) else { return arrivals.first };
        if load.credit.is_empty() && load.may_share(arrivals) {
            return load.not_before.max(arrivals.first + PATIENCE);
        }
        load.not_before
    }

    /// Records that a probe is sent for these callers.
    pub fn on_sent(&mut self, topic: &Topic, arrivals: Arrivals, now: Instant) {
        if self.0.len() >= MAX_TOPICS {
            self.0.retain(|_, load| !load.is_idle(now));
        }
        let load = self.0.entry(topic.clone()).or_insert_with(|| Load::new(now));
        if load.is_idle(arrivals.first) {
            *load = Load::new(now);
        }
        if load.may_share(arrivals) && !load.credit.spend() {
            let has_gathered = arrivals.last - arrivals.first >= PATIENCE / 4;
            if has_gathered { load.credit.on_shared_wait() } else { load.credit.on_useless_wait() }
        }
        load.rate.take(1, now);
        load.not_before = now + load.rate.delay(now).unwrap_or_default();
    }

    /// Keeps the next probe of a topic from being due before `until`.
    pub fn postpone(&mut self, topic: &Topic, until: Instant) {
        if let Some(load) = self.0.get_mut(topic) {
            load.not_before = load.not_before.max(until);
        }
    }

    /// Records a probe's response, with its `Retry-After` if it was rejected.
    pub fn on_response(&mut self, topic: &Topic, retry_after: Option<Duration>, now: Instant) {
        let load = self.0.entry(topic.clone()).or_insert_with(|| Load::new(now));
        load.responded_at = now;
        if let Some(retry_after) = retry_after {
            load.not_before = now + retry_after.max(PATIENCE);
        }
    }
}

impl Load {
    fn new(now: Instant) -> Self {
        let rate = TokenBucket::new(PROBES_PER_SECOND, BURST, now);
        Self { responded_at: now, not_before: now, rate, credit: Credit::new(BURST) }
    }

    fn is_idle(&self, now: Instant) -> bool {
        now >= self.not_before.max(self.responded_at + 2 * PATIENCE)
    }

    /// Whether the callers are patient, and follow the last probe so closely that more are likely.
    fn may_share(&self, arrivals: Arrivals) -> bool {
        arrivals.all_can_wait && arrivals.first < self.responded_at + PATIENCE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOPIC: &str = "newest";

    /// Runs for 20 s with an upstream that responds after `latency` ms. A caller arrives every `gap` ms, or, if
    /// `is_sequential`, so long after the last response. Returns for how many ms each probe was held.
    fn holds(gap: u64, latency: u64, all_can_wait: bool, is_sequential: bool) -> Vec<u64> {
        let mut policy = ProbePolicy::default();
        let start = Instant::now();
        let mut waiting: Option<Arrivals> = None;
        let mut response_at = None;
        let mut next_caller = 0;
        let mut held = 0;
        let mut holds = Vec::new();
        for millis in 0..20_000 {
            let now = start + Duration::from_millis(millis);
            if response_at.take_if(|at| *at == millis).is_some() {
                policy.on_response(&TOPIC, None, now);
                next_caller = if is_sequential { millis + gap } else { next_caller };
            }
            if millis == next_caller {
                waiting.get_or_insert(Arrivals { first: now, last: now, all_can_wait }).last = now;
                next_caller += if is_sequential { 0 } else { gap };
            }
            match waiting.filter(|_| response_at.is_none()) {
                Some(arrivals) if policy.due(&TOPIC, arrivals) <= now => {
                    policy.on_sent(&TOPIC, arrivals, now);
                    waiting = None;
                    response_at = Some(millis + latency);
                    holds.push(std::mem::take(&mut held));
                }
                Some(_) => held += 1,
                None => {}
            }
        }
        holds
    }

    #[test]
    fn the_wait_for_a_probe_in_flight_counts_towards_the_patience() {
        for (gap, latency, expected) in [(40, 3, 200), (10, 100, 110), (10, 500, 0)] {
            let holds = holds(gap, latency, true, false);
            assert_eq!(holds[..10], [0; 10]);
            assert!(holds[10..].iter().all(|held| *held == expected), "{holds:?}");
        }
    }

    #[test]
    fn a_sparse_caller_never_waits_and_a_sequential_one_rarely() {
        assert!(holds(250, 3, true, false).iter().all(|held| *held == 0));
        let holds = holds(40, 3, true, true);
        assert_eq!(holds.iter().filter(|held| **held > 0).count(), 6, "{holds:?}");
    }

    #[test]
    fn impatient_callers_wait_only_for_the_rate() {
        let holds = holds(1, 1, false, false);
        assert!((600..=610).contains(&holds.len()) && holds.iter().all(|held| *held <= 33), "{holds:?}");
    }

    #[test]
    fn a_rejected_topic_waits_for_its_retry_after() {
        let mut policy = ProbePolicy::default();
        let now = Instant::now();
        policy.on_response(&TOPIC, Some(Duration::from_secs(5)), now);
        let arrivals = Arrivals { first: now, last: now, all_can_wait: false };
        assert_eq!(policy.due(&TOPIC, arrivals), now + Duration::from_secs(5));
        assert_eq!(policy.due(&"tick", arrivals), now);
    }
}
