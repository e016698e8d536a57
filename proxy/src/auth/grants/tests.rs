//! Tests of review order, revocation and RBAC changes for watch grants, with a manual clock.

use std::collections::HashSet;
use std::task::Waker;

use http::HeaderValue;

use super::*;
use crate::auth::chain::{Chain, UpstreamAuthorizers};
use crate::auth::decisions::{DecisionCache, DecisionLimits, DecisionMetrics};
use crate::auth::grants::inputs_version::InputsVersion;
use crate::auth::identity::{Authentication, Identity};
use crate::auth::review::attributes::Attributes;

const SECOND: Duration = Duration::from_secs(1);

/// Watch grants, a clock, and the cache that computes their keys.
struct Fixture {
    grants: Arc<WatchGrants>,
    decisions: DecisionCache,
    now: Instant,
}

/// A caller with this bearer token.
fn caller(token: &str) -> Caller {
    Caller::Token(HeaderValue::from_str(&format!("Bearer {token}")).unwrap())
}

impl Fixture {
    fn new() -> Self {
        let decisions = DecisionCache::new(DecisionLimits::default(), DecisionMetrics::default());
        let limits = RecheckLimits::default();
        let grants = Arc::new(WatchGrants::new(RecheckLimits { interval: limits.min_interval, ..limits }));
        Self { grants, decisions, now: Instant::now() }
    }

    /// Registers a just-allowed watch in a namespace.
    fn watch(&self, token: &str, namespace: &str) -> WatchGrant {
        let caller = caller(token);
        let key = self.decisions.key(&(token, namespace));
        let info = RequestInfo::parse("GET", "/api/v1/watch/pods", &Default::default()).unwrap();
        let info = RequestInfo { namespace: namespace.to_owned(), name: token.to_owned(), ..info };
        let caller_key = self.decisions.caller_key(&caller);
        self.grants.add(key, self.now, caller_key, &caller, &info, true)
    }

    fn identify(&self, token: &str, name: &str, group: &str) {
        let caller_key = self.decisions.caller_key(&caller(token));
        let identity =
            Identity { username: name.to_owned(), groups: vec![group.to_owned()], ..Identity::default() };
        self.grants
            .set_authentication(caller_key, Authentication::of_certificate(Arc::new(identity), self.now));
    }

    fn advance(&mut self, time: Duration) {
        self.now += time;
    }

    /// The next due review, skipping identity lookups. Its body is reduced to `TOKEN NAMESPACE`.
    fn next_review(&self) -> Option<DueReview> {
        loop {
            match self.grants.step(self.now) {
                Step::Review(due) => {
                    let body: serde_json::Value = serde_json::from_slice(&due.review).unwrap();
                    let words = ["name", "namespace"]
                        .map(|key| body["spec"]["resourceAttributes"][key].as_str().unwrap());
                    return Some(DueReview { review: words.join(" ").into(), ..due });
                }
                Step::Identify(..) | Step::Authenticate(..) => {}
                Step::Wait(_) | Step::Idle => return None,
            }
        }
    }

    /// Completes all due reviews with `outcome` and returns their bodies.
    fn complete_all(&self, outcome: ReviewOutcome) -> Vec<String> {
        let mut bodies = Vec::new();
        while let Some(due) = self.next_review() {
            bodies.push(String::from_utf8(due.review.to_vec()).unwrap());
            self.grants.on_reviewed(due.key, outcome, self.now);
        }
        bodies
    }

    /// Denies all due reviews until that has lasted, and returns the bodies of the first ones.
    fn deny_all(&mut self) -> Vec<String> {
        let bodies = self.complete_all(ReviewOutcome::Denied);
        self.advance(RBAC_SETTLE_TIME);
        assert_eq!(self.complete_all(ReviewOutcome::Denied), bodies);
        bodies
    }

    fn counts(&self) -> (usize, usize, usize, usize) {
        let GrantCounts { watches, reviews, callers, urgent } = self.grants.counts();
        (watches, reviews, callers, urgent)
    }
}

