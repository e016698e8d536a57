//! The liveness rule, one second at a time.

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// A mirror with one feed.
struct Scene {
    liveness: Liveness,
    content: Content,
    feed: FeedReport,
    upstream_answers: bool,
    has_unreported_feed: bool,
}

fn at(revision: u64) -> Content {
    Content::At(History::FIRST, ResourceVersion::new(revision))
}

fn outdated(seconds: u32) -> Health {
    Health::Outdated { age: seconds * SECOND, position: (History::FIRST, ResourceVersion::new(7)) }
}

impl Scene {
    fn loading() -> Self {
        Self {
            liveness: Liveness::default(),
            content: Content::Empty,
            feed: FeedReport::default(),
            upstream_answers: true,
            has_unreported_feed: false,
        }
    }

    fn healthy() -> Self {
        let mut scene = Self { content: at(7), ..Self::loading() };
        scene.work_at(7);
        assert_eq!(scene.seconds_until_stale(), None);
        assert!(!scene.liveness.needs_probe());
        scene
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

    fn pass(&mut self, elapsed: Duration) -> Health {
        if self.feed.phase != FeedPhase::Working {
            self.feed.since_working = self.feed.since_working.map(|since| since + elapsed);
        }
        let seen = Observation {
            content: self.content,
            feeds: std::slice::from_ref(&self.feed),
            has_unreported_feed: self.has_unreported_feed,
            upstream_answers: self.liveness.needs_probe().then_some(self.upstream_answers),
        };
        self.liveness.observe(elapsed, &seen)
    }

    /// Observes for up to a minute.
    fn seconds_until_stale(&mut self) -> Option<u32> {
        (1..=60).find(|_| self.pass(SECOND) == Health::Stale)
    }
}

#[test]
fn a_mirror_without_a_working_watch_is_stale_in_every_phase_and_returns_by_itself() {
    use FeedPhase::{Connecting, Failing, Listing, Opening};
    for (phase, seconds) in [(Failing, 10), (Connecting, 10), (Opening, 13), (Listing, 13)] {
        let mut scene = Scene::healthy();
        scene.feed.phase = phase;
        assert_eq!(scene.seconds_until_stale(), Some(seconds), "{phase:?}");
        scene.work_at(9);
        assert_eq!(scene.pass(SECOND), Health::Stale, "the mirror has not caught up");
        scene.content = at(9);
        assert_eq!(scene.pass(SECOND), Health::Live);
    }
}

#[test]
fn a_working_feed_whose_events_do_not_arrive_confirms_nothing() {
    let mut scene = Scene::healthy();
    scene.work_at(8);
    assert_eq!(scene.seconds_until_stale(), Some(10));
    let mut scene = Scene::healthy();
    scene.work_at(3);
    scene.feed.history = History::new(1);
    assert_eq!(scene.seconds_until_stale(), Some(10), "positions of two histories are not comparable");
}

#[test]
fn a_mirror_that_follows_some_seconds_behind_is_live() {
    let mut scene = Scene::healthy();
    for second in 8..100 {
        scene.work_at(second);
        scene.content = at(7.max(second - 6));
        assert_eq!(scene.pass(SECOND), Health::Live, "second {second}");
    }
}

#[test]
fn during_an_outage_a_mirror_serves_with_its_age_and_afterwards_its_feed_has_ten_seconds() {
    let mut scene = Scene::healthy();
    scene.fail();
    scene.upstream_answers = false;
    assert_eq!(scene.seconds_until_stale(), None);
    assert_eq!(scene.pass(SECOND), outdated(61));
    scene.upstream_answers = true;
    assert_eq!(scene.seconds_until_stale(), Some(10));
    scene.upstream_answers = false;
    assert_eq!(scene.pass(SECOND), outdated(72), "nobody else can serve");
}

#[test]
fn a_list_after_an_outage_ends_the_warning_but_confirms_nothing() {
    let mut scene = Scene::healthy();
    scene.fail();
    scene.upstream_answers = false;
    assert_eq!(scene.seconds_until_stale(), None);
    scene.upstream_answers = true;
    assert_eq!(scene.pass(SECOND), outdated(61));
    scene.content = at(9);
    assert_eq!(scene.pass(SECOND), Health::Live);
    assert_eq!(scene.seconds_until_stale(), Some(8));
}

#[test]
fn lost_probes_delay_the_rule_and_do_not_defeat_it() {
    let mut scene = Scene::healthy();
    scene.fail();
    let stale = (1..60).find(|second| {
        scene.upstream_answers = second % 5 != 0;
        scene.pass(SECOND) == Health::Stale
    });
    assert_eq!(stale, Some(14));
}

#[test]
fn a_paused_process_observes_before_it_decides() {
    let mut scene = Scene::healthy();
    scene.feed.phase = FeedPhase::Connecting;
    assert_eq!(scene.pass(60 * SECOND), outdated(60));
    assert_eq!(scene.seconds_until_stale(), Some(9));
}

#[test]
fn a_first_list_may_be_slow_but_not_fail_or_hang() {
    let mut scene = Scene::loading();
    scene.feed.phase = FeedPhase::Listing;
    assert_eq!(scene.seconds_until_stale(), None);
    scene.fail();
    assert_eq!(scene.seconds_until_stale(), Some(3));
    assert_eq!(Scene::loading().seconds_until_stale(), Some(13));
}

#[test]
fn a_mirror_that_aged_before_it_was_first_observed_is_stale_at_once() {
    let mut scene = Scene { content: at(7), ..Scene::loading() };
    scene.work_at(7);
    scene.fail();
    scene.feed.since_working = Some(600 * SECOND);
    assert_eq!(scene.seconds_until_stale(), Some(2));
}

#[test]
fn a_missing_shard_makes_a_mirror_stale_until_the_shard_has_content() {
    for upstream_answers in [true, false] {
        let mut scene = Scene { content: Content::MissingShard, upstream_answers, ..Scene::healthy() };
        assert_eq!(scene.seconds_until_stale(), Some(5));
        scene.content = Content::Empty;
        assert_eq!(scene.pass(SECOND), Health::Stale);
        scene.content = at(7);
        assert_eq!(scene.pass(SECOND), Health::Live);
    }
}

#[test]
fn a_feed_on_a_node_of_an_earlier_release_is_assumed_to_work() {
    let mut scene = Scene { has_unreported_feed: true, ..Scene::loading() };
    assert_eq!(scene.seconds_until_stale(), None);
    scene.content = at(7);
    assert_eq!(scene.seconds_until_stale(), None);
    scene.content = Content::MissingShard;
    assert_eq!(scene.seconds_until_stale(), Some(5));
}

#[test]
fn a_subscriber_leaves_a_feed_only_if_another_could_do_better() {
    use FeedPhase::{Connecting, Failing, Listing};
    for (phase, answers, seconds) in [
        (Failing, true, Some(4)),
        (Connecting, true, Some(10)),
        (Listing, true, None),
        (Failing, false, None),
    ] {
        let mut liveness = Liveness::default();
        let feed = FeedReport { phase, ..FeedReport::default() };
        let left = (1..60).find(|_| liveness.should_leave(SECOND, &feed, Some(answers)));
        assert_eq!(left, seconds, "{phase:?}, {answers}");
    }
}
