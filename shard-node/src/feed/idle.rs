//! Probes upstream while a feed's position stands still.
//!
//! An instance that has lost etcd keeps its watches open, and only a consistent list reveals it. The list also
//! brings the instance's watch cache to the current revision. The next bookmark carries that revision, which
//! keeps the feed and its watchers clear of compaction without a catch-up watch. An idle mirror thus costs less than
//! one request a minute, however many clients watch it.
//!
//! Behind a gateway, a probe may reach another apiserver than the watch. So the feed also catches up once whenever its
//! events pause, which costs two requests. [`Silence`](weir_upstream::Silence) judges the result.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use weir_core::ResourceVersion;

use super::handle::FeedHandle;

/// The periods of the schedule, in checks. By default a check is made every 5 s.
///
/// 75 s is longer than the minute between upstream's bookmarks, so an advancing bookmark saves the probe.
const IDLE_CHECKS: u32 = 15;
/// A failed probe is repeated after 10 s. The feed leaves an instance whose probes have failed for that long.
const RETRY_CHECKS: u32 = 2;
/// For 3 minutes after a break in contact, the feed catches up every 20 s. The break may be the start of a
/// rolling restart, and a restarted apiserver cannot resume a watch from before its start.
const RECOVERY_CHECKS: u32 = 36;
const CATCH_UP_CHECKS: u32 = 4;
/// The catch-up in a pause comes 15 s after the check that saw the last event, and so at most 26 s after the event.
const PAUSE_CHECKS: u32 = 3;
/// How often that catch-up is repeated if it does not reach its probe, since a gateway may have sent it to the broken
/// apiserver too. Without a watch cache none ever does.
const PAUSE_RETRIES: u32 = 2;

/// The state of a feed at one check.
#[derive(Clone, Copy, Debug, Default)]
struct FeedProgress {
    position: Option<ResourceVersion>,
    /// The statements since the main watch opened.
    statements: u64,
    event_batches: u64,
    breaks: u64,
}

/// The request that a check calls for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum IdleRequest {
    Probe,
    /// A probe, and a catch-up watch if the feed is behind.
    CatchUp,
}

/// Decides when an idle feed sends a request.
#[derive(Debug)]
struct IdleSchedule {
    check_interval: Duration,
    /// The feed's state when it last advanced or was probed successfully, and the time of that.
    confirmed: FeedProgress,
    confirmed_at: Instant,
    /// Upstream's revision at the last successful probe.
    probed: Option<ResourceVersion>,
    retry_at: Instant,
    /// The feed's count of event batches at the last successful probe.
    event_batches: u64,
    /// The retries that are left for the catch-up of this pause.
    pause_retries: u32,
    breaks: u64,
    recovering_until: Instant,
}

/// Runs the schedule until dropped. `catch_up_interval` scales all of its periods.
pub(super) async fn probe_while_idle(feed: &FeedHandle, catch_up_interval: Duration) {
    let check_interval = catch_up_interval / CATCH_UP_CHECKS;
    let mut schedule = IdleSchedule::new(check_interval, Instant::now());
    loop {
        sleep(check_interval.mul_f64(rand::random_range(0.9..1.1))).await;
        let progress = FeedProgress {
            position: feed.position(),
            statements: feed.statements.load(Ordering::Relaxed),
            event_batches: feed.event_batches.load(Ordering::Relaxed),
            breaks: feed.breaks.load(Ordering::Relaxed),
        };
        let Some(request) = schedule.check(progress, Instant::now()) else { continue };
        let revision = feed.probes.newest(request == IdleRequest::CatchUp).await;
        schedule.on_response(revision, progress, Instant::now());
    }
}

impl IdleSchedule {
    fn new(check_interval: Duration, now: Instant) -> Self {
        Self {
            check_interval,
            confirmed: FeedProgress::default(),
            confirmed_at: now,
            probed: None,
            retry_at: now,
            event_batches: 0,
            pause_retries: 0,
            breaks: 0,
            recovering_until: now,
        }
    }

    fn check(&mut self, progress: FeedProgress, now: Instant) -> Option<IdleRequest> {
        if std::mem::replace(&mut self.breaks, progress.breaks) != progress.breaks {
            self.recovering_until = now + self.check_interval * RECOVERY_CHECKS;
        }
        if progress.position >= self.probed {
            self.pause_retries = 0;
        }
        if progress.position.is_none() || progress.position != self.confirmed.position {
            self.confirm(progress, now);
            return None;
        }
        let is_recovering = now < self.recovering_until;
        let has_paused = progress.event_batches != self.event_batches || self.pause_retries > 0;
        let checks = match (has_paused, is_recovering) {
            (true, _) => PAUSE_CHECKS,
            (false, true) => CATCH_UP_CHECKS,
            (false, false) => IDLE_CHECKS,
        };
        if now < self.retry_at.max(self.confirmed_at + self.check_interval * checks) {
            return None;
        }
        Some(if has_paused || is_recovering || self.may_be_stuck(progress) {
            IdleRequest::CatchUp
        } else {
            IdleRequest::Probe
        })
    }

    /// Whether the main watch owes a bookmark, so that another watch has to look for events. Upstream sends one
    /// every minute, but only once its watch cache has passed the revision at which the watch started.
    fn may_be_stuck(&self, progress: FeedProgress) -> bool {
        let has_fallen_silent = progress.statements > 0 && progress.statements == self.confirmed.statements;
        has_fallen_silent || progress.position < self.probed
    }