fn inputs_at(rbac: u64) -> InputsVersion {
    let chain = Chain::configured(UpstreamAuthorizers::NodeRbac);
    InputsVersion { chain, has_pod_certificates: false, rbac, pods: None }
}

fn is_revoked(grant: &mut WatchGrant) -> bool {
    grant.poll_revoked(&mut Context::from_waker(Waker::noop())).is_ready()
}

fn change(user: &str, namespace: Option<&str>) -> RbacChange {
    RbacChange { subjects: HashSet::from([Subject::User(user.into())]), namespace: namespace.map(Into::into) }
}

#[test]
fn a_watch_ends_only_if_no_allow_follows_a_denial_in_time() {
    use ReviewOutcome::{Allowed, Denied, Undecided, Unreachable};
    for (later, ends) in [
        ([Allowed, Allowed], false),
        ([Denied, Allowed], false),
        ([Allowed, Denied], false),
        ([Denied, Denied], true),
        ([Undecided, Unreachable], true),
    ] {
        let mut fixture = Fixture::new();
        let mut watch = fixture.watch("bob", "harbor");
        for (delay, outcome) in [(5 * SECOND, Denied), (SECOND / 2, later[0]), (3 * SECOND, later[1])] {
            assert!(!is_revoked(&mut watch), "{later:?}");
            fixture.advance(delay);
            assert_eq!(fixture.complete_all(outcome), ["bob harbor"], "{later:?}");
        }
        assert_eq!(is_revoked(&mut watch), ends, "{later:?}");
    }
}

#[test]
fn identical_watches_share_one_review_per_round() {
    let mut fixture = Fixture::new();
    let mut watches: Vec<_> = (0..100).map(|_| fixture.watch("bob", "harbor")).collect();
    assert_eq!(fixture.counts(), (100, 1, 1, 0));
    assert!(fixture.next_review().is_none(), "the grant was just allowed");
    fixture.advance(5 * SECOND);
    assert_eq!(fixture.complete_all(ReviewOutcome::Allowed), ["bob harbor"]);
    assert!(!watches.iter_mut().any(is_revoked));
    fixture.advance(4 * SECOND);
    assert!(fixture.next_review().is_none());
    fixture.advance(SECOND);
    assert_eq!(fixture.deny_all(), ["bob harbor"]);
    assert!(watches.iter_mut().all(is_revoked));
    assert_eq!(fixture.counts(), (0, 0, 0, 0));
}

#[test]
fn a_401_revokes_all_of_a_callers_grants() {
    let fixture = Fixture::new();
    let mut bobs = [fixture.watch("bob", "a"), fixture.watch("bob", "a"), fixture.watch("bob", "b")];
    let mut other = fixture.watch("eve", "a");
    assert_eq!(fixture.grants.revoke_caller(fixture.decisions.caller_key(&caller("bob"))), 3);
    assert!(bobs.iter_mut().all(is_revoked) && !is_revoked(&mut other));
    assert_eq!(fixture.counts(), (1, 1, 1, 0));
}

#[test]
fn an_allow_from_before_a_change_is_reviewed_immediately() {
    let mut fixture = Fixture::new();
    fixture.grants.on_rbac_change(&change("eve", None), fixture.now);
    let _before = fixture.watch("bob", "a");
    for wait in [Duration::ZERO, SECOND / 2, 3 * SECOND] {
        fixture.advance(wait);
        assert_eq!(fixture.complete_all(ReviewOutcome::Allowed), ["bob a"], "{wait:?}");
    }
    fixture.advance(5 * SECOND);
    let _after = fixture.watch("bob", "b");
    assert_eq!(fixture.complete_all(ReviewOutcome::Allowed), ["bob a"], "the round only");
}

