//! The liveness rule, one second at a time.

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// A mirror with one feed.
struct TestMirror {
    liveness: Liveness,
    content: Content,
    feed: FeedReport,
    upstream_responds: bool,
}

fn at(revision: u64) -> Content {
    Content::At(History::FIRST, ResourceVersion::new(revision))
}

fn outdated(seconds: u32) -> Health {
    Health::Outdated { age: seconds * SECOND, position: (History::FIRST, ResourceVersion::new(7)) }
}

impl TestMirror {
    fn loading() -> Self {
        Self {
            liveness: Liveness::default(),
            content: Content::Empty,
            feed: FeedReport::default(),
            upstream_responds: true,
        }
    }

    fn healthy() -> Self {
        let mut mirror = Self { content: at(7), ..Self::loading() };
        mirror.work_at(7);
        assert_eq!(mirror.seconds_until_stale(), None);
        assert!(!mirror.liveness.needs_probe());
        mirror
    }

    fn work_at(&mut self, revision: u64) {
        self.feed = FeedReport {
            phase: FeedPhase::Working,
            position: Some(ResourceVersion::new(revision)),
            since_working: Some(Duration::ZERO),
            ..FeedReport::default()
        };
    }

    fn fail(&mut self) {
        self.feed.phase = FeedPhase::Failing;
        self.feed.error = Some("401".to_owned());
    }

    fn observe(&mut self, elapsed: Duration) -> Health {
        if self.feed.phase != FeedPhase::Working {
            self.feed.since_working = self.feed.since_working.map(|since| since + elapsed);
        }
        let observation = Observation {
            content: self.content,
            feeds: std::slice::from_ref(&self.feed),
            upstream_responds: self.liveness.needs_probe().then_some(self.upstream_responds),
        };
        self.liveness.observe(elapsed, &observation)
    }

    /// Observes for up to a minute.
    fn seconds_until_stale(&mut self) -> Option<u32> {
        (1..=60).find(|_| self.observe(SECOND) == Health::Stale)
    }
}

#[test]
fn a_mirror_without_a_working_watch_is_stale_in_every_phase_and_returns_by_itself() {
    use FeedPhase::{Connecting, Failing, Listing, Opening};
    for (phase, seconds) in [(Failing, 10), (Connecting, 10), (Opening, 13), (Listing, 13)] {
        let mut mirror = TestMirror::healthy();
        mirror.feed.phase = phase;
        assert_eq!(mirror.seconds_until_stale(), Some(seconds), "{phase:?}");
        mirror.work_at(9);
        assert_eq!(mirror.observe(SECOND), Health::Stale, "the mirror has not caught up");
        mirror.content = at(9);
        assert_eq!(mirror.observe(SECOND), Health::Live);
    }
}

#[test]
fn a_working_feed_whose_events_do_not_arrive_confirms_nothing() {
    let mut mirror = TestMirror::healthy();
    mirror.work_at(8);
    assert_eq!(mirror.seconds_until_stale(), Some(10));
    let mut mirror = TestMirror::healthy();
    mirror.work_at(3);
    mirror.feed.history = History::new(1);
    assert_eq!(mirror.seconds_until_stale(), Some(10), "positions of two histories are not comparable");
}

#[test]
fn a_mirror_that_follows_some_seconds_behind_is_live() {
    let mut mirror = TestMirror::healthy();
    for second in 8..100 {
        mirror.work_at(second);
        mirror.content = at(7.max(second - 6));
        assert_eq!(mirror.observe(SECOND), Health::Live, "second {second}");
    }
}

#[test]
fn during_an_outage_a_mirror_serves_with_its_age_and_afterwards_its_feed_has_ten_seconds() {
    let mut mirror = TestMirror::healthy();
    mirror.fail();
    mirror.upstream_responds = false;
    assert_eq!(mirror.seconds_until_stale(), None);
    assert_eq!(mirror.observe(SECOND), outdated(61));
    mirror.upstream_responds = true;
    assert_eq!(mirror.seconds_until_stale(), Some(10));
    mirror.upstream_responds = false;
    assert_eq!(mirror.observe(SECOND), outdated(72), "upstream cannot serve either");
}

