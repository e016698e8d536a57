//! Tests of the decision cache (lifetimes, shared reviews, outages and 401s), under paused time.

use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::FutureExt;
use futures_util::future::join_all;
use tokio::time::advance;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// A cache that is queried for one key, and the number of reviews sent.
struct Asking(DecisionCache, AtomicUsize);

impl Asking {
    fn new() -> Self {
        Self(DecisionCache::new(DecisionLimits::default(), DecisionMetrics::default()), AtomicUsize::new(0))
    }

    async fn decide(&self, answer: ReviewOutcome) -> ReviewOutcome {
        self.said(answer, None).await.reviewed
    }

    async fn said(&self, answer: ReviewOutcome, reason: Option<&str>) -> Verdict {
        let said = said(answer, reason);
        let review = async move {
            self.1.fetch_add(1, Ordering::Relaxed);
            tokio::task::yield_now().await;
            said
        };
        self.0.get_or_review(self.question(), || self.caller(), || review.boxed()).await
    }

    fn caller(&self) -> CallerKey {
        self.0.caller_key(&"token")
    }

    fn question(&self) -> DecisionKey {
        self.0.key(&("token", "list", "pods"))
    }

    /// The number of decisions from this source.
    fn counted(&self, how: How) -> u64 {
        self.0.metrics.get(how)
    }

    fn times(&self) -> usize {
        self.1.load(Ordering::Relaxed)
    }
}

fn said(reviewed: ReviewOutcome, reason: Option<&str>) -> ReviewResult {
    ReviewResult { reviewed, reason: reason.map(Into::into) }
}

#[tokio::test(start_paused = true)]
async fn a_reason_lasts_as_long_as_its_decision() {
    let asking = Asking::new();
    let reason = async || asking.said(ReviewOutcome::Denied, None).await.reason;
    assert_eq!(
        asking.said(ReviewOutcome::Allowed, Some("bound by a")).await.reason.as_deref(),
        Some("bound by a")
    );
    // Periodic reauthorization keeps the entry alive for over an hour.
    for _ in 0..1_000 {
        advance(4 * SECOND).await;
        asking
            .0
            .learn(asking.question(), said(ReviewOutcome::Allowed, Some("bound by b")), Instant::now())
            .await;
    }
    assert_eq!(reason().await.as_deref(), Some("bound by b"));
    for _ in 0..299 {
        advance(SECOND).await;
        let verdict = asking.said(ReviewOutcome::Unreachable, None).await;
        assert_eq!(
            (verdict.reviewed, verdict.reason.as_deref()),
            (ReviewOutcome::Allowed, Some("bound by b"))
        );
    }
    advance(5 * SECOND).await;
    assert_eq!(reason().await, None, "a denial has no reason");
    asking.0.learn(asking.question(), said(ReviewOutcome::Allowed, None), Instant::now()).await;
    assert_eq!(reason().await, None);
}

#[tokio::test(start_paused = true)]
async fn an_unneeded_reason_is_not_kept() {
    let asking = Asking::new();
    asking.decide(ReviewOutcome::Allowed).await;
    asking.0.learn(asking.question(), said(ReviewOutcome::Allowed, Some("bound by a")), Instant::now()).await;
    assert_eq!(asking.said(ReviewOutcome::Denied, None).await.reason, None);
}

#[tokio::test(start_paused = true)]
async fn an_allow_is_cached_for_five_seconds_and_a_denial_for_one() {
    let asking = Asking::new();
    assert_eq!(asking.decide(ReviewOutcome::Allowed).await, ReviewOutcome::Allowed);
    advance(4 * SECOND).await;
    assert_eq!(asking.decide(ReviewOutcome::Denied).await, ReviewOutcome::Allowed);
    advance(SECOND).await;
    assert_eq!(asking.decide(ReviewOutcome::Denied).await, ReviewOutcome::Denied);
    assert_eq!(asking.decide(ReviewOutcome::Allowed).await, ReviewOutcome::Denied);
    assert_eq!(asking.times(), 2);
    advance(SECOND).await;
    assert_eq!((asking.decide(ReviewOutcome::Allowed).await, asking.times()), (ReviewOutcome::Allowed, 3));
    assert_eq!((asking.counted(How::Asked), asking.counted(How::Remembered)), (3, 2));
}

#[tokio::test]
async fn concurrent_requests_share_one_review() {
    let asking = Asking::new();
    let decided = join_all((0..100).map(|_| asking.decide(ReviewOutcome::Allowed))).await;
    assert!(decided.iter().all(|decided| *decided == ReviewOutcome::Allowed));
    assert_eq!(asking.times(), 1);
    assert_eq!((asking.counted(How::Asked), asking.counted(How::Shared)), (1, 99));
}

#[tokio::test]
async fn a_kubelets_denial_is_shared_but_not_cached() {
    let asking = Asking::new();
    let decided = join_all((0..10).map(|_| asking.decide(ReviewOutcome::DeniedNow))).await;
    assert!(decided.iter().all(|decided| *decided == ReviewOutcome::DeniedNow));
    assert_eq!(asking.times(), 1);
    assert_eq!((asking.decide(ReviewOutcome::Allowed).await, asking.times()), (ReviewOutcome::Allowed, 2));
}