#[test]
fn a_dropped_grant_is_no_longer_reviewed() {
    let mut fixture = Fixture::new();
    let first = fixture.watch("bob", "a");
    let second = fixture.watch("bob", "a");
    let other = fixture.watch("bob", "b");
    drop(first);
    assert_eq!(fixture.counts(), (2, 2, 1, 0));
    drop(second);
    assert_eq!(fixture.counts(), (1, 1, 1, 0));
    fixture.advance(5 * SECOND);
    let due = fixture.next_review().unwrap();
    assert_eq!(&*due.review, b"bob b");
    drop(other);
    assert_eq!(fixture.grants.on_reviewed(due.key, ReviewOutcome::Denied, fixture.now).0, 0);
    assert_eq!(fixture.counts(), (0, 0, 0, 0));
    assert!(matches!(fixture.grants.step(fixture.now), Step::Idle));
}

#[test]
fn the_round_reviews_the_oldest_grant_first() {
    let mut fixture = Fixture::new();
    let mut watches = Vec::new();
    for name in ["a", "b", "c"] {
        watches.push(fixture.watch(name, ""));
        fixture.advance(SECOND);
    }
    fixture.advance(2 * SECOND);
    assert_eq!(fixture.complete_all(ReviewOutcome::Allowed), ["a "]);
    fixture.advance(5 * SECOND);
    assert_eq!(fixture.complete_all(ReviewOutcome::Allowed), ["b ", "c ", "a "]);
}

#[test]
fn grants_affected_by_a_change_are_reviewed_first_and_three_times() {
    let mut fixture = Fixture::new();
    let _others: Vec<_> = (0..50).map(|number| fixture.watch(&format!("other-{number}"), "harbor")).collect();
    (0..50).for_each(|number| fixture.identify(&format!("other-{number}"), "other", "others"));
    let _bob = fixture.watch("bob", "harbor");
    let _elsewhere = fixture.watch("bob", "yard");
    fixture.identify("bob", "bob", "devs");
    fixture.advance(SECOND);
    assert_eq!(fixture.grants.on_rbac_change(&change("bob", Some("harbor")), fixture.now), 1);
    assert_eq!(fixture.complete_all(ReviewOutcome::Allowed), ["bob harbor"]);
    fixture.advance(SECOND / 2);
    assert_eq!(
        fixture.complete_all(ReviewOutcome::Allowed),
        ["bob harbor"],
        "upstream may not have known yet"
    );
    fixture.advance(3 * SECOND);
    assert_eq!(fixture.complete_all(ReviewOutcome::Unreachable), ["bob harbor"]);
    let group = RbacChange { subjects: HashSet::from([Subject::Group("others".into())]), namespace: None };
    assert_eq!(fixture.grants.on_rbac_change(&group, fixture.now), 50);
}

#[test]
fn a_change_affects_callers_with_unknown_identity() {
    let mut fixture = Fixture::new();
    let _bob = fixture.watch("bob", "harbor");
    let _eve = fixture.watch("eve", "harbor");
    fixture.identify("eve", "eve", "");
    fixture.advance(SECOND);
    assert_eq!(fixture.grants.on_rbac_change(&change("eve", None), fixture.now), 2);
    assert_eq!(&*fixture.next_review().unwrap().review, b"eve harbor", "identified callers come first");
    assert!(fixture.next_review().unwrap().needs_identity);
}

#[test]
fn a_new_caller_is_identified_immediately_and_once() {
    let fixture = Fixture::new();
    let watches: Vec<_> = ["a", "b"].into_iter().map(|namespace| fixture.watch("bob", namespace)).collect();
    assert!(matches!(fixture.grants.step(fixture.now), Step::Identify(..)));
    assert!(matches!(fixture.grants.step(fixture.now), Step::Wait(_)));
    let _eve = fixture.watch("eve", "a");
    drop(watches);
    assert!(matches!(fixture.grants.step(fixture.now), Step::Identify(..)));
    assert!(matches!(fixture.grants.step(fixture.now), Step::Wait(_)));
}

#[test]
fn a_change_during_a_review_repeats_it() {
    let mut fixture = Fixture::new();
    let _bob = fixture.watch("bob", "harbor");
    fixture.advance(5 * SECOND);
    let due = fixture.next_review().unwrap();
    assert_eq!(fixture.grants.on_rbac_change(&change("bob", None), fixture.now), 1);
    assert!(fixture.next_review().is_none(), "one at a time");
    fixture.grants.on_reviewed(due.key, ReviewOutcome::Allowed, fixture.now);
    assert_eq!(fixture.complete_all(ReviewOutcome::Allowed), ["bob harbor"]);
}