    /// Records a probe's revision, or its failure.
    fn on_response(&mut self, revision: Option<ResourceVersion>, progress: FeedProgress, now: Instant) {
        if revision.is_some() {
            self.probed = revision;
            let is_new_pause =
                std::mem::replace(&mut self.event_batches, progress.event_batches) != progress.event_batches;
            self.pause_retries =
                if is_new_pause { PAUSE_RETRIES } else { self.pause_retries.saturating_sub(1) };
            self.confirm(progress, now);
        } else {
            self.retry_at = now + self.check_interval * RETRY_CHECKS;
        }
    }

    fn confirm(&mut self, progress: FeedProgress, now: Instant) {
        self.confirmed = progress;
        self.confirmed_at = now;
    }
}

#[cfg(test)]
mod tests {
    use super::IdleRequest::{CatchUp, Probe};
    use super::*;

    const CHECK_SECONDS: u64 = 5;

    /// A feed of a quiet resource at an apiserver whose watch cache advances only with a consistent list.
    struct ScriptedFeed {
        progress: FeedProgress,
        has_bookmarks: bool,
        has_etcd: bool,
        has_catch_ups: bool,
        /// Whether other resources are written once a second.
        has_writes: bool,
    }

    impl ScriptedFeed {
        fn healthy() -> Self {
            let progress =
                FeedProgress { position: Some(ResourceVersion::new(1)), ..FeedProgress::default() };
            Self { progress, has_bookmarks: true, has_etcd: true, has_catch_ups: true, has_writes: true }
        }

        /// Returns the requests with their times, in seconds from the first check.
        fn run(&mut self, seconds: u64) -> Vec<(u64, IdleRequest)> {
            let started = Instant::now();
            let mut schedule = IdleSchedule::new(Duration::from_secs(CHECK_SECONDS), started);
            let mut cached = self.progress.position;
            let mut requests = Vec::new();
            for second in (0..seconds).filter(|second| second.is_multiple_of(CHECK_SECONDS)) {
                let now = started + Duration::from_secs(second);
                if self.has_bookmarks && second.is_multiple_of(60) {
                    self.on_bookmark(cached);
                }
                let Some(request) = schedule.check(self.progress, now) else { continue };
                requests.push((second, request));
                if self.has_writes && self.has_etcd {
                    cached = Some(ResourceVersion::new(second));
                }
                schedule.on_response(cached.filter(|_| self.has_etcd), self.progress, now);
                if request == CatchUp && self.has_catch_ups {
                    self.on_bookmark(cached);
                }
            }
            requests
        }

        fn on_bookmark(&mut self, revision: Option<ResourceVersion>) {
            self.progress.position = revision;
            self.progress.statements += 1;
        }
    }

    #[test]
    fn an_idle_feed_advances_with_one_probe_in_two_minutes() {
        let mut feed = ScriptedFeed::healthy();
        let expected: Vec<_> = (0..30).map(|round| (75 + 120 * round, Probe)).collect();
        assert_eq!(feed.run(3_601), expected);
        assert_eq!(feed.progress.position, Some(ResourceVersion::new(3_555)));
    }

    #[test]
    fn a_cluster_without_writes_is_probed_every_75_seconds() {
        let mut feed = ScriptedFeed { has_writes: false, ..ScriptedFeed::healthy() };
        assert_eq!(feed.run(240), [(75, Probe), (150, Probe), (225, Probe)]);
    }

    #[test]
    fn a_failed_probe_is_repeated_after_ten_seconds() {
        let mut feed = ScriptedFeed { has_etcd: false, ..ScriptedFeed::healthy() };
        assert_eq!(feed.run(100), [(75, Probe), (85, Probe), (95, Probe)]);
    }

    #[test]
    fn a_watch_without_bookmarks_is_backed_by_catch_ups() {
        let mut feed = ScriptedFeed { has_bookmarks: false, ..ScriptedFeed::healthy() };
        assert_eq!(feed.run(240), [(75, Probe), (150, CatchUp), (230, CatchUp)]);
    }

    #[test]
    fn a_watch_that_falls_silent_is_backed_by_the_first_probe() {
        let mut feed = ScriptedFeed { has_bookmarks: false, ..ScriptedFeed::healthy() };
        feed.progress.statements = 1;
        assert_eq!(feed.run(100), [(75, CatchUp)]);
    }

    #[test]
    fn a_feed_catches_up_once_when_its_events_pause() {
        let mut feed = ScriptedFeed::healthy();
        feed.progress.event_batches = 7;
        assert_eq!(feed.run(100), [(15, CatchUp), (95, Probe)]);
    }

    #[test]
    fn the_catch_up_of_a_pause_is_repeated_twice_if_it_hangs_too() {
        let mut feed = ScriptedFeed { has_bookmarks: false, has_catch_ups: false, ..ScriptedFeed::healthy() };
        feed.progress.event_batches = 7;
        assert_eq!(feed.run(130), [15, 30, 45, 120].map(|second| (second, CatchUp)));
    }

    #[test]
    fn a_feed_catches_up_often_for_three_minutes_after_a_break() {
        let mut feed = ScriptedFeed::healthy();
        feed.progress.breaks = 1;
        let mut expected: Vec<_> = (0..7).map(|round| (20 + 25 * round, CatchUp)).collect();
        expected.push((250, Probe));
        assert_eq!(feed.run(300), expected);
    }
}
