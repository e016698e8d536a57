//! Tests of the decision cache (lifetimes, shared reviews, outages and 401s), under paused time.

use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::FutureExt;
use futures_util::future::join_all;
use tokio::time::advance;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// A cache that is queried for one key, and the number of reviews sent.
struct Fixture {
    cache: DecisionCache,
    reviews: AtomicUsize,
}

impl Fixture {
    fn new() -> Self {
        let cache = DecisionCache::new(DecisionLimits::default(), DecisionMetrics::default());
        Self { cache, reviews: AtomicUsize::new(0) }
    }

    async fn decide(&self, outcome: ReviewOutcome) -> ReviewOutcome {
        self.verdict(outcome, None).await.reviewed
    }

    async fn verdict(&self, outcome: ReviewOutcome, reason: Option<&str>) -> Verdict {
        let result = result(outcome, reason);
        let review = async move {
            self.reviews.fetch_add(1, Ordering::Relaxed);
            tokio::task::yield_now().await;
            result
        };
        self.cache.get_or_review(self.key(), || self.caller(), || review.boxed()).await
    }

    fn caller(&self) -> CallerKey {
        self.cache.caller_key(&"token")
    }

    fn key(&self) -> DecisionKey {
        self.cache.key(&("token", "list", "pods"))
    }

    /// The number of decisions from this source.
    fn count(&self, source: DecisionSource) -> u64 {
        self.cache.metrics.get(source)
    }

    fn reviews(&self) -> usize {
        self.reviews.load(Ordering::Relaxed)
    }
}

fn result(outcome: ReviewOutcome, reason: Option<&str>) -> ReviewResult {
    ReviewResult { reviewed: outcome, reason: reason.map(Into::into) }
}

#[tokio::test(start_paused = true)]
async fn a_reason_lasts_as_long_as_its_decision() {
    let fixture = Fixture::new();
    let reason = async || fixture.verdict(ReviewOutcome::Denied, None).await.reason;
    assert_eq!(
        fixture.verdict(ReviewOutcome::Allowed, Some("bound by a")).await.reason.as_deref(),
        Some("bound by a")
    );
    // Periodic reauthorization keeps the entry alive for over an hour.
    for _ in 0..1_000 {
        advance(4 * SECOND).await;
        fixture
            .cache
            .update(fixture.key(), result(ReviewOutcome::Allowed, Some("bound by b")), Instant::now())
            .await;
    }
    assert_eq!(reason().await.as_deref(), Some("bound by b"));
    for _ in 0..299 {
        advance(SECOND).await;
        let verdict = fixture.verdict(ReviewOutcome::Unreachable, None).await;
        assert_eq!(
            (verdict.reviewed, verdict.reason.as_deref()),
            (ReviewOutcome::Allowed, Some("bound by b"))
        );
    }
    advance(5 * SECOND).await;
    assert_eq!(reason().await, None, "a denial has no reason");
    fixture.cache.update(fixture.key(), result(ReviewOutcome::Allowed, None), Instant::now()).await;
    assert_eq!(reason().await, None);
}

#[tokio::test(start_paused = true)]
async fn a_long_reason_counts_towards_the_capacity() {
    let fixture = Fixture::new();
    fixture.verdict(ReviewOutcome::Allowed, Some(&"r".repeat(5 * ENTRY_BYTES))).await;
    fixture.cache.cache.run_pending_tasks().await;
    assert_eq!(fixture.cache.cache.weighted_size(), 6);
}

#[tokio::test(start_paused = true)]
async fn an_unneeded_reason_is_not_kept() {
    let fixture = Fixture::new();
    fixture.decide(ReviewOutcome::Allowed).await;
    fixture
        .cache
        .update(fixture.key(), result(ReviewOutcome::Allowed, Some("bound by a")), Instant::now())
        .await;
    assert_eq!(fixture.verdict(ReviewOutcome::Denied, None).await.reason, None);
}

#[tokio::test(start_paused = true)]
async fn an_allow_is_cached_for_five_seconds_and_a_denial_for_one() {
    let fixture = Fixture::new();
    assert_eq!(fixture.decide(ReviewOutcome::Allowed).await, ReviewOutcome::Allowed);
    advance(4 * SECOND).await;
    assert_eq!(fixture.decide(ReviewOutcome::Denied).await, ReviewOutcome::Allowed);
    advance(SECOND).await;
    assert_eq!(fixture.decide(ReviewOutcome::Denied).await, ReviewOutcome::Denied);
    assert_eq!(fixture.decide(ReviewOutcome::Allowed).await, ReviewOutcome::Denied);
    assert_eq!(fixture.reviews(), 2);
    advance(SECOND).await;
    assert_eq!(
        (fixture.decide(ReviewOutcome::Allowed).await, fixture.reviews()),
        (ReviewOutcome::Allowed, 3)
    );
    assert_eq!((fixture.count(DecisionSource::Reviewed), fixture.count(DecisionSource::Cached)), (3, 2));
}

