//! Tests of probe scheduling, against an upstream with scripted latencies.

use tokio::time::advance;

use super::*;

const FAST: Duration = Duration::from_millis(3);

/// An upstream with a constant write rate.
struct ScriptedUpstream {
    pacer: ProbePacer<&'static str>,
    started: Instant,
    writes_per_second: u64,
}

impl ScriptedUpstream {
    fn new(writes_per_second: u64) -> Self {
        Self { pacer: ProbePacer::default(), started: Instant::now(), writes_per_second }
    }

    /// Simulates a probe with the given latency.
    async fn probe(&mut self, scope: Option<&'static str>, latency: Duration) {
        let sent_at = Instant::now();
        advance(latency).await;
        let written = self.started.elapsed().as_millis() as u64 * self.writes_per_second / 1_000;
        self.pacer.on_response(scope, sent_at, ResourceVersion::new(1 + written));
    }

    /// An upstream whose last probe waited for etcd, one second after a fast one.
    async fn after_slow_response(writes_per_second: u64) -> Self {
        let mut upstream = Self::new(writes_per_second);
        upstream.probe(None, FAST).await;
        advance(Duration::from_secs(1)).await;
        upstream.probe(None, Duration::from_millis(90)).await;
        upstream
    }
}

#[tokio::test(start_paused = true)]
async fn a_probe_delays_only_its_own_scope() {
    let mut upstream = ScriptedUpstream::new(0);
    assert_eq!(upstream.pacer.scope_due(&"a"), None);
    let sent_at = Instant::now();
    upstream.probe(Some("a"), FAST).await;
    assert_eq!(upstream.pacer.scope_due(&"a"), Some(sent_at + PROGRESS_INTERVAL));
    assert_eq!((upstream.pacer.scope_due(&"b"), upstream.pacer.progress_due()), (None, None));
}

#[tokio::test(start_paused = true)]
async fn a_slow_scope_is_delayed_by_its_latency() {
    let mut upstream = ScriptedUpstream::new(0);
    let long = Duration::from_millis(700);
    upstream.probe(Some("a"), long).await;
    assert_eq!(upstream.pacer.own_due(&"a"), Some(Instant::now() + long - PROGRESS_INTERVAL));
}

#[tokio::test(start_paused = true)]
async fn after_a_slow_response_all_probes_wait_for_the_next_progress_request() {
    let mut upstream = ScriptedUpstream::after_slow_response(100).await;
    let scheduled = Some(Instant::now() + PROGRESS_INTERVAL);
    assert_eq!((upstream.pacer.progress_due(), upstream.pacer.scope_due(&"a")), (scheduled, scheduled));
    // A probe sent on schedule is fast, but one right after it would not be.
    advance(PROGRESS_INTERVAL).await;
    let sent_at = Instant::now();
    upstream.probe(Some("a"), FAST).await;
    assert_eq!(upstream.pacer.progress_due(), Some(sent_at + PROGRESS_INTERVAL));
    advance(DELAY_PERIOD).await;
    assert_eq!(upstream.pacer.progress_due(), None, "the delay expires");
}

#[tokio::test(start_paused = true)]
async fn a_scope_that_only_waited_for_etcd_misses_no_round() {
    let mut upstream = ScriptedUpstream::new(100);
    let sent_at = Instant::now();
    upstream.probe(Some("a"), Duration::from_millis(95)).await;
    assert_eq!(upstream.pacer.own_due(&"a"), Some(sent_at + PROGRESS_INTERVAL));
}

#[tokio::test(start_paused = true)]
async fn a_busy_upstream_may_be_unchanged_only_right_after_a_fast_response() {
    let mut upstream = ScriptedUpstream::after_slow_response(100).await;
    assert!(!upstream.pacer.is_revision_likely_unchanged());
    upstream.probe(None, FAST).await;
    assert!(upstream.pacer.is_revision_likely_unchanged());
    advance(PROGRESS_INTERVAL / 5).await;
    assert!(!upstream.pacer.is_revision_likely_unchanged());
}