#[test]
fn urgent_reviews_do_not_starve_the_round() {
    let mut fixture = Fixture::new();
    let _urgent: Vec<_> = (0..8).map(|number| fixture.watch(&format!("urgent-{number}"), "")).collect();
    (0..8).for_each(|number| fixture.identify(&format!("urgent-{number}"), "bob", ""));
    let _other = fixture.watch("other", "");
    fixture.identify("other", "eve", "");
    fixture.advance(5 * SECOND);
    fixture.grants.on_rbac_change(&change("bob", None), fixture.now);
    let first: Vec<_> = (0..4).map(|_| fixture.next_review().unwrap().review).collect();
    assert_eq!(first.iter().filter(|review| **review == "other ").count(), 1, "{first:?}");
}

/// The number of due reviews sent up to and including `review`.
fn reviews_until(fixture: &Fixture, review: &str) -> usize {
    let mut count = 0;
    while let Some(due) = fixture.next_review() {
        count += 1;
        fixture.grants.on_reviewed(due.key, ReviewOutcome::Allowed, fixture.now);
        if due.review == review {
            return count;
        }
    }
    panic!("{review} is not among the {count} due reviews");
}

#[test]
fn a_caller_with_many_grants_does_not_delay_the_others() {
    let mut fixture = Fixture::new();
    let _many: Vec<_> = (0..5_000).map(|number| fixture.watch("greedy", &number.to_string())).collect();
    let _few: Vec<_> = (0..3).map(|number| fixture.watch(&format!("other-{number}"), "")).collect();
    for round in 0..10 {
        fixture.advance(5 * SECOND);
        // One of the greedy caller's reviews precedes each, plus one already started.
        assert!(reviews_until(&fixture, "other-2 ") <= 8, "round {round}");
    }
    // The remaining requests go to the greedy caller, oldest first.
    let mut bodies = HashSet::new();
    while let Some(due) = fixture.next_review() {
        bodies.insert(due.review);
    }
    assert!(bodies.len() > 4_900);
}

#[test]
fn urgent_reviews_are_fair_between_callers() {
    let mut fixture = Fixture::new();
    let _many: Vec<_> = (0..5_000).map(|number| fixture.watch("greedy", &number.to_string())).collect();
    let _few: Vec<_> = (0..3).map(|number| fixture.watch(&format!("other-{number}"), "")).collect();
    for name in ["greedy", "other-0", "other-1", "other-2"] {
        fixture.identify(name, "bob", "");
    }
    assert_eq!(fixture.grants.on_rbac_change(&change("bob", None), fixture.now), 5_003);
    assert!(reviews_until(&fixture, "other-2 ") <= 8);
    assert_eq!(fixture.grants.revoke_caller(fixture.decisions.caller_key(&caller("greedy"))), 5_000);
    fixture.advance(SECOND / 2);
    assert_eq!(fixture.counts(), (3, 3, 3, 3), "the revoked caller's reviews are gone");
    assert!(fixture.next_review().is_some_and(|due| due.review.starts_with(b"other")));
}

#[test]
fn grants_survive_failing_reviews_for_an_hour() {
    let mut fixture = Fixture::new();
    let mut bob = fixture.watch("bob", "harbor");
    for _ in 0..719 {
        fixture.advance(5 * SECOND);
        assert_eq!(fixture.complete_all(ReviewOutcome::Unreachable).len(), 1);
        assert!(!is_revoked(&mut bob));
        assert_eq!(fixture.grants.expire(fixture.now), 0);
    }
    fixture.advance(5 * SECOND);
    let due = fixture.next_review().unwrap();
    let revoked = fixture.grants.on_reviewed(due.key, ReviewOutcome::Undecided, fixture.now);
    assert_eq!((revoked, is_revoked(&mut bob)), ((1, RevocationCause::Expired), true));
    // A grant that is never reviewed expires too.
    let mut bob = fixture.watch("bob", "harbor");
    fixture.advance(3_600 * SECOND);
    assert_eq!((fixture.grants.expire(fixture.now), is_revoked(&mut bob)), (1, true));
}

