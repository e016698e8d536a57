//! How current each input is, and when to probe it. The caller supplies the time.
//!
//! A probe is a consistent list, which returns the cluster's revision and brings the resource's watch cache to
//! it. The input is current as of the probe once weir has applied its watch up to that revision. A quiet watch
//! gets there with upstream's next bookmark, within 62 s, or in about a second with a catch-up watch.
//!
//! The local authorizer's *inputs* are weir's copies of the RBAC objects, service accounts and pods. The
//! watches that update them can lag without a sign: behind a backlog, or at an apiserver that has lost etcd.
//! Each input has its own probe, because each has its own watch cache at the apiserver. A proxy that keeps a
//! copy of the pods for this purpose receives every pod event.
//!
//! A new request is decided locally only if the inputs were current within `REQUEST_LIMIT`. Keeping them that
//! current costs requests, so while clients send fewer requests than that would cost, each request is
//! reviewed instead. The check of open watches accepts inputs that were current within `WATCH_LIMIT`.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;
use weir_core::ResourceVersion;

/// New requests are decided only by inputs that are younger than this.
pub(in crate::auth) const REQUEST_LIMIT: Duration = Duration::from_secs(15);
/// The age from which frequent requests cause catch-ups. The rest of the limit is the timeout of their watches.
const REQUEST_INTERVAL: Duration = Duration::from_secs(12);
/// A probe and a catch-up for each of six inputs. Fewer requests in an interval are cheaper to review.
const CATCH_UP_COST: usize = 12;
/// The limit and the interval for open watches. Six probes in 75 s are 4.8 requests a minute.
pub(in crate::auth) const WATCH_LIMIT: Duration = Duration::from_secs(150);
const WATCH_INTERVAL: Duration = Duration::from_secs(75);
/// From this age a bookmark may come too late for open watches.
const WATCH_CATCH_UP_AGE: Duration = Duration::from_secs(85);

// The inputs are refreshed before they are too old to decide.
const _: () = assert!(REQUEST_INTERVAL.as_millis() < REQUEST_LIMIT.as_millis());
const _: () = assert!(WATCH_INTERVAL.as_millis() < WATCH_CATCH_UP_AGE.as_millis());
const _: () = assert!(WATCH_CATCH_UP_AGE.as_millis() < WATCH_LIMIT.as_millis());

/// The freshness of one input.
#[derive(Debug, Default)]
pub(in crate::auth) struct Freshness {
    /// The revision up to which all events are in the index.
    applied: ResourceVersion,
    /// The probes that are ahead of `applied`, and when each was sent. None is older than `WATCH_LIMIT`.
    pending: Vec<(ResourceVersion, Instant)>,
    /// The index has every write that was acknowledged before this time.
    current_at: Option<Instant>,
}

/// The requests that the readers send for each input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::auth) enum Probe {
    Plain,
    /// A probe, and a catch-up watch if the input is behind it.
    CatchUp,
}

/// Decides when the inputs are probed.
#[derive(Debug, Default)]
pub(super) struct ProbeSchedule {
    /// The times of the last `CATCH_UP_COST` requests.
    requests: VecDeque<Instant>,
    probed_at: Option<Instant>,
    caught_up_at: Option<Instant>,
}

impl Freshness {
    /// The freshness of an index that holds a consistent list.
    pub(in crate::auth) fn of_list(revision: ResourceVersion, sent_at: Instant) -> Self {
        Self { applied: revision, pending: Vec::new(), current_at: Some(sent_at) }
    }

    pub(in crate::auth) fn applied(&self) -> ResourceVersion {
        self.applied
    }

    /// Records that all events up to `revision` are in the index.
    pub(in crate::auth) fn record_applied(&mut self, revision: ResourceVersion) {
        self.applied = self.applied.max(revision);
        for (_, sent_at) in self.pending.extract_if(.., |(probed, _)| *probed <= self.applied) {
            self.current_at = self.current_at.max(Some(sent_at));
        }
    }

    /// Records that the input had no event beyond `revision` at `sent_at`.
    pub(in crate::auth) fn record_probe(&mut self, revision: ResourceVersion, sent_at: Instant) {
        self.pending.retain(|(_, earlier)| sent_at < *earlier + WATCH_LIMIT);
        self.pending.push((revision, sent_at));
        self.record_applied(self.applied);
    }

    /// The time before which the index has every write.
    pub(super) fn current_at(&self) -> Option<Instant> {
        self.current_at
    }

    /// For how long writes may be missing from the index.
    pub(in crate::auth) fn age(&self, now: Instant) -> Duration {
        age(self.current_at, now)
    }
}