#[tokio::test(start_paused = true)]
async fn probes_are_not_delayed_without_writes() {
    let upstream = ScriptedUpstream::after_slow_response(2).await;
    advance(Duration::from_millis(25)).await;
    assert_eq!(upstream.pacer.progress_due(), None);
}

#[tokio::test(start_paused = true)]
async fn probes_are_not_delayed_if_upstream_is_always_slow() {
    let mut upstream = ScriptedUpstream::after_slow_response(100).await;
    advance(PROGRESS_INTERVAL).await;
    for time in 1..=2 * MAX_INEFFECTIVE_DELAYS {
        upstream.probe(None, Duration::from_millis(90)).await;
        assert_eq!(upstream.pacer.progress_due().is_none(), time >= MAX_INEFFECTIVE_DELAYS, "{time}");
        advance(PROGRESS_INTERVAL).await;
    }
}

#[tokio::test(start_paused = true)]
async fn probes_are_not_delayed_for_network_latency() {
    let mut upstream = ScriptedUpstream::new(100);
    for _ in 0..5 {
        upstream.probe(None, Duration::from_millis(60)).await;
        assert_eq!(upstream.pacer.progress_due(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn many_scopes_are_probed_in_batches() {
    let mut pacer = ProbePacer::default();
    let started = Instant::now();
    for scope in 0..MAX_BATCH_SIZE {
        assert!(pacer.scope_due(&scope).is_none_or(|due| due <= Instant::now()), "{scope}");
        pacer.on_scope_probe_sent();
    }
    assert_eq!(pacer.scope_due(&MAX_BATCH_SIZE), Some(started + PROGRESS_INTERVAL));
    assert_eq!(
        pacer.scope_due_early(&MAX_BATCH_SIZE),
        Some(started + PROGRESS_INTERVAL),
        "no batch starts early"
    );
    advance(PROGRESS_INTERVAL).await;
    assert!(pacer.scope_due(&MAX_BATCH_SIZE).is_none_or(|due| due <= Instant::now()));
    pacer.on_scope_probe_sent();
    assert!(pacer.scope_due(&0).is_none_or(|due| due <= Instant::now()), "a new batch");
}

#[tokio::test(start_paused = true)]
async fn unused_scopes_are_evicted() {
    let mut pacer = ProbePacer::default();
    let revision = ResourceVersion::new(1);
    (0..MAX_TRACKED_SCOPES).for_each(|scope| pacer.on_response(Some(scope), Instant::now(), revision));
    advance(PROGRESS_INTERVAL).await;
    pacer.on_response(Some(MAX_TRACKED_SCOPES), Instant::now(), revision);
    assert_eq!(pacer.scopes.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_slow_long_list_delays_the_next_by_a_quarter_of_its_latency() {
    let mut upstream = ScriptedUpstream::after_slow_response(100).await;
    advance(PROGRESS_INTERVAL).await;
    let sent_at = Instant::now();
    advance(PROGRESS_INTERVAL).await;
    upstream.pacer.on_long_list_response("a", sent_at, ResourceVersion::new(1_000));
    assert_eq!(upstream.pacer.scope_due(&"a"), Some(sent_at + PROGRESS_INTERVAL + PROGRESS_INTERVAL / 4));
}

#[tokio::test(start_paused = true)]
async fn a_resource_that_becomes_busy_is_probed_immediately_until_a_response_is_slow() {
    let mut upstream = ScriptedUpstream::after_slow_response(100).await;
    upstream.pacer.on_frontier(ResourceVersion::new(1));
    assert_eq!(upstream.pacer.revision_due(), Some(Instant::now() + PROGRESS_INTERVAL));
    upstream.pacer.on_frontier(ResourceVersion::new(1_000));
    upstream.probe(None, FAST).await;
    assert_eq!(upstream.pacer.revision_due(), None);
    upstream.probe(None, Duration::from_millis(90)).await;
    assert_eq!(upstream.pacer.revision_due(), Some(Instant::now() + PROGRESS_INTERVAL));
}
