//! Decides when a watch has silently stopped. The caller supplies the time.
//!
//! A gateway can send each request of one connection to another apiserver. Pings and probes then succeed while a
//! watch hangs at an apiserver that has lost etcd, and a quiet resource looks the same. Only a second watch, a
//! catch-up, tells the two apart. The first watch has stopped if
//!
//! * the catch-up delivers an event that the first watch has not, and that watch then stands still. A bookmark is no
//!   evidence, since a healthy watch gets its own only once a minute. Nor is the event alone: on a busy resource a
//!   catch-up often just wins the race.
//! * the catch-up gets 410, and the first watch has owed a bookmark for over a minute. The 410 alone is no evidence,
//!   since the catch-up may have reached an apiserver that has just restarted, and a new watch would end in a relist.
//!   Nor is a 410 from etcd: a kind without a watch cache owes no bookmark.
//!
//! [`PauseSchedule`] says when to send a catch-up, and [`Silence`] judges its result.
//!
//! Reopening watches whenever the address becomes ready again would be simpler, but each flap would reopen all of them.

use std::time::Duration;

use tokio::time::Instant;
use weir_core::ResourceVersion;

/// How long a watch may stand still behind an event that a catch-up has delivered.
const EVENT_TIMEOUT: Duration = Duration::from_secs(5);
/// A healthy watch reaches the revision of a probe with its next bookmark, which upstream sends every minute.
const BOOKMARK_TIMEOUT: Duration = Duration::from_secs(70);

/// The catch-ups of one pause. A gateway may send a catch-up to the broken apiserver too, so it is repeated.
const MAX_CATCH_UPS: u32 = 3;

/// Schedules the catch-ups that check a watch whose events have paused.
#[derive(Clone, Copy, Debug)]
pub struct PauseSchedule {
    pause: Duration,
    due: Option<Instant>,
    /// The catch-ups since the last event.
    catch_ups: u32,
}

impl PauseSchedule {
    /// The time from a watch's last event to the first catch-up, and from each catch-up to the next.
    pub const PAUSE: Duration = Duration::from_secs(15);

    /// Creates the schedule of a watch without events. Only tests pass another `pause` than [`Self::PAUSE`].
    pub fn new(pause: Duration) -> Self {
        Self { pause, due: None, catch_ups: 0 }
    }

    /// The watch has delivered an event other than a bookmark.
    pub fn on_event(&mut self, now: Instant) {
        self.due = Some(now + self.pause);
        self.catch_ups = 0;
    }

    /// The catch-up that was due has been made.
    pub fn on_catch_up(&mut self, now: Instant) {
        self.catch_ups += 1;
        self.due = (self.catch_ups < MAX_CATCH_UPS).then_some(now + self.pause);
    }

    /// The reader has reached the revision of its last probe, so a catch-up need not be repeated.
    pub fn on_caught_up(&mut self) {
        self.due = self.due.filter(|_| self.catch_ups == 0);
    }

    /// The time of the next catch-up.
    pub fn due(&self) -> Option<Instant> {
        self.due
    }
}

/// The evidence about one watch.
#[derive(Clone, Copy, Debug, Default)]
pub struct Silence {
    /// The revision that the watch itself has reached.
    position: ResourceVersion,
    /// The newest event of a catch-up above `position`, and since when the watch has stood still behind such an event.
    missed_event: Option<(ResourceVersion, Instant)>,
    /// The oldest probe above `position`, and its time.
    missed_probe: Option<(ResourceVersion, Instant)>,
    /// When a catch-up got a 410 that the watch cannot excuse.
    expired_at: Option<Instant>,
}

impl Silence {
    /// The evidence about a watch that starts after `position`.
    pub fn after(position: ResourceVersion) -> Self {
        Self { position, ..Self::default() }
    }

    /// The watch has delivered an event or a bookmark. An apiserver without etcd repeats its last bookmark, which
    /// changes nothing.
    pub fn on_progress(&mut self, position: ResourceVersion, now: Instant) {
        if position <= self.position {
            return;
        }
        let is_missed = |(revision, _): &(ResourceVersion, Instant)| *revision > position;
        *self = Self {
            position,
            missed_event: self.missed_event.filter(is_missed).map(|(revision, _)| (revision, now)),
            missed_probe: self.missed_probe.filter(is_missed),
            expired_at: None,
        };
    }

    /// A probe has returned upstream's revision.
    pub fn on_probe(&mut self, revision: ResourceVersion, now: Instant) {
        if revision > self.position {
            self.missed_probe.get_or_insert((revision, now));
        }
    }

    /// A catch-up has delivered an event.
    pub fn on_catch_up_event(&mut self, revision: ResourceVersion, now: Instant) {
        if revision > self.position {
            let (newest, _) = self.missed_event.get_or_insert((revision, now));
            *newest = revision.max(*newest);
        }
    }

    /// A catch-up has got 410 from a watch cache.
    pub fn on_catch_up_expired(&mut self, now: Instant) {
        if self.missed_probe.is_some_and(|(_, probed_at)| now - probed_at >= BOOKMARK_TIMEOUT) {
            self.expired_at = Some(now);
        }
    }

    /// The time from which the watch counts as stopped, unless it advances before.
    pub fn deadline(&self) -> Option<Instant> {
        self.expired_at.or(self.missed_event.map(|(_, since)| since + EVENT_TIMEOUT))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_pause_gets_three_catch_ups_unless_one_reaches_its_probe() {
        let start = Instant::now();
        for (has_caught_up, expected) in [(false, &[15, 30, 45][..]), (true, &[15])] {
            let mut schedule = PauseSchedule::new(PauseSchedule::PAUSE);
            assert_eq!(schedule.due(), None);
            schedule.on_event(start);
            schedule.on_caught_up();
            let catch_ups = std::iter::from_fn(|| {
                let due = schedule.due()?;
                schedule.on_catch_up(due);
                if has_caught_up {
                    schedule.on_caught_up();
                }
                Some((due - start).as_secs())
            });
            assert_eq!(catch_ups.take(10).collect::<Vec<_>>(), expected);
        }
    }

    fn rv(number: u64) -> ResourceVersion {
        ResourceVersion::new(number)
    }

    #[test]
    fn a_watch_has_stopped_only_if_it_stands_still_behind_an_event() {
        let start = Instant::now();
        let mut silence = Silence::after(rv(10));
        silence.on_catch_up_event(rv(10), start);
        assert_eq!(silence.deadline(), None);
        silence.on_catch_up_event(rv(12), start);
        silence.on_catch_up_event(rv(14), start + SECOND);
        silence.on_progress(rv(10), start + 2 * SECOND);
        assert_eq!(silence.deadline(), Some(start + 5 * SECOND), "a repeated bookmark is no progress");
        silence.on_progress(rv(12), start + 3 * SECOND);
        assert_eq!(silence.deadline(), Some(start + 8 * SECOND), "a slow watch gets more time");
        silence.on_progress(rv(14), start + 4 * SECOND);
        assert_eq!(silence.deadline(), None);
    }

    #[test]
    fn a_410_counts_only_against_a_watch_that_owes_a_bookmark() {
        let start = Instant::now();
        let later = start + 75 * SECOND;
        for (position, expired_at, has_stopped) in [(10, start, false), (20, later, false), (19, later, true)]
        {
            let mut silence = Silence::after(rv(10));
            silence.on_probe(rv(20), start);
            silence.on_progress(rv(position), start);
            silence.on_probe(rv(30), expired_at);
            silence.on_catch_up_expired(expired_at);
            assert_eq!(silence.deadline().is_some(), has_stopped, "{position}");
        }
    }
}
