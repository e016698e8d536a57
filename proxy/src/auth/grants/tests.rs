//! Tests of review order, revocation and RBAC changes for watch grants, with a manual clock.

use std::task::Waker;

use http::HeaderValue;

use super::*;
use crate::auth::decisions::{DecisionCache, DecisionLimits};
use crate::auth::metrics::DecisionMetrics;

const SECOND: Duration = Duration::from_secs(1);

/// Watch grants, a clock, and the cache that computes their keys.
struct Play {
    standings: Arc<Standings>,
    decisions: DecisionCache,
    now: Instant,
}

/// A caller with this bearer token.
fn caller(token: &str) -> Caller {
    Caller::Token(HeaderValue::from_str(&format!("Bearer {token}")).unwrap())
}

// === impl Play ===

impl Play {
    fn new() -> Self {
        let decisions = DecisionCache::new(DecisionLimits::default(), DecisionMetrics::default());
        let standings = Arc::new(Standings::new(RecheckLimits::default()));
        Self { standings, decisions, now: Instant::now() }
    }

    /// Registers a just-allowed watch in a namespace.
    fn watch(&self, token: &str, namespace: &str) -> WatchGrant {
        let caller = caller(token);
        let question = self.decisions.key(&(token, namespace));
        let review = Bytes::from(format!("{token} {namespace}"));
        let key = self.decisions.caller_key(&caller);
        self.standings.add((question, self.now), (key, &caller), (|| review, namespace))
    }

    fn is(&self, token: &str, name: &str, group: &str) {
        let key = self.decisions.caller_key(&caller(token));
        let identity =
            Identity { username: name.to_owned(), groups: vec![group.to_owned()], ..Identity::default() };
        self.standings.identified(key, Arc::new(identity));
    }

    fn pass(&mut self, time: Duration) {
        self.now += time;
    }

    /// The next due review, skipping identity lookups.
    fn asks(&self) -> Option<Asking> {
        loop {
            match self.standings.step(self.now) {
                Step::Ask(asking) => return Some(asking),
                Step::Name(..) => {}
                Step::Wait(_) | Step::Idle => return None,
            }
        }
    }

    /// Completes all due reviews with `reviewed` and returns their bodies.
    fn answers(&self, reviewed: ReviewOutcome) -> Vec<String> {
        let mut asked = Vec::new();
        while let Some(asking) = self.asks() {
            asked.push(String::from_utf8(asking.review.to_vec()).unwrap());
            self.standings.answered(asking.question, reviewed, self.now);
        }
        asked
    }

    fn counts(&self) -> (usize, usize, usize, usize) {
        let Counts { streams, questions, callers, urgent } = self.standings.counts();
        (streams, questions, callers, urgent)
    }
}

fn is_lost(standing: &mut WatchGrant) -> bool {
    standing.poll_revoked(&mut Context::from_waker(Waker::noop())).is_ready()
}

fn named(user: &str, namespace: Option<&str>) -> Named {
    Named { subjects: HashSet::from([Subject::User(user.into())]), namespace: namespace.map(Into::into) }
}

#[test]
fn identical_watches_share_one_review_per_round() {
    let mut play = Play::new();
    let mut watches: Vec<_> = (0..100).map(|_| play.watch("bob", "harbor")).collect();
    assert_eq!(play.counts(), (100, 1, 1, 0));
    assert!(play.asks().is_none(), "the grant was just allowed");
    play.pass(5 * SECOND);
    assert_eq!(play.answers(ReviewOutcome::Allowed), ["bob harbor"]);
    assert!(!watches.iter_mut().any(is_lost));
    play.pass(4 * SECOND);
    assert!(play.asks().is_none());
    play.pass(SECOND);
    assert_eq!(play.answers(ReviewOutcome::Denied), ["bob harbor"]);
    assert!(watches.iter_mut().all(is_lost));
    assert_eq!(play.counts(), (0, 0, 0, 0));
}

#[test]
fn a_401_revokes_all_of_a_callers_grants() {
    let play = Play::new();
    let mut bobs = [play.watch("bob", "a"), play.watch("bob", "a"), play.watch("bob", "b")];
    let mut other = play.watch("eve", "a");
    assert_eq!(play.standings.unknown(play.decisions.caller_key(&caller("bob"))), 3);
    assert!(bobs.iter_mut().all(is_lost) && !is_lost(&mut other));
    assert_eq!(play.counts(), (1, 1, 1, 0));
}