#[tokio::test]
async fn concurrent_requests_share_one_review() {
    let fixture = Fixture::new();
    let outcomes = join_all((0..100).map(|_| fixture.decide(ReviewOutcome::Allowed))).await;
    assert!(outcomes.iter().all(|outcomes| *outcomes == ReviewOutcome::Allowed));
    assert_eq!(fixture.reviews(), 1);
    assert_eq!((fixture.count(DecisionSource::Reviewed), fixture.count(DecisionSource::Shared)), (1, 99));
}

#[tokio::test]
async fn a_kubelets_denial_is_shared_but_not_cached() {
    let fixture = Fixture::new();
    let outcomes = join_all((0..10).map(|_| fixture.decide(ReviewOutcome::DeniedNow))).await;
    assert!(outcomes.iter().all(|outcomes| *outcomes == ReviewOutcome::DeniedNow));
    assert_eq!(fixture.reviews(), 1);
    assert_eq!(
        (fixture.decide(ReviewOutcome::Allowed).await, fixture.reviews()),
        (ReviewOutcome::Allowed, 2)
    );
}

#[tokio::test(start_paused = true)]
async fn a_reauthorization_updates_the_cache() {
    let fixture = Fixture::new();
    assert_eq!(fixture.decide(ReviewOutcome::Allowed).await, ReviewOutcome::Allowed);
    let key = fixture.cache.key(&("token", "list", "pods"));
    fixture.cache.update(key, result(ReviewOutcome::DeniedNow, None), Instant::now()).await;
    assert_eq!((fixture.decide(ReviewOutcome::Denied).await, fixture.reviews()), (ReviewOutcome::Denied, 2));
    fixture.cache.update(key, result(ReviewOutcome::Allowed, None), Instant::now()).await;
    assert_eq!((fixture.decide(ReviewOutcome::Denied).await, fixture.reviews()), (ReviewOutcome::Allowed, 2));
}

#[tokio::test]
async fn a_cancelled_review_is_retried_by_the_next_request() {
    let fixture = Fixture::new();
    assert!(fixture.decide(ReviewOutcome::Allowed).now_or_never().is_none());
    assert_eq!((fixture.decide(ReviewOutcome::Denied).await, fixture.reviews()), (ReviewOutcome::Denied, 2));
}

#[tokio::test(start_paused = true)]
async fn a_decision_stays_valid_for_minutes_while_upstream_is_unreachable() {
    let fixture = Fixture::new();
    fixture.decide(ReviewOutcome::Allowed).await;
    advance(30 * SECOND).await;
    for _ in 0..3 {
        assert_eq!(fixture.decide(ReviewOutcome::Unreachable).await, ReviewOutcome::Allowed);
    }
    assert_eq!(fixture.reviews(), 2, "the failure is cached");
    assert_eq!((fixture.count(DecisionSource::Grace), fixture.count(DecisionSource::Unreachable)), (3, 0));
    advance(270 * SECOND).await;
    assert_eq!(fixture.decide(ReviewOutcome::Unreachable).await, ReviewOutcome::Unreachable);
    assert_eq!(fixture.reviews(), 3);
    advance(SECOND).await;
    assert_eq!(fixture.decide(ReviewOutcome::Denied).await, ReviewOutcome::Denied);
}

#[tokio::test(start_paused = true)]
async fn an_inconclusive_review_does_not_extend_an_allow() {
    let fixture = Fixture::new();
    fixture.decide(ReviewOutcome::Allowed).await;
    advance(5 * SECOND).await;
    assert_eq!(fixture.decide(ReviewOutcome::Undecided).await, ReviewOutcome::Undecided);
    assert_eq!(
        (fixture.decide(ReviewOutcome::Allowed).await, fixture.reviews()),
        (ReviewOutcome::Undecided, 2)
    );
}

#[test]
fn cache_keys_differ_by_any_attribute_and_per_cache() {
    let decisions = DecisionCache::new(DecisionLimits::default(), DecisionMetrics::default());
    let key = decisions.key(&("token", "list", "pods"));
    assert_eq!(key, decisions.key(&("token", "list", "pods")));
    for other in [("tokem", "list", "pods"), ("token", "watch", "pods"), ("token", "lis", "tpods")] {
        assert_ne!(key, decisions.key(&other), "{other:?}");
    }
    assert_ne!(
        key,
        DecisionCache::new(DecisionLimits::default(), DecisionMetrics::default())
            .key(&("token", "list", "pods"))
    );
}

#[tokio::test(start_paused = true)]
async fn a_401_evicts_the_callers_decisions() {
    let fixture = Fixture::new();
    fixture.decide(ReviewOutcome::Allowed).await;
    fixture.cache.revoke(fixture.cache.caller_key(&"another"));
    advance(SECOND).await;
    assert_eq!(
        (fixture.decide(ReviewOutcome::Denied).await, fixture.reviews()),
        (ReviewOutcome::Allowed, 1),
        "another caller's 401"
    );
    fixture.cache.revoke(fixture.caller());
    assert_eq!(
        fixture.decide(ReviewOutcome::Unreachable).await,
        ReviewOutcome::Unreachable,
        "no grace either"
    );
    advance(2 * SECOND).await;
    assert_eq!(fixture.decide(ReviewOutcome::Allowed).await, ReviewOutcome::Allowed, "known again");
    advance(SECOND).await;
    assert_eq!(
        (fixture.decide(ReviewOutcome::Denied).await, fixture.reviews()),
        (ReviewOutcome::Allowed, 3),
        "and cached"
    );
}

