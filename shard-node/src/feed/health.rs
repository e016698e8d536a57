//! Records whether a feed has a working watch. Only an open watch can mark the feed as working, so a code
//! path that records nothing leaves it marked as not working.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use weir_proto::liveness::{FeedPhase, FeedReport};
use weir_upstream::Connection;

/// A watch that has sent nothing works once it has stayed open for this long.
const QUIET_WATCH_DELAY: Duration = Duration::from_secs(5);

/// How long a ping may be outstanding on the connection of a watch that counts as working.
const PING_TIMEOUT: Duration = Duration::from_secs(1);

/// How long an event of a working watch may wait for its definition. It can need two gets, and an apiserver that is
/// only slow must not make shard nodes start other feeds.
const HELD_EVENT_TIMEOUT: Duration = Duration::from_secs(4);

/// A feed counts as listing for this long after a page, which covers the time until the watch after the list
/// works.
const LISTING_PERIOD: Duration = Duration::from_secs(10);

/// Errors quote upstream, and every report repeats the last one.
const MAX_ERROR_CHARS: usize = 512;

/// Whether one feed has a working watch.
#[derive(Debug, Default)]
pub(super) struct FeedHealth {
    state: Mutex<HealthState>,
    /// Has a further reference while a list is being read.
    lists: Arc<()>,
}

/// Marks the main watch as open until it is dropped.
#[derive(Debug)]
#[must_use = "dropping it marks the watch as closed"]
pub(super) struct OpenWatch<'a> {
    health: &'a FeedHealth,
}

/// Since when the oldest event of a watch has waited for a get of its definition. Clones share the value.
#[derive(Clone, Debug, Default)]
pub(super) struct HeldSince(Arc<Mutex<Option<Instant>>>);

#[derive(Debug, Default)]
struct HealthState {
    /// When the open watch began to work, or will; `None` if no watch is open.
    works_from: Option<Instant>,
    /// The connection of the open watch.
    connection: Option<Arc<Connection>>,
    held_since: HeldSince,
    /// When the last working watch ended.
    worked_until: Option<Instant>,
    last_page: Option<Instant>,
    /// The last error since a watch worked.
    error: Option<String>,
}

/// An error and its sources on one line of bounded length.
pub(crate) fn error_chain(error: &(dyn Error + 'static)) -> String {
    let chain = std::iter::successors(Some(error), |&error| error.source());
    let chain: Vec<_> = chain.map(ToString::to_string).collect();
    chain.join(": ").chars().take(MAX_ERROR_CHARS).collect()
}

impl FeedHealth {
    /// Upstream accepted the main watch.
    pub(super) fn on_watch_opened(&self) -> OpenWatch<'_> {
        self.state.lock().works_from = Some(Instant::now() + QUIET_WATCH_DELAY);
        OpenWatch { health: self }
    }

    /// An event or a bookmark arrived.
    pub(super) fn on_event(&self) {
        if let Some(works_from) = &mut self.state.lock().works_from {
            *works_from = Instant::now();
        }
    }

    /// A list begins, and lasts until the result is dropped.
    pub(super) fn on_list(&self) -> Arc<()> {
        if self.state.lock().error.is_none() {
            self.on_page();
        }
        self.lists.clone()
    }

    /// A page of a list arrived.
    pub(super) fn on_page(&self) {
        self.state.lock().last_page = Some(Instant::now());
    }

    /// An attempt to read failed.
    pub(super) fn on_failure(&self, error: &(dyn Error + 'static)) {
        let error = error_chain(error);
        let mut state = self.state.lock();
        state.error = Some(error);
        state.last_page = None;
    }

    /// The report, without history and position.
    pub(super) fn report(&self) -> FeedReport {
        let state = self.state.lock();
        if let Some(silence) = state.since_open_watch_worked() {
            let phase = if silence < PING_TIMEOUT { FeedPhase::Working } else { FeedPhase::Connecting };
            let error = state
                .held_since
                .stalled_for()
                .map(|_| "events wait for a get of the CustomResourceDefinition".to_owned());
            return FeedReport { phase, since_working: Some(silence), error, ..FeedReport::default() };
        }
        let (phase, error) = match state.phase_without_working_watch() {
            // Its subscribers stay: each feed that they tried would give a slow apiserver one more list.
            FeedPhase::Connecting if Arc::strong_count(&self.lists) > 1 => {
                (FeedPhase::Listing, Some("the apiserver is slow to send a page of the list".to_owned()))
            }
            phase => (phase, state.error.clone()),
        };
        let since_working = state.worked_until.map(|until| until.elapsed());
        FeedReport { phase, since_working, error, ..FeedReport::default() }
    }
}

impl OpenWatch<'_> {
    /// Counts the watch as working only while its connection responds to pings. A hung apiserver and a
    /// network that drops packets both leave a watch open.
    pub(super) fn with_connection(self, connection: Arc<Connection>) -> Self {
        self.health.state.lock().connection = Some(connection);
        self
    }

    /// Counts the watch as working only while its events are being published.
    pub(super) fn with_held_events(self, since: HeldSince) -> Self {
        self.health.state.lock().held_since = since;
        self
    }
}