#[test]
fn an_allow_from_before_a_change_is_reviewed_immediately() {
    let mut play = Play::new();
    play.standings.changed(&named("somebody", None), play.now);
    let _before = play.watch("bob", "a");
    for wait in [Duration::ZERO, SECOND / 2, 3 * SECOND] {
        play.pass(wait);
        assert_eq!(play.answers(ReviewOutcome::Allowed), ["bob a"], "{wait:?}");
    }
    play.pass(5 * SECOND);
    let _after = play.watch("bob", "b");
    assert_eq!(play.answers(ReviewOutcome::Allowed), ["bob a"], "the round only");
}

#[test]
fn a_dropped_grant_is_no_longer_reviewed() {
    let mut play = Play::new();
    let (first, second, other) = (play.watch("bob", "a"), play.watch("bob", "a"), play.watch("bob", "b"));
    drop(first);
    assert_eq!(play.counts(), (2, 2, 1, 0));
    drop(second);
    assert_eq!(play.counts(), (1, 1, 1, 0));
    play.pass(5 * SECOND);
    let asking = play.asks().unwrap();
    assert_eq!(&*asking.review, b"bob b");
    drop(other);
    assert_eq!(play.standings.answered(asking.question, ReviewOutcome::Denied, play.now).0, 0);
    assert_eq!(play.counts(), (0, 0, 0, 0));
    assert!(matches!(play.standings.step(play.now), Step::Idle));
}

#[test]
fn the_round_reviews_the_oldest_grant_first() {
    let mut play = Play::new();
    let mut watches = Vec::new();
    for name in ["a", "b", "c"] {
        watches.push(play.watch(name, ""));
        play.pass(SECOND);
    }
    play.pass(2 * SECOND);
    assert_eq!(play.answers(ReviewOutcome::Allowed), ["a "]);
    play.pass(5 * SECOND);
    assert_eq!(play.answers(ReviewOutcome::Allowed), ["b ", "c ", "a "]);
}

#[test]
fn grants_affected_by_a_change_are_reviewed_first_and_three_times() {
    let mut play = Play::new();
    let _others: Vec<_> = (0..50).map(|number| play.watch(&format!("other-{number}"), "harbor")).collect();
    (0..50).for_each(|number| play.is(&format!("other-{number}"), "other", "others"));
    let (_bob, _elsewhere) = (play.watch("bob", "harbor"), play.watch("bob", "yard"));
    play.is("bob", "bob", "devs");
    play.pass(SECOND);
    assert_eq!(play.standings.changed(&named("bob", Some("harbor")), play.now), 1);
    assert_eq!(play.answers(ReviewOutcome::Allowed), ["bob harbor"]);
    play.pass(SECOND / 2);
    assert_eq!(play.answers(ReviewOutcome::Allowed), ["bob harbor"], "upstream may not have known yet");
    play.pass(3 * SECOND);
    assert_eq!(play.answers(ReviewOutcome::Unreachable), ["bob harbor"]);
    let group = Named { subjects: HashSet::from([Subject::Group("others".into())]), namespace: None };
    assert_eq!(play.standings.changed(&group, play.now), 50);
}

#[test]
fn a_change_affects_callers_with_unknown_identity() {
    let mut play = Play::new();
    let _bob = play.watch("bob", "harbor");
    let _eve = play.watch("eve", "harbor");
    play.is("eve", "eve", "");
    play.pass(SECOND);
    assert_eq!(play.standings.changed(&named("eve", None), play.now), 2);
    assert_eq!(&*play.asks().unwrap().review, b"eve harbor", "identified callers come first");
    assert!(play.asks().unwrap().is_nameless);
}

#[test]
fn a_new_caller_is_identified_immediately_and_once() {
    let play = Play::new();
    let watches: Vec<_> = ["a", "b"].into_iter().map(|namespace| play.watch("bob", namespace)).collect();
    assert!(matches!(play.standings.step(play.now), Step::Name(..)));
    assert!(matches!(play.standings.step(play.now), Step::Wait(_)));
    let _eve = play.watch("eve", "a");
    drop(watches);
    assert!(matches!(play.standings.step(play.now), Step::Name(..)));
    assert!(matches!(play.standings.step(play.now), Step::Wait(_)));
}

#[test]
fn a_change_during_a_review_repeats_it() {
    let mut play = Play::new();
    let _bob = play.watch("bob", "harbor");
    play.pass(5 * SECOND);
    let asking = play.asks().unwrap();
    assert_eq!(play.standings.changed(&named("bob", None), play.now), 1);
    assert!(play.asks().is_none(), "one at a time");
    play.standings.answered(asking.question, ReviewOutcome::Allowed, play.now);
    assert_eq!(play.answers(ReviewOutcome::Allowed), ["bob harbor"]);
}