#[test]
fn a_change_affects_a_watch_until_upstream_allows_it_after_the_change_has_settled() {
    for urgent_response in [ReviewOutcome::Allowed, ReviewOutcome::Undecided] {
        let mut fixture = Fixture::new();
        let bob = fixture.watch("bob", "harbor");
        fixture.identify("bob", "bob", "");
        fixture.grants.on_rbac_change(&change("eve", None), fixture.now);
        assert!(!fixture.grants.is_affected_by_change(bob.key));
        fixture.grants.on_rbac_change(&change("bob", None), fixture.now);
        for wait in [Duration::ZERO, SECOND / 2, 3 * SECOND] {
            assert!(fixture.grants.is_affected_by_change(bob.key));
            fixture.advance(wait);
            assert_eq!(fixture.complete_all(urgent_response).len(), 1);
        }
        assert_eq!(
            fixture.grants.is_affected_by_change(bob.key),
            urgent_response == ReviewOutcome::Undecided
        );
        fixture.advance(5 * SECOND);
        assert_eq!(fixture.complete_all(ReviewOutcome::Allowed).len(), 1);
        assert!(!fixture.grants.is_affected_by_change(bob.key));
    }
}

impl Fixture {
    /// Registers a watch of bob's that may be decided locally.
    fn local_watch(&self, namespace: &str) -> WatchGrant {
        let grant = self.watch("bob", namespace);
        let read = Attributes::parse(&format!("/api/v1/watch/namespaces/{namespace}/pods/bob")).unwrap();
        self.grants.set_attributes(grant.key, read);
        self.identify("bob", "bob", "devs");
        grant
    }

    /// Evaluates bob's watches with a local authorizer that allows `namespaces`. Returns the number allowed.
    fn reevaluate(&self, namespaces: &[&str], credential: Credential) -> usize {
        let allows = |_: &Identity, reads: &[&Attributes]| Evaluation {
            inputs: Some(inputs_at(1)),
            allowed: reads.iter().map(|read| namespaces.contains(&read.namespace())).collect(),
        };
        self.grants
            .reevaluate(self.decisions.caller_key(&caller("bob")), None, self.now, allows, |_, _| credential)
            .len()
    }

    fn confirm(&self, version: Option<u64>) -> bool {
        let bob = self.decisions.caller_key(&caller("bob"));
        self.grants.confirm_unchanged(bob, self.now, |_, _| version.map(inputs_at))
    }
}

#[test]
fn grants_need_no_evaluation_only_while_all_are_local_and_inputs_and_identity_are_unchanged() {
    let mut fixture = Fixture::new();
    let watches = [fixture.local_watch("a"), fixture.local_watch("b")];
    assert!(!fixture.confirm(None) && !fixture.confirm(Some(1)), "never evaluated");
    fixture.reevaluate(&["a"], Credential::Watched);
    assert!(!fixture.confirm(Some(1)), "one is reviewed");
    fixture.reevaluate(&["a", "b"], Credential::Watched);
    assert_eq!([None, Some(2), Some(1)].map(|version| fixture.confirm(version)), [false, false, true]);
    fixture.grants.on_reviewed(watches[0].key, ReviewOutcome::Allowed, fixture.now);
    assert!(!fixture.confirm(Some(1)), "a late review has returned one to the round");
    fixture.reevaluate(&["a", "b"], Credential::Watched);
    fixture.advance(SECOND);
    fixture.identify("bob", "bob", "guests");
    assert!(!fixture.confirm(Some(1)));
}