impl HeldSince {
    pub(super) fn set(&self, since: Option<Instant>) {
        *self.0.lock() = since;
    }

    /// The wait of the oldest event, once it is too long.
    fn stalled_for(&self) -> Option<Duration> {
        self.0.lock().map(|since| since.elapsed()).filter(|wait| *wait >= HELD_EVENT_TIMEOUT)
    }
}

impl Drop for OpenWatch<'_> {
    fn drop(&mut self) {
        let mut state = self.health.state.lock();
        if let Some(silence) = state.since_open_watch_worked() {
            *state = HealthState { worked_until: Some(Instant::now() - silence), ..HealthState::default() };
        }
        state.works_from = None;
        state.connection = None;
        state.held_since = HeldSince::default();
    }
}

impl HealthState {
    /// How long ago the open watch last worked; `None` if there is none, or it has not worked yet.
    fn since_open_watch_worked(&self) -> Option<Duration> {
        let silence = self.connection.as_deref().map_or_default(Connection::unresponsive_for);
        let stall = self.held_since.stalled_for().unwrap_or_default();
        (self.works_from? + silence <= Instant::now()).then_some(silence.max(stall))
    }

    fn phase_without_working_watch(&self) -> FeedPhase {
        match self.works_from {
            _ if self.last_page.is_some_and(|page| page.elapsed() < LISTING_PERIOD) => FeedPhase::Listing,
            Some(_) => FeedPhase::Opening,
            None if self.error.is_some() => FeedPhase::Failing,
            None => FeedPhase::Connecting,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_watch_works_after_an_event_or_after_five_seconds() {
        let health = FeedHealth::default();
        let watch = health.on_watch_opened();
        advance(4 * SECOND).await;
        assert_eq!((health.report().phase, health.report().since_working), (FeedPhase::Opening, None));
        advance(SECOND).await;
        assert_eq!(health.report().since_working, Some(Duration::ZERO));
        drop(watch);
        let _watch = health.on_watch_opened();
        advance(SECOND).await;
        assert_eq!(health.report().since_working, Some(SECOND));
        health.on_event();
        assert_eq!(health.report().phase, FeedPhase::Working);
    }

    #[tokio::test(start_paused = true)]
    async fn a_watch_works_while_its_events_wait_for_a_get_that_is_only_slow() {
        let health = FeedHealth::default();
        let held_since = HeldSince::default();
        let _watch = health.on_watch_opened().with_held_events(held_since.clone());
        health.on_event();
        held_since.set(Some(Instant::now()));
        advance(3 * SECOND).await;
        assert_eq!(health.report().since_working, Some(Duration::ZERO));
        advance(SECOND).await;
        assert_eq!(health.report().since_working, Some(4 * SECOND));
        held_since.set(None);
        assert_eq!((health.report().phase, health.report().error), (FeedPhase::Working, None));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_list_keeps_its_subscribers_until_it_fails() {
        let health = FeedHealth::default();
        let mut liveness = crate::liveness::Liveness::default();
        let mut should_leave = || liveness.should_leave(SECOND, &health.report(), Some(true));
        let list = health.on_list();
        for _ in 0..50 {
            advance(SECOND).await;
            assert!(!should_leave());
        }
        assert!(health.report().error.is_some(), "reads no longer wait for it");
        drop(list);
        health.on_failure(&std::io::Error::other("timeout"));
        let _retry = health.on_list();
        assert!(should_leave());
    }

    #[tokio::test(start_paused = true)]
    async fn lists_and_watches_that_are_accepted_and_then_fail_reset_nothing() {
        let health = FeedHealth::default();
        let watch = health.on_watch_opened();
        health.on_event();
        drop(watch);
        for _ in 0..5 {
            health.on_page();
            let watch = health.on_watch_opened();
            advance(4 * SECOND).await;
            drop(watch);
            health.on_failure(&std::io::Error::other("reset"));
        }
        let report = health.report();
        assert_eq!((report.phase, report.since_working), (FeedPhase::Failing, Some(20 * SECOND)));
        assert_eq!(report.error.as_deref(), Some("reset"));
    }
}