#[test]
fn urgent_reviews_do_not_starve_the_round() {
    let mut play = Play::new();
    let _urgent: Vec<_> = (0..8).map(|number| play.watch(&format!("urgent-{number}"), "")).collect();
    (0..8).for_each(|number| play.is(&format!("urgent-{number}"), "bob", ""));
    let _other = play.watch("other", "");
    play.is("other", "eve", "");
    play.pass(5 * SECOND);
    play.standings.changed(&named("bob", None), play.now);
    let first: Vec<_> = (0..4).map(|_| play.asks().unwrap().review).collect();
    assert_eq!(first.iter().filter(|review| **review == "other ").count(), 1, "{first:?}");
}

/// The number of due reviews sent up to and including `review`.
fn turns_until(play: &Play, review: &str) -> usize {
    let mut turns = 0;
    while let Some(asking) = play.asks() {
        turns += 1;
        play.standings.answered(asking.question, ReviewOutcome::Allowed, play.now);
        if asking.review == review {
            return turns;
        }
    }
    panic!("{review} is not asked after {turns}");
}

#[test]
fn a_caller_with_many_grants_does_not_delay_the_others() {
    let mut play = Play::new();
    let _many: Vec<_> = (0..5_000).map(|number| play.watch("greedy", &number.to_string())).collect();
    let _few: Vec<_> = (0..3).map(|number| play.watch(&format!("other-{number}"), "")).collect();
    for round in 0..10 {
        play.pass(5 * SECOND);
        // One of the greedy caller's reviews precedes each, plus one already started.
        assert!(turns_until(&play, "other-2 ") <= 8, "round {round}");
    }
    // The remaining requests go to the greedy caller, oldest first.
    let mut asked = HashSet::new();
    while let Some(asking) = play.asks() {
        asked.insert(asking.review);
    }
    assert!(asked.len() > 4_900);
}

#[test]
fn urgent_reviews_are_fair_between_callers() {
    let mut play = Play::new();
    let _many: Vec<_> = (0..5_000).map(|number| play.watch("greedy", &number.to_string())).collect();
    let _few: Vec<_> = (0..3).map(|number| play.watch(&format!("other-{number}"), "")).collect();
    for name in ["greedy", "other-0", "other-1", "other-2"] {
        play.is(name, "bob", "");
    }
    assert_eq!(play.standings.changed(&named("bob", None), play.now), 5_003);
    assert!(turns_until(&play, "other-2 ") <= 8);
    assert_eq!(play.standings.unknown(play.decisions.caller_key(&caller("greedy"))), 5_000);
    play.pass(SECOND / 2);
    assert_eq!(play.counts(), (3, 3, 3, 3), "the revoked caller's reviews are gone");
    assert!(play.asks().is_some_and(|asking| asking.review.starts_with(b"other")));
}

#[test]
fn grants_survive_failing_reviews_for_an_hour() {
    let mut play = Play::new();
    let mut bob = play.watch("bob", "harbor");
    for _ in 0..719 {
        play.pass(5 * SECOND);
        assert_eq!(play.answers(ReviewOutcome::Unreachable).len(), 1);
        assert!(!is_lost(&mut bob));
        assert_eq!(play.standings.expire(play.now), 0);
    }
    play.pass(5 * SECOND);
    let asking = play.asks().unwrap();
    let answered = play.standings.answered(asking.question, ReviewOutcome::Undecided, play.now);
    assert_eq!((answered, is_lost(&mut bob)), ((1, Lost::Unanswered), true));
    // A grant that is never reviewed expires too.
    let mut bob = play.watch("bob", "harbor");
    play.pass(3_600 * SECOND);
    assert_eq!((play.standings.expire(play.now), is_lost(&mut bob)), (1, true));
}

#[test]
fn a_change_names_a_watch_until_upstream_allows_it_after_the_change_has_settled() {
    for urgent_response in [ReviewOutcome::Allowed, ReviewOutcome::Undecided] {
        let mut play = Play::new();
        let bob = play.watch("bob", "harbor");
        play.is("bob", "bob", "");
        play.standings.changed(&named("eve", None), play.now);
        assert!(!play.standings.is_named_by_change(bob.question));
        play.standings.changed(&named("bob", None), play.now);
        for wait in [Duration::ZERO, SECOND / 2, 3 * SECOND] {
            assert!(play.standings.is_named_by_change(bob.question));
            play.pass(wait);
            assert_eq!(play.answers(urgent_response).len(), 1);
        }
        assert_eq!(
            play.standings.is_named_by_change(bob.question),
            urgent_response == ReviewOutcome::Undecided
        );
        play.pass(5 * SECOND);
        assert_eq!(play.answers(ReviewOutcome::Allowed).len(), 1);
        assert!(!play.standings.is_named_by_change(bob.question));
    }
}
