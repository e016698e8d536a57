//! Probes upstream while a feed's position stands still.
//!
//! An instance that has lost etcd keeps its watches open, and only a consistent list reveals it. The list also
//! brings the instance's watch cache to the current revision. The next bookmark carries that revision, which
//! keeps the feed and its watchers clear of compaction without a catch-up watch.
//!
//! Behind one address, a probe may reach another apiserver than the watch, whose bookmarks then stay behind. The feed
//! follows such a probe with a catch-up. [`PauseSchedule`] adds catch-ups when the feed's events pause.
//!
//! However many clients watch it, a mirror without events costs:
//!
//! | Case | Requests |
//! |---|---|
//! | the probe reaches the watch's apiserver | one in 75 to 120 s |
//! | it reaches another one, or bookmarks are missing | two in 80 s |
//! | a pause begins | two, and twice again if the catch-up does not reach its probe |
//! | for 3 minutes after a break in contact | two in 25 s |
//!
//! `restarts` catches up more often while an instance is away.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use weir_core::ResourceVersion;
use weir_upstream::PauseSchedule;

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
pub(super) const PAUSE_CHECKS: u32 = 3;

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
    /// The feed's count of event batches at the last check.
    event_batches: u64,
    pause: PauseSchedule,
    breaks: u64,
    recovering_until: Instant,
}

/// Runs the schedule until dropped. `check_interval` scales all of its periods.
pub(super) async fn probe_while_idle(feed: &FeedHandle, check_interval: Duration) {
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
            pause: PauseSchedule::new(check_interval * PAUSE_CHECKS),
            breaks: 0,
            recovering_until: now,
        }
    }

    fn check(&mut self, progress: FeedProgress, now: Instant) -> Option<IdleRequest> {
        if std::mem::replace(&mut self.breaks, progress.breaks) != progress.breaks {
            self.recovering_until = now + self.check_interval * RECOVERY_CHECKS;
        }
        if progress.position >= self.probed {
            self.pause.on_caught_up();
        }
        if std::mem::replace(&mut self.event_batches, progress.event_batches) != progress.event_batches {
            self.pause.on_event(now);
        }
        if progress.position.is_none() || progress.position != self.confirmed.position {
            self.confirm(progress, now);
            return None;
        }
        let is_recovering = now < self.recovering_until;
        let has_paused = self.has_paused(now);
        let checks = if is_recovering { CATCH_UP_CHECKS } else { IDLE_CHECKS };
        let is_idle = now >= self.confirmed_at + self.check_interval * checks;
        if now < self.retry_at || !(has_paused || is_idle) {
            return None;
        }
        Some(if has_paused || is_recovering || self.may_be_stuck(progress) {
            IdleRequest::CatchUp
        } else {
            IdleRequest::Probe
        })
    }

    fn has_paused(&self, now: Instant) -> bool {
        self.pause.due().is_some_and(|due| due <= now)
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
            if self.has_paused(now) {
                self.pause.on_catch_up(now);
            }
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