impl ProbeSchedule {
    /// Counts a new request. Returns whether requests are frequent enough to pay for catch-ups.
    pub(super) fn count_request(&mut self, now: Instant) -> bool {
        if self.requests.len() == CATCH_UP_COST {
            self.requests.pop_front();
        }
        self.requests.push_back(now);
        self.requests.len() == CATCH_UP_COST && age(self.requests.front().copied(), now) < REQUEST_INTERVAL
    }

    /// The probe that frequent requests need, given the age of the oldest input.
    pub(super) fn for_requests(&mut self, oldest: Duration, now: Instant) -> Option<Probe> {
        let is_due = oldest.min(age(self.caught_up_at, now)) >= REQUEST_INTERVAL;
        is_due.then(|| self.start(Probe::CatchUp, now))
    }

    /// The probe that open watches need, given the age of the oldest input.
    pub(super) fn for_watches(&mut self, oldest: Duration, now: Instant) -> Option<Probe> {
        let is_due = oldest.min(age(self.probed_at, now)) >= WATCH_INTERVAL;
        is_due
            .then(|| self.start(if oldest < WATCH_CATCH_UP_AGE { Probe::Plain } else { Probe::CatchUp }, now))
    }

    fn start(&mut self, probe: Probe, now: Instant) -> Probe {
        self.probed_at = Some(now);
        if probe == Probe::CatchUp {
            self.caught_up_at = Some(now);
        }
        probe
    }
}

fn age(since: Option<Instant>, now: Instant) -> Duration {
    since.map_or(Duration::MAX, |since| now.saturating_duration_since(since))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn an_input_is_current_as_of_the_last_probe_that_its_watch_has_reached() {
        let start = Instant::now();
        let now = start + 30 * SECOND;
        let mut freshness = Freshness::default();
        for (seconds, revision) in [(0, 10), (10, 20), (20, 30)] {
            freshness.record_probe(ResourceVersion::new(revision), start + seconds * SECOND);
        }
        for (applied, expected) in
            [(9, Duration::MAX), (10, 30 * SECOND), (29, 20 * SECOND), (99, 10 * SECOND)]
        {
            freshness.record_applied(ResourceVersion::new(applied));
            assert_eq!(freshness.age(now), expected, "{applied}");
        }
        freshness.record_probe(ResourceVersion::new(99), now);
        assert_eq!(freshness.age(now), Duration::ZERO);
    }

    #[test]
    fn a_stuck_watch_keeps_only_the_probes_that_could_still_count() {
        let start = Instant::now();
        let mut freshness = Freshness::default();
        for index in 0..100 {
            freshness.record_probe(ResourceVersion::new(1), start + index * REQUEST_INTERVAL);
        }
        assert_eq!(freshness.pending.len(), 13);
    }

    #[test]
    fn requests_cause_no_more_probes_and_catch_ups_than_they_would_cause_reviews() {
        for (period_millis, expected) in [(4_000, 0), (1_100, 0), (500, 8), (40, 9)] {
            let start = Instant::now();
            let mut schedule = ProbeSchedule::default();
            let times =
                (0..100_000).step_by(period_millis).map(|millis| start + Duration::from_millis(millis));
            let probes = times.filter(|now| {
                schedule.count_request(*now) && schedule.for_requests(Duration::MAX, *now).is_some()
            });
            assert_eq!(probes.count(), expected, "{period_millis}");
        }
    }

    #[test]
    fn idle_watches_stay_within_their_limit_with_plain_probes_and_the_latest_bookmarks() {
        let start = Instant::now();
        let mut schedule = ProbeSchedule::default();
        let mut freshness = Freshness::default();
        freshness.record_probe(ResourceVersion::ZERO, start);
        let mut probed_at: Vec<u32> = Vec::new();
        for second in 0..3_600_u32 {
            let now = start + second * SECOND;
            if let Some(&sent) = probed_at.last().filter(|sent| **sent + 62 == second) {
                freshness.record_applied(ResourceVersion::new(u64::from(sent)));
            }
            assert!(freshness.age(now) < WATCH_LIMIT, "{second}");
            // Watches are evaluated every 5 s.
            if second.is_multiple_of(5)
                && let Some(probe) = schedule.for_watches(freshness.age(now), now)
            {
                assert_eq!(probe, Probe::Plain, "{second}");
                freshness.record_probe(ResourceVersion::new(second.into()), now);
                probed_at.push(second);
            }
        }
        assert!(6 * probed_at.len() <= 5 * 60, "at most five requests a minute: {probed_at:?}");
        let later = start + 7_200 * SECOND;
        assert_eq!(schedule.for_watches(freshness.age(later), later), Some(Probe::CatchUp));
    }
}
