//! Tests of probe scheduling, against an upstream with scripted latencies.

use tokio::time::advance;

use super::*;

const FAST: Duration = Duration::from_millis(3);

/// An upstream with a constant write rate.
struct Upstream {
    pacing: Pacing<&'static str>,
    began: Instant,
    writes_a_second: u64,
}

// === impl Upstream ===

impl Upstream {
    fn new(writes_a_second: u64) -> Self {
        Self { pacing: Pacing::default(), began: Instant::now(), writes_a_second }
    }

    /// Simulates a probe with the given latency.
    async fn ask(&mut self, scope: Option<&'static str>, takes: Duration) {
        let since = Instant::now();
        advance(takes).await;
        let written = self.began.elapsed().as_millis() as u64 * self.writes_a_second / 1_000;
        self.pacing.answered(scope, (since, ResourceVersion::new(1 + written)));
    }

    /// An upstream whose last probe waited for etcd, one second after a fast one.
    async fn shown_to_wait(writes_a_second: u64) -> Self {
        let mut upstream = Self::new(writes_a_second);
        upstream.ask(None, FAST).await;
        advance(Duration::from_secs(1)).await;
        upstream.ask(None, Duration::from_millis(90)).await;
        upstream
    }
}

#[tokio::test(start_paused = true)]
async fn a_probe_delays_only_its_own_scope() {
    let mut upstream = Upstream::new(0);
    assert_eq!(upstream.pacing.of_scope(&"a"), None);
    let asked = Instant::now();
    upstream.ask(Some("a"), FAST).await;
    assert_eq!(upstream.pacing.of_scope(&"a"), Some(asked + APART));
    assert_eq!((upstream.pacing.of_scope(&"b"), upstream.pacing.of_any()), (None, None));
}

#[tokio::test(start_paused = true)]
async fn a_slow_scope_is_delayed_by_its_latency() {
    let mut upstream = Upstream::new(0);
    let long = Duration::from_millis(700);
    upstream.ask(Some("a"), long).await;
    assert_eq!(upstream.pacing.of_same(&"a"), Some(Instant::now() + long - APART));
}

#[tokio::test(start_paused = true)]
async fn after_a_slow_response_all_probes_wait_for_the_next_progress_request() {
    let mut upstream = Upstream::shown_to_wait(100).await;
    let right_time = Some(Instant::now() + APART);
    assert_eq!((upstream.pacing.of_any(), upstream.pacing.of_scope(&"a")), (right_time, right_time));
    // A probe sent on schedule is fast, but one right after it would not be.
    advance(APART).await;
    let asked = Instant::now();
    upstream.ask(Some("a"), FAST).await;
    assert_eq!(upstream.pacing.of_any(), Some(asked + APART));
    advance(LASTS).await;
    assert_eq!(upstream.pacing.of_any(), None, "the delay expires");
}

#[tokio::test(start_paused = true)]
async fn a_scope_that_only_waited_for_etcd_misses_no_round() {
    let (mut upstream, asked) = (Upstream::new(100), Instant::now());
    upstream.ask(Some("a"), Duration::from_millis(95)).await;
    assert_eq!(upstream.pacing.of_same(&"a"), Some(asked + APART));
}

#[tokio::test(start_paused = true)]
async fn a_busy_upstream_may_be_unchanged_only_right_after_a_fast_response() {
    let mut upstream = Upstream::shown_to_wait(100).await;
    assert!(!upstream.pacing.may_stand_still());
    upstream.ask(None, FAST).await;
    assert!(upstream.pacing.may_stand_still());
    advance(APART / 5).await;
    assert!(!upstream.pacing.may_stand_still());
}

#[tokio::test(start_paused = true)]
async fn probes_are_not_delayed_without_writes() {
    let upstream = Upstream::shown_to_wait(2).await;
    advance(Duration::from_millis(25)).await;
    assert_eq!(upstream.pacing.of_any(), None);
}

#[tokio::test(start_paused = true)]
async fn probes_are_not_delayed_if_upstream_is_always_slow() {
    let mut upstream = Upstream::shown_to_wait(100).await;
    advance(APART).await;
    for time in 1..=2 * VAIN_AT_LEAST {
        upstream.ask(None, Duration::from_millis(90)).await;
        assert_eq!(upstream.pacing.of_any().is_none(), time >= VAIN_AT_LEAST, "{time}");
        advance(APART).await;
    }
}

#[tokio::test(start_paused = true)]
async fn probes_are_not_delayed_for_network_latency() {
    let mut upstream = Upstream::new(100);
    for _ in 0..5 {
        upstream.ask(None, Duration::from_millis(60)).await;
        assert_eq!(upstream.pacing.of_any(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn many_scopes_are_probed_in_batches() {
    let mut pacing = Pacing::default();
    let began = Instant::now();
    for scope in 0..AT_ONCE {
        assert!(pacing.of_scope(&scope).is_none_or(|due| due <= Instant::now()), "{scope}");
        pacing.asked_for_scope();
    }
    assert_eq!(pacing.of_scope(&AT_ONCE), Some(began + APART));
    assert_eq!(pacing.of_scope_early(&AT_ONCE), Some(began + APART), "no batch starts early");
    advance(APART).await;
    assert!(pacing.of_scope(&AT_ONCE).is_none_or(|due| due <= Instant::now()));
    pacing.asked_for_scope();
    assert!(pacing.of_scope(&0).is_none_or(|due| due <= Instant::now()), "a new batch");
}

#[tokio::test(start_paused = true)]
async fn unused_scopes_are_evicted() {
    let mut pacing = Pacing::default();
    let now = || (Instant::now(), ResourceVersion::new(1));
    (0..KEPT).for_each(|scope| pacing.answered(Some(scope), now()));
    advance(APART).await;
    pacing.answered(Some(KEPT), now());
    assert_eq!(pacing.scopes.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_slow_long_list_delays_the_next_by_a_quarter_of_its_latency() {
    let mut upstream = Upstream::shown_to_wait(100).await;
    advance(APART).await;
    let since = Instant::now();
    advance(APART).await;
    upstream.pacing.answered_at_length("a", (since, ResourceVersion::new(1_000)));
    assert_eq!(upstream.pacing.of_scope(&"a"), Some(since + APART + APART / 4));
}

#[tokio::test(start_paused = true)]
async fn a_resource_that_becomes_busy_is_probed_immediately_until_a_response_is_slow() {
    let mut upstream = Upstream::shown_to_wait(100).await;
    upstream.pacing.reached(ResourceVersion::new(1));
    assert_eq!(upstream.pacing.of_revision(), Some(Instant::now() + APART));
    upstream.pacing.reached(ResourceVersion::new(1_000));
    upstream.ask(None, FAST).await;
    assert_eq!(upstream.pacing.of_revision(), None);
    upstream.ask(None, Duration::from_millis(90)).await;
    assert_eq!(upstream.pacing.of_revision(), Some(Instant::now() + APART));
}