#[tokio::test(start_paused = true)]
async fn a_failed_recheck_does_not_restore_an_allow_from_before_a_401() {
    let fixture = Fixture::new();
    fixture.decide(ReviewOutcome::Allowed).await;
    fixture.cache.revoke(fixture.caller());
    advance(SECOND).await;
    fixture.cache.update(fixture.key(), result(ReviewOutcome::Unreachable, None), Instant::now()).await;
    assert_eq!(fixture.decide(ReviewOutcome::Unreachable).await, ReviewOutcome::Unreachable);
}

#[tokio::test(start_paused = true)]
async fn a_review_in_flight_during_a_401_allows_nothing() {
    for outcome in [ReviewOutcome::Allowed, ReviewOutcome::Unreachable] {
        let fixture = Fixture::new();
        fixture.decide(ReviewOutcome::Allowed).await;
        advance(10 * SECOND).await;
        let overtaken = async {
            fixture.cache.revoke(fixture.caller());
            advance(SECOND).await;
            result(outcome, None)
        };
        let verdict =
            fixture.cache.get_or_review(fixture.key(), || fixture.caller(), || overtaken.boxed()).await;
        assert_eq!(verdict.reviewed, ReviewOutcome::DeniedNow, "{outcome:?}");
        assert_eq!(
            fixture.decide(ReviewOutcome::Unreachable).await,
            ReviewOutcome::Unreachable,
            "{outcome:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_that_is_no_longer_allowed_locally_is_reviewed_again() {
    let fixture = Fixture::new();
    fixture.decide(ReviewOutcome::Allowed).await;
    fixture.cache.record_local_allow(fixture.key(), Instant::now()).await;
    assert_eq!(fixture.decide(ReviewOutcome::Denied).await, ReviewOutcome::Denied);
}

#[tokio::test(start_paused = true)]
async fn a_local_allow_does_not_replace_a_denial() {
    let fixture = Fixture::new();
    let is_allowed = async || fixture.decide(ReviewOutcome::Unreachable).await == ReviewOutcome::Allowed;
    fixture.cache.record_local_allow(fixture.key(), Instant::now()).await;
    assert!(is_allowed().await);
    fixture.cache.update(fixture.key(), result(ReviewOutcome::Denied, None), Instant::now()).await;
    advance(2 * SECOND).await;
    fixture.cache.record_local_allow(fixture.key(), Instant::now()).await;
    assert!(!is_allowed().await);
    fixture.cache.cache.invalidate_all();
    assert!(!is_allowed().await, "nor does it outlast the denial");
}

#[tokio::test(start_paused = true)]
async fn a_local_allow_serves_only_in_an_outage_and_ends_like_any_other() {
    for event in ["none", "an earlier allow", "no decision", "401", "eviction", "expiry", "a lost denial"] {
        let fixture = Fixture::new();
        if event == "an earlier allow" {
            fixture.decide(ReviewOutcome::Allowed).await;
            advance(200 * SECOND).await;
        }
        fixture.cache.record_local_allow(fixture.key(), Instant::now()).await;
        assert!(fixture.cache.has(fixture.key()) && !fixture.cache.has_verdict(fixture.key()).await);
        advance(200 * SECOND).await;
        match event {
            "no decision" => {
                assert_eq!(fixture.decide(ReviewOutcome::Undecided).await, ReviewOutcome::Undecided);
                assert_ne!(fixture.decide(ReviewOutcome::Unreachable).await, ReviewOutcome::Allowed);
                advance(2 * SECOND).await;
            }
            "401" => fixture.cache.revoke(fixture.caller()),
            "eviction" => fixture.cache.evict(fixture.key()).await,
            "expiry" => advance(100 * SECOND).await,
            "a lost denial" => {
                fixture.decide(ReviewOutcome::Denied).await;
                fixture.cache.cache.invalidate(&fixture.key()).await;
            }
            _ => {}
        }
        let is_allowed = fixture.decide(ReviewOutcome::Unreachable).await == ReviewOutcome::Allowed;
        assert_eq!(is_allowed, ["none", "an earlier allow", "no decision"].contains(&event), "{event}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_local_allows_leaves_a_new_caller_its_grace() {
    let fixture = Fixture::new();
    for number in 0..last::MAX_WEIGHT {
        fixture.cache.record_local_allow(DecisionKey([number as u64, 0]), Instant::now()).await;
    }
    fixture.cache.record_local_allow(fixture.key(), Instant::now()).await;
    assert!(!fixture.cache.has_verdict(fixture.key()).await);
    assert_eq!(fixture.decide(ReviewOutcome::Unreachable).await, ReviewOutcome::Allowed);
}