#[test]
fn evaluating_a_new_watch_confirms_no_other_under_later_inputs() {
    for (version, is_allowed, confirmed) in
        [(1, true, [true, false]), (2, true, [false; 2]), (1, false, [false; 2])]
    {
        let mut fixture = Fixture::new();
        let _first = fixture.local_watch("a");
        fixture.reevaluate(&["a"], Credential::Watched);
        fixture.advance(SECOND);
        let second = fixture.local_watch("b");
        let bob = fixture.decisions.caller_key(&caller("bob"));
        let evaluation = Evaluation { inputs: Some(inputs_at(version)), allowed: vec![is_allowed] };
        fixture.grants.reevaluate(
            bob,
            Some(second.key),
            fixture.now,
            |_, _| evaluation,
            |_, _| Credential::Watched,
        );
        assert_eq!([1, 2].map(|version| fixture.confirm(Some(version))), confirmed, "{version} {is_allowed}");
    }
}

#[test]
fn a_confirmation_counts_as_an_allow_of_local_grants_alone() {
    let mut fixture = Fixture::new();
    let mut watches = [fixture.local_watch("a"), fixture.watch("bob", "audited")];
    fixture.reevaluate(&["a"], Credential::Watched);
    fixture.advance(3_600 * SECOND);
    assert!(fixture.confirm(Some(1)));
    fixture.grants.expire(fixture.now);
    assert_eq!(watches.each_mut().map(is_revoked), [false, true]);
    fixture.advance(SECOND);
    fixture.reevaluate(&[], Credential::Watched);
    assert_eq!(fixture.grants.oldest(fixture.now), SECOND);
}

#[test]
fn a_local_grant_is_not_reviewed_until_it_is_no_longer_allowed() {
    let mut fixture = Fixture::new();
    let mut watches = [fixture.local_watch("a"), fixture.local_watch("b")];
    for _ in 0..3 {
        assert_eq!(fixture.reevaluate(&["a", "b"], Credential::Watched), 2);
        fixture.advance(2_000 * SECOND);
        assert!(matches!(fixture.grants.step(fixture.now), Step::Idle));
        assert_eq!((fixture.grants.expire(fixture.now), fixture.grants.round_requests()), (0, 0));
    }
    assert_eq!(fixture.reevaluate(&["a"], Credential::Watched), 1);
    assert_eq!(fixture.grants.on_rbac_change(&change("bob", None), fixture.now), 1);
    assert_eq!(fixture.deny_all(), ["bob b"]);
    assert_eq!(watches.each_mut().map(is_revoked), [false, true]);
    assert_eq!(fixture.reevaluate(&["a"], Credential::Invalid), 0);
    assert_eq!(fixture.deny_all(), ["bob a"]);
}

#[test]
fn another_token_is_authenticated_once_a_round_for_all_its_watches() {
    let mut fixture = Fixture::new();
    let watches = [fixture.local_watch("a"), fixture.local_watch("b")];
    for _ in 0..3 {
        assert_eq!(fixture.reevaluate(&["a", "b"], Credential::Unwatched), 2);
        fixture.advance(4 * SECOND);
        fixture.reevaluate(&["a", "b"], Credential::Unwatched);
        assert!(matches!(fixture.grants.step(fixture.now), Step::Wait(_)));
        fixture.advance(SECOND);
        assert!(matches!(fixture.grants.step(fixture.now), Step::Authenticate(..)));
        assert!(matches!(fixture.grants.step(fixture.now), Step::Idle));
    }
    assert_eq!(fixture.grants.oldest(fixture.now), 15 * SECOND, "no authentication has succeeded");
    fixture.identify("bob", "bob", "devs");
    fixture.reevaluate(&["a", "b"], Credential::Unwatched);
    assert_eq!((fixture.grants.oldest(fixture.now), fixture.grants.round_requests()), (Duration::ZERO, 1));
    drop(watches);
    assert!(matches!(fixture.grants.step(fixture.now), Step::Idle), "the queued authentication is dropped");
}

#[test]
fn failing_authentications_end_local_grants_only_at_the_limit() {
    let mut fixture = Fixture::new();
    let _watch = fixture.local_watch("a");
    for (seconds, ended) in [(3_599, 0), (1, 1)] {
        fixture.advance(seconds * SECOND);
        fixture.reevaluate(&["a"], Credential::Unwatched);
        assert_eq!(fixture.grants.expire(fixture.now), ended);
    }
}
