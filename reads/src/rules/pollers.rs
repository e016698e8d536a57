//! Tells the pollers of Events from people.
//!
//! A proof for Events takes until the next one is written, or until a comparison. Job runners poll every few seconds for
//! each of their pods, and lose nothing by that wait. A person does, so only a user who keeps reading a namespace waits.
//! Even so, a read waits only if an Event is likely to come, or if other reads are likely to share the comparison.
//!
//! `kubectl describe pods` keeps reading too, but sends one list after another. So a long wait that no other read of
//! the user has shared earns direct reads, unless the user also polls with `NotOlderThan`, as Airflow does and kubectl does not.

use std::num::NonZeroUsize;
use std::time::Duration;

use lru::LruCache;
use tokio::time::Instant;

use super::credit::Credit;
use super::scans::{EVENTS_OF_MAX_INTERVAL, LastReads, comparison_interval, next_event_wait};
use super::threshold::{ReadTimes, Threshold};

/// The reads of one namespace that make a user a poller.
pub const POLLS: Threshold = Threshold { count: 3, period: Duration::from_secs(10) };
/// The most tracked readers, at about 200 bytes each. The least recent is evicted.
const MAX_READERS: NonZeroUsize = NonZeroUsize::new(4_096).expect("not zero");

/// The recent readers of one mirror, by a hash of the user and the namespace.
#[derive(Debug)]
pub struct Pollers {
    readers: LruCache<u64, Reader>,
    last_reads: LastReads,
}

/// A read that is [worth a proof](super::Scan::is_worth_a_proof).
#[derive(Clone, Copy, Debug)]
pub struct PollerRead {
    /// A hash of the user and the namespace.
    pub poller: u64,
    /// A hash of the namespace.
    pub namespace: u64,
    /// The Events in the namespace.
    pub events: usize,
    /// Whether an Event has been written so recently that another is likely.
    pub expects_event: bool,
    /// See [`is_poll`](super::is_poll).
    pub is_poll: bool,
}

#[derive(Debug, Default)]
struct Reader {
    reads: ReadTimes,
    waiting: usize,
    /// Whether two reads have waited together since none was waiting.
    has_shared: bool,
    /// Whether it sends `NotOlderThan` reads, which a comparison serves too.
    has_polled: bool,
    credit: Credit,
}

impl Default for Pollers {
    fn default() -> Self {
        Self { readers: LruCache::sparse(MAX_READERS), last_reads: LastReads::default() }
    }
}

impl Pollers {
    /// Records a read that needs a proof, and returns whether it waits for one instead of going upstream. Each such
    /// wait needs a call of [`Self::end_wait`].
    pub fn record(&mut self, read: PollerRead, now: Instant) -> bool {
        let pause = self.last_reads.record(read.namespace, now);
        let is_shared = read.is_poll || pause.is_some_and(|pause| pause <= comparison_interval(read.events));
        let reader = self.readers.get_or_insert_mut(read.poller, Reader::default);
        if !POLLS.record(&mut reader.reads, now) {
            reader.credit = Credit::default();
            reader.has_polled = false;
            return false;
        }
        if !(is_shared || reader.has_polled || read.expects_event) || reader.credit.spend() {
            return false;
        }
        reader.has_shared = reader.waiting > 0;
        reader.waiting += 1;
        true
    }

    /// Records a `NotOlderThan` read that needs no proof.
    pub fn record_poll(&mut self, key: u64, now: Instant) {
        let reader = self.readers.get_or_insert_mut(key, Reader::default);
        POLLS.record(&mut reader.reads, now);
        reader.has_polled = true;
        reader.credit = Credit::default();
    }

    /// Records the end of a wait that took so long.
    ///
    /// If the reader was evicted during the wait and its key has returned, this ends a wait of the new reader early, and
    /// that wait's own end is ignored. So a few reads may go upstream instead of waiting, or the reverse. A reader never
    /// counts more waits than are under way, so its count returns to zero.
    pub fn end_wait(&mut self, read: PollerRead, waited: Duration) {
        let Some(reader) = self.readers.peek_mut(&read.poller).filter(|reader| reader.waiting > 0) else {
            return;
        };
        reader.waiting -= 1;
        if reader.has_shared {
            reader.credit.on_shared_wait();
        } else if waited >= long_wait(read.events) {
            reader.credit.on_useless_wait();
        }
    }
}

