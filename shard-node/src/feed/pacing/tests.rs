//! When questions are due, before an upstream whose answers take what the test says.

use tokio::time::advance;

use super::*;

const FAST: Duration = Duration::from_millis(3);

/// An upstream that is written to so many times a second.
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

    /// A question that takes so long.
    async fn ask(&mut self, scope: Option<&'static str>, takes: Duration) {
        let since = Instant::now();
        advance(takes).await;
        let written = self.began.elapsed().as_millis() as u64 * self.writes_a_second / 1_000;
        self.pacing.answered(scope, (since, ResourceVersion::new(1 + written)));
    }

    /// One that was kept waiting, after another one a second ago.
    async fn shown_to_wait(writes_a_second: u64) -> Self {
        let mut upstream = Self::new(writes_a_second);
        upstream.ask(None, FAST).await;
        advance(Duration::from_secs(1)).await;
        upstream.ask(None, Duration::from_millis(90)).await;
        upstream
    }
}

#[tokio::test(start_paused = true)]
async fn a_scope_is_left_alone_behind_a_question_and_others_are_not() {
    let mut upstream = Upstream::new(0);
    assert_eq!(upstream.pacing.of_scope(&"a"), None);
    let asked = Instant::now();
    upstream.ask(Some("a"), FAST).await;
    assert_eq!(upstream.pacing.of_scope(&"a"), Some(asked + APART));
    assert_eq!((upstream.pacing.of_scope(&"b"), upstream.pacing.of_any()), (None, None));
}

#[tokio::test(start_paused = true)]
async fn a_scope_that_takes_long_is_left_alone_as_long() {
    let mut upstream = Upstream::new(0);
    let long = Duration::from_millis(700);
    upstream.ask(Some("a"), long).await;
    assert_eq!(upstream.pacing.of_same(&"a"), Some(Instant::now() + long - APART));
}

#[tokio::test(start_paused = true)]
async fn while_upstream_waits_itself_all_wait_for_the_moment_at_which_it_does_not() {
    let mut upstream = Upstream::shown_to_wait(100).await;
    let right_time = Some(Instant::now() + APART);
    assert_eq!((upstream.pacing.of_any(), upstream.pacing.of_scope(&"a")), (right_time, right_time));
    // What is asked then is fast; what is behind it would not be.
    advance(APART).await;
    let asked = Instant::now();
    upstream.ask(Some("a"), FAST).await;
    assert_eq!(upstream.pacing.of_any(), Some(asked + APART));
    advance(LASTS).await;
    assert_eq!(upstream.pacing.of_any(), None, "it is looked at again whether upstream waits");
}

#[tokio::test(start_paused = true)]
async fn a_scope_whose_answer_only_waited_for_the_storage_misses_no_round() {
    let (mut upstream, asked) = (Upstream::new(100), Instant::now());
    upstream.ask(Some("a"), Duration::from_millis(95)).await;
    assert_eq!(upstream.pacing.of_same(&"a"), Some(asked + APART));
}

#[tokio::test(start_paused = true)]
async fn a_busy_upstream_may_stand_still_only_right_behind_a_fast_answer() {
    let mut upstream = Upstream::shown_to_wait(100).await;
    assert!(!upstream.pacing.may_stand_still());
    upstream.ask(None, FAST).await;
    assert!(upstream.pacing.may_stand_still());
    advance(APART / 5).await;
    assert!(!upstream.pacing.may_stand_still());
}

#[tokio::test(start_paused = true)]
async fn nobody_waits_where_nothing_is_written_meanwhile() {
    let upstream = Upstream::shown_to_wait(2).await;
    advance(Duration::from_millis(25)).await;
    assert_eq!(upstream.pacing.of_any(), None);
}

#[tokio::test(start_paused = true)]
async fn nobody_waits_for_an_upstream_that_is_slow_whenever_it_is_asked() {
    let mut upstream = Upstream::shown_to_wait(100).await;
    advance(APART).await;
    for time in 1..=2 * VAIN_AT_LEAST {
        upstream.ask(None, Duration::from_millis(90)).await;
        assert_eq!(upstream.pacing.of_any().is_none(), time >= VAIN_AT_LEAST, "{time}");
        advance(APART).await;
    }
}

#[tokio::test(start_paused = true)]
async fn nobody_waits_for_an_upstream_that_is_far_away() {
    let mut upstream = Upstream::new(100);
    for _ in 0..5 {
        upstream.ask(None, Duration::from_millis(60)).await;
        assert_eq!(upstream.pacing.of_any(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn many_scopes_take_turns() {
    let mut pacing = Pacing::default();
    let began = Instant::now();
    for scope in 0..AT_ONCE {
        assert!(pacing.of_scope(&scope).is_none_or(|due| due <= Instant::now()), "{scope}");
        pacing.asked_for_scope();
    }
    assert_eq!(pacing.of_scope(&AT_ONCE), Some(began + APART));
    assert_eq!(pacing.of_scope_early(&AT_ONCE), Some(began + APART), "no turn begins early");
    advance(APART).await;
    assert!(pacing.of_scope(&AT_ONCE).is_none_or(|due| due <= Instant::now()));
    pacing.asked_for_scope();
    assert!(pacing.of_scope(&0).is_none_or(|due| due <= Instant::now()), "a new turn");
}

#[tokio::test(start_paused = true)]
async fn scopes_that_nobody_asks_for_are_forgotten() {
    let mut pacing = Pacing::default();
    let now = || (Instant::now(), ResourceVersion::new(1));
    (0..KEPT).for_each(|scope| pacing.answered(Some(scope), now()));
    advance(APART).await;
    pacing.answered(Some(KEPT), now());
    assert_eq!(pacing.scopes.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_long_list_that_was_slow_puts_the_next_one_off_by_a_quarter_of_its_time() {
    let mut upstream = Upstream::shown_to_wait(100).await;
    advance(APART).await;
    let since = Instant::now();
    advance(APART).await;
    upstream.pacing.answered_at_length("a", (since, ResourceVersion::new(1_000)));
    assert_eq!(upstream.pacing.of_scope(&"a"), Some(since + APART + APART / 4));
}

#[tokio::test(start_paused = true)]
async fn a_kind_that_becomes_busy_is_asked_for_its_revision_at_once_until_upstream_waits_again() {
    let mut upstream = Upstream::shown_to_wait(100).await;
    upstream.pacing.reached(ResourceVersion::new(1));
    assert_eq!(upstream.pacing.of_revision(), Some(Instant::now() + APART));
    upstream.pacing.reached(ResourceVersion::new(1_000));
    upstream.ask(None, FAST).await;
    assert_eq!(upstream.pacing.of_revision(), None);
    upstream.ask(None, Duration::from_millis(90)).await;
    assert_eq!(upstream.pacing.of_revision(), Some(Instant::now() + APART));
}
