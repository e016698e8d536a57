//! Runs in which feeds fail permanently at a chosen step. Within 15 s every proxy must be current or stale,
//! and after the feeds are repaired the run must end complete.

use std::time::Duration;

use weir_core::History;
use weir_core::mirror::Health;
use weir_shard_node::{Content, FeedPhase, FeedReport, Liveness, Observation};

use crate::feed::Feed;
use crate::world::World;

const SECOND: Duration = Duration::from_secs(1);

/// The time in which clients' watches have to end.
const STALE_DEADLINE_SECONDS: u32 = 15;

/// The maximum rounds per second. Requests that only a failed feed could satisfy are retried forever.
const MAX_ROUNDS: usize = 300;

/// Which feeds fail.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FailingFeeds {
    First,
    All,
}

/// The liveness rule of every subscriber and proxy.
struct Rules {
    subscribers: Vec<Liveness>,
    proxies: Vec<Liveness>,
    /// The time since the feeds failed.
    failed_for: Duration,
}

impl World {
    /// Runs with feeds that fail before step `at`.
    pub(crate) fn run_failing(mut self, failing: FailingFeeds, at: usize) {
        let count = match failing {
            FailingFeeds::First => 1,
            FailingFeeds::All => self.feeds.len(),
        };
        let at = at % self.settings.steps;
        for step in 0..self.settings.steps {
            if step == at {
                self.feeds[..count].iter_mut().for_each(Feed::fail);
            }
            self.step();
        }
        self.repair_all_sessions();
        let mut rules = Rules {
            subscribers: self.shards.iter().map(|_| Liveness::default()).collect(),
            proxies: self.proxies.iter().map(|_| Liveness::default()).collect(),
            failed_for: Duration::ZERO,
        };
        let expected = if count < self.feeds.len() { Health::Live } else { Health::Stale };
        self.assert_becomes(expected, &mut rules);
        self.feeds.iter_mut().for_each(|feed| feed.has_failed = false);
        self.assert_becomes(Health::Live, &mut rules);
        self.finish();
    }

    fn assert_becomes(&mut self, expected: Health, rules: &mut Rules) {
        let health = (0..STALE_DEADLINE_SECONDS).map(|_| self.pass_second(rules)).last().unwrap_or_default();
        assert_eq!(health, vec![expected; self.proxies.len()]);
        let revision = self.histories[self.histories.len() - 1].revision();
        for proxy in &self.proxies {
            assert_eq!(proxy.merges.frontier() == revision, expected == Health::Live, "{:?}", self.settings);
        }
    }

    /// Writes, delivers what can be delivered, and applies the rule. Returns the health of each proxy's mirror.
    fn pass_second(&mut self, rules: &mut Rules) -> Vec<Health> {
        self.write();
        self.now += SECOND;
        self.feeds.iter_mut().for_each(|feed| feed.ring.pass_time(self.now));
        for _ in 0..MAX_ROUNDS {
            if !self.round() {
                break;
            }
        }
        rules.failed_for += SECOND;
        let feeds: Vec<_> = self.feeds.iter().map(|feed| report(feed, rules.failed_for)).collect();
        for (shard, rule) in self.shards.iter_mut().zip(&mut rules.subscribers) {
            let Some(own) = shard.feed else { continue };
            if rule.should_leave(SECOND, &feeds[own], Some(true)) {
                shard.switch_feed((own + 1) % feeds.len(), &mut self.feeds, &mut self.coverage);
                *rule = Liveness::default();
            }
        }
        let observe = |(proxy, rule): (&crate::proxy::Proxy, &mut Liveness)| {
            let content = content(proxy.merges.history(), proxy.merges.frontier());
            let observation = Observation { content, feeds: &feeds, upstream_responds: Some(true) };
            rule.observe(SECOND, &observation)
        };
        self.proxies.iter().zip(&mut rules.proxies).map(observe).collect()
    }
}

fn content(history: History, frontier: weir_core::ResourceVersion) -> Content {
    if frontier.is_zero() { Content::Empty } else { Content::At(history, frontier) }
}

fn report(feed: &Feed, failed_for: Duration) -> FeedReport {
    let position = feed.ring.position();
    let (phase, since_working) = match position {
        _ if feed.has_failed => (FeedPhase::Failing, Some(failed_for)),
        Some(_) => (FeedPhase::Working, Some(Duration::ZERO)),
        None => (FeedPhase::Connecting, None),
    };
    FeedReport { phase, history: feed.ring.history(), position, since_working, error: None }
}