#[tokio::test(start_paused = true)]
async fn a_reauthorization_updates_the_cache() {
    let asking = Asking::new();
    assert_eq!(asking.decide(ReviewOutcome::Allowed).await, ReviewOutcome::Allowed);
    let question = asking.0.key(&("token", "list", "pods"));
    asking.0.learn(question, said(ReviewOutcome::DeniedNow, None), Instant::now()).await;
    assert_eq!((asking.decide(ReviewOutcome::Denied).await, asking.times()), (ReviewOutcome::Denied, 2));
    asking.0.learn(question, said(ReviewOutcome::Allowed, None), Instant::now()).await;
    assert_eq!((asking.decide(ReviewOutcome::Denied).await, asking.times()), (ReviewOutcome::Allowed, 2));
}

#[tokio::test]
async fn a_cancelled_review_is_retried_by_the_next_request() {
    let asking = Asking::new();
    assert!(asking.decide(ReviewOutcome::Allowed).now_or_never().is_none());
    assert_eq!((asking.decide(ReviewOutcome::Denied).await, asking.times()), (ReviewOutcome::Denied, 2));
}

#[tokio::test(start_paused = true)]
async fn a_decision_stays_valid_for_minutes_while_upstream_is_unreachable() {
    let asking = Asking::new();
    asking.decide(ReviewOutcome::Allowed).await;
    advance(30 * SECOND).await;
    for _ in 0..3 {
        assert_eq!(asking.decide(ReviewOutcome::Unreachable).await, ReviewOutcome::Allowed);
    }
    assert_eq!(asking.times(), 2, "the failure is cached");
    assert_eq!((asking.counted(How::Grace), asking.counted(How::Unreachable)), (3, 0));
    advance(270 * SECOND).await;
    assert_eq!(asking.decide(ReviewOutcome::Unreachable).await, ReviewOutcome::Unreachable);
    assert_eq!(asking.times(), 3);
    advance(SECOND).await;
    assert_eq!(asking.decide(ReviewOutcome::Denied).await, ReviewOutcome::Denied);
}

#[tokio::test(start_paused = true)]
async fn an_inconclusive_review_does_not_extend_an_allow() {
    let asking = Asking::new();
    asking.decide(ReviewOutcome::Allowed).await;
    advance(5 * SECOND).await;
    assert_eq!(asking.decide(ReviewOutcome::Undecided).await, ReviewOutcome::Undecided);
    assert_eq!((asking.decide(ReviewOutcome::Allowed).await, asking.times()), (ReviewOutcome::Undecided, 2));
}

#[test]
fn cache_keys_differ_by_any_attribute_and_per_cache() {
    let decisions = DecisionCache::new(DecisionLimits::default(), DecisionMetrics::default());
    let one = decisions.key(&("token", "list", "pods"));
    assert_eq!(one, decisions.key(&("token", "list", "pods")));
    for other in [("tokem", "list", "pods"), ("token", "watch", "pods"), ("token", "lis", "tpods")] {
        assert_ne!(one, decisions.key(&other), "{other:?}");
    }
    assert_ne!(
        one,
        DecisionCache::new(DecisionLimits::default(), DecisionMetrics::default())
            .key(&("token", "list", "pods"))
    );
}

#[tokio::test(start_paused = true)]
async fn a_401_evicts_the_callers_decisions() {
    let asking = Asking::new();
    asking.decide(ReviewOutcome::Allowed).await;
    asking.0.forget(asking.0.caller_key(&"another"));
    advance(SECOND).await;
    assert_eq!(
        (asking.decide(ReviewOutcome::Denied).await, asking.times()),
        (ReviewOutcome::Allowed, 1),
        "another caller's 401"
    );
    asking.0.forget(asking.caller());
    assert_eq!(
        asking.decide(ReviewOutcome::Unreachable).await,
        ReviewOutcome::Unreachable,
        "no grace either"
    );
    advance(2 * SECOND).await;
    assert_eq!(asking.decide(ReviewOutcome::Allowed).await, ReviewOutcome::Allowed, "known again");
    advance(SECOND).await;
    assert_eq!(
        (asking.decide(ReviewOutcome::Denied).await, asking.times()),
        (ReviewOutcome::Allowed, 3),
        "and cached"
    );
}

#[tokio::test(start_paused = true)]
async fn a_failed_recheck_does_not_restore_an_allow_from_before_a_401() {
    let asking = Asking::new();
    asking.decide(ReviewOutcome::Allowed).await;
    asking.0.forget(asking.caller());
    advance(SECOND).await;
    asking.0.learn(asking.question(), said(ReviewOutcome::Unreachable, None), Instant::now()).await;
    assert_eq!(asking.decide(ReviewOutcome::Unreachable).await, ReviewOutcome::Unreachable);
}

#[tokio::test(start_paused = true)]
async fn a_review_in_flight_during_a_401_allows_nothing() {
    for answer in [ReviewOutcome::Allowed, ReviewOutcome::Unreachable] {
        let asking = Asking::new();
        asking.decide(ReviewOutcome::Allowed).await;
        advance(10 * SECOND).await;
        let overtaken = async {
            asking.0.forget(asking.caller());
            advance(SECOND).await;
            said(answer, None)
        };
        let verdict =
            asking.0.get_or_review(asking.question(), || asking.caller(), || overtaken.boxed()).await;
        assert_eq!(verdict.reviewed, ReviewOutcome::DeniedNow, "{answer:?}");
        assert_eq!(asking.decide(ReviewOutcome::Unreachable).await, ReviewOutcome::Unreachable, "{answer:?}");
    }
}