#[test]
fn a_list_after_an_outage_ends_the_warning_but_confirms_nothing() {
    let mut mirror = TestMirror::healthy();
    mirror.fail();
    mirror.upstream_responds = false;
    assert_eq!(mirror.seconds_until_stale(), None);
    mirror.upstream_responds = true;
    assert_eq!(mirror.observe(SECOND), outdated(61));
    mirror.content = at(9);
    assert_eq!(mirror.observe(SECOND), Health::Live);
    assert_eq!(mirror.seconds_until_stale(), Some(8));
}

#[test]
fn lost_probes_delay_the_rule_and_do_not_defeat_it() {
    let mut mirror = TestMirror::healthy();
    mirror.fail();
    let stale = (1..60).find(|second| {
        mirror.upstream_responds = second % 5 != 0;
        mirror.observe(SECOND) == Health::Stale
    });
    assert_eq!(stale, Some(14));
}

#[test]
fn a_paused_process_observes_before_it_decides() {
    let mut mirror = TestMirror::healthy();
    mirror.feed.phase = FeedPhase::Connecting;
    assert_eq!(mirror.observe(60 * SECOND), outdated(60));
    assert_eq!(mirror.seconds_until_stale(), Some(9));
}

#[test]
fn a_first_list_may_be_slow_but_not_fail_or_hang() {
    let mut mirror = TestMirror::loading();
    mirror.feed.phase = FeedPhase::Listing;
    assert_eq!(mirror.seconds_until_stale(), None);
    mirror.fail();
    assert_eq!(mirror.seconds_until_stale(), Some(3));
    assert_eq!(TestMirror::loading().seconds_until_stale(), Some(13));
}

#[test]
fn the_age_of_a_mirror_excludes_the_wait_for_its_first_list() {
    let loaded_after = |seconds| {
        let mut mirror = TestMirror::loading();
        for _ in 0..seconds {
            mirror.observe(SECOND);
        }
        // A short list can arrive before any report of it.
        mirror.content = at(7);
        mirror.feed.phase = FeedPhase::Listing;
        mirror
    };
    for seconds in [0, 5, 12] {
        let mut mirror = loaded_after(seconds);
        for second in 1..10 {
            assert_eq!(mirror.observe(SECOND), Health::Live, "{second} s after a load of {seconds} s");
        }
        assert_eq!(mirror.observe(SECOND), outdated(10));
        assert_eq!(mirror.seconds_until_stale(), Some(3), "no watch follows the list");
    }
    assert_eq!(loaded_after(13).observe(SECOND), Health::Stale, "it was stale already");

    let mut mirror = loaded_after(8);
    mirror.fail();
    assert_eq!(mirror.seconds_until_stale(), Some(2), "the content of a failing feed may be old");
    let mut mirror = loaded_after(8);
    mirror.work_at(9);
    assert_eq!(mirror.seconds_until_stale(), Some(2), "the content is behind the feed");
}

#[test]
fn a_mirror_that_aged_before_it_was_first_observed_is_stale_immediately() {
    let mut mirror = TestMirror { content: at(7), ..TestMirror::loading() };
    mirror.work_at(7);
    mirror.fail();
    mirror.feed.since_working = Some(600 * SECOND);
    assert_eq!(mirror.seconds_until_stale(), Some(2));
}

#[test]
fn a_missing_shard_makes_a_mirror_stale_until_the_shard_has_content() {
    for upstream_responds in [true, false] {
        let mut mirror =
            TestMirror { content: Content::MissingShard, upstream_responds, ..TestMirror::healthy() };
        assert_eq!(mirror.seconds_until_stale(), Some(5));
        mirror.content = Content::Empty;
        assert_eq!(mirror.observe(SECOND), Health::Stale);
        mirror.content = at(7);
        assert_eq!(mirror.observe(SECOND), Health::Live);
    }
}

#[test]
fn a_subscriber_leaves_a_feed_only_if_another_could_do_better() {
    use FeedPhase::{Connecting, Failing, Listing};
    for (phase, responds, seconds) in [
        (Failing, true, Some(4)),
        (Connecting, true, Some(10)),
        (Listing, true, None),
        (Failing, false, None),
    ] {
        let mut liveness = Liveness::default();
        let feed = FeedReport { phase, ..FeedReport::default() };
        let left = (1..60).find(|_| liveness.should_leave(SECOND, &feed, Some(responds)));
        assert_eq!(left, seconds, "{phase:?}, {responds}");
    }
}