/// A wait from which a person would rather have had a direct read: one that no Event has ended, or half of the longest.
fn long_wait(events: usize) -> Duration {
    next_event_wait(events.min(EVENTS_OF_MAX_INTERVAL / 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// A read of a large namespace in a cluster whose pods are starting.
    fn read(poller: u64) -> PollerRead {
        PollerRead { poller, namespace: 0, events: 10_000, expects_event: true, is_poll: false }
    }

    #[test]
    fn without_new_events_a_read_waits_only_if_it_is_likely_to_share_the_comparison() {
        for (events, millis, is_poll, waits) in [
            (10_000, 1_000, false, true),
            (10_000, 1_001, false, false),
            (500, 50, false, true),
            (500, 51, false, false),
            (500, 3_000, true, true),
        ] {
            let mut pollers = Pollers::default();
            let start = Instant::now();
            let quiet = PollerRead { events, is_poll, expects_event: false, ..read(1) };
            let third =
                [0, 1, 2].map(|turn| pollers.record(quiet, start + Duration::from_millis(turn * millis)))[2];
            assert_eq!(third, waits, "{events} Events, every {millis} ms");
        }
    }

    #[test]
    fn only_the_third_read_within_ten_seconds_waits() {
        let mut pollers = Pollers::default();
        let mut now = Instant::now();
        for (pause, waits) in [(0, false), (6, false), (6, false), (3, true), (3, true), (8, false)] {
            now += pause * SECOND;
            assert_eq!(pollers.record(read(1), now), waits);
            if waits {
                pollers.end_wait(read(1), Duration::ZERO);
            }
        }
        assert!(!pollers.record(read(2), now), "another user or namespace");
    }

    #[test]
    fn the_rare_consistent_reads_of_a_user_who_polls_always_wait() {
        let mut pollers = Pollers::default();
        let mut now = Instant::now();
        for _ in 0..10 {
            pollers.record_poll(1, now);
            pollers.record_poll(1, now);
            assert!(pollers.record(PollerRead { expects_event: false, ..read(1) }, now));
            pollers.end_wait(read(1), SECOND);
            now += SECOND + POLLS.period / 2;
        }
    }

    #[test]
    fn reads_in_a_row_seldom_wait_and_concurrent_ones_always() {
        let mut pollers = Pollers::default();
        let mut now = Instant::now();
        let mut waited = Vec::new();
        for number in 1..=100 {
            if pollers.record(read(1), now) {
                waited.push(number);
                now += SECOND;
                pollers.end_wait(read(1), SECOND);
            }
        }
        assert_eq!(waited, [3, 6, 15, 48]);

        assert_eq!([(); 3].map(|()| pollers.record(read(2), now)), [false, false, true]);
        for _ in 0..100 {
            now += SECOND;
            assert!(pollers.record(read(2), now));
            pollers.end_wait(read(2), SECOND);
        }
    }

    /// Pollers that have evicted the reader 0 during its wait.
    fn with_evicted_wait(now: Instant) -> Pollers {
        let mut pollers = Pollers::default();
        assert_eq!([(); 3].map(|()| pollers.record(read(0), now)), [false, false, true]);
        for key in 1..=MAX_READERS.get() as u64 {
            pollers.record(read(key), now);
        }
        pollers
    }

    #[test]
    fn a_wait_that_outlasts_its_reader_ends_one_wait_of_the_next_reader() {
        let now = Instant::now();
        let mut pollers = with_evicted_wait(now);
        let direct_reads =
            |pollers: &mut Pollers| (0..100).take_while(|_| !pollers.record(read(0), now)).count();
        assert_eq!(direct_reads(&mut pollers), 2);
        pollers.end_wait(read(0), SECOND);
        pollers.end_wait(read(0), SECOND);
        assert_eq!(direct_reads(&mut pollers), 2, "the credit of one useless wait");
        pollers.end_wait(read(0), SECOND);
        assert_eq!(direct_reads(&mut pollers), 8, "no wait was left to share the last one");
    }

    #[test]
    fn a_wait_that_outlasts_its_reader_earns_nothing_if_the_next_reader_does_not_wait() {
        let now = Instant::now();
        let mut pollers = with_evicted_wait(now);
        assert_eq!([(); 2].map(|()| pollers.record(read(0), now)), [false, false]);
        pollers.end_wait(read(0), SECOND);
        assert!(pollers.record(read(0), now));
    }
}
