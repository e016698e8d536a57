//! Tells the pollers of Events from people.
//!
//! A proof for Events takes until the next one is written, or up to a second. Job runners poll every few seconds for
//! each of their pods, and lose nothing by that wait. A person does, so only a user who keeps reading a namespace waits.
//!
//! `kubectl describe pods` keeps reading too, but sends one list after another. So a long wait that no other read of
//! the user has shared earns direct reads, unless the user also polls with `NotOlderThan`, as Airflow does and kubectl does not.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use lru::LruCache;
use parking_lot::Mutex;
use tokio::time::Instant;

/// A poller makes this many reads within `PERIOD`.
const READS: usize = 3;
const PERIOD: Duration = Duration::from_secs(10);
/// A wait from which a person would rather have had a direct read.
const LONG_WAIT: Duration = Duration::from_millis(300);
/// The most direct reads that one useless wait earns. Each further one earns four times as many as the last.
const MAX_EARNED: u32 = 128;
/// The most tracked readers, at about 150 bytes each. The least recent is evicted.
const MAX_READERS: NonZeroUsize = NonZeroUsize::new(4_096).expect("not zero");

/// The recent readers of one mirror, by a hash of the user and the namespace.
#[derive(Debug)]
pub struct Pollers(Mutex<LruCache<u64, Arc<Mutex<Reader>>>>);

#[derive(Debug, Default)]
struct Reader {
    /// The times of the latest reads, oldest first.
    reads: [Option<Instant>; READS],
    waiting: usize,
    /// Whether two reads have waited together since none was waiting.
    has_shared: bool,
    /// The reads that still go upstream at once.
    credit: u32,
    /// The credit that the last useless wait earned.
    earned: u32,
}

/// A poller's wait for a proof. It ends when it is dropped.
#[derive(Debug)]
pub struct PollerWait {
    reader: Arc<Mutex<Reader>>,
    started: Instant,
}

impl Default for Pollers {
    fn default() -> Self {
        Self(Mutex::new(LruCache::sparse(MAX_READERS)))
    }
}

impl Pollers {
    /// Records a read that needs a proof. `None` if it should go upstream instead.
    pub fn record(&self, key: u64) -> Option<PollerWait> {
        let now = Instant::now();
        let shared = self.0.lock().get_or_insert(key, Arc::default).clone();
        let mut reader = shared.lock();
        reader.add_read(now);
        if reader.reads[0].is_none_or(|oldest| now - oldest > PERIOD) {
            (reader.credit, reader.earned) = (0, 0);
            return None;
        }
        if reader.credit > 0 {
            reader.credit -= 1;
            return None;
        }
        reader.has_shared = reader.waiting > 0;
        reader.waiting += 1;
        Some(PollerWait { reader: shared.clone(), started: now })
    }

    /// Records a `NotOlderThan` read that needs no proof.
    pub fn record_poll(&self, key: u64) {
        let shared = self.0.lock().get_or_insert(key, Arc::default).clone();
        let mut reader = shared.lock();
        reader.add_read(Instant::now());
        (reader.credit, reader.earned) = (0, 0);
    }
}

impl Reader {
    fn add_read(&mut self, now: Instant) {
        self.reads[0] = Some(now);
        self.reads.rotate_left(1);
    }
}

impl Drop for PollerWait {
    fn drop(&mut self) {
        let mut reader = self.reader.lock();
        reader.waiting -= 1;
        if reader.has_shared {
            reader.earned = 0;
        } else if self.started.elapsed() >= LONG_WAIT {
            reader.earned = (4 * reader.earned).clamp(2, MAX_EARNED);
            reader.credit = reader.earned;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_the_third_read_within_ten_seconds_waits() {
        let pollers = Pollers::default();
        for (pause, waits) in [(0, false), (6, false), (6, false), (3, true), (3, true), (8, false)] {
            sleep(Duration::from_secs(pause)).await;
            assert_eq!(pollers.record(1).is_some(), waits);
        }
        assert!(pollers.record(2).is_none(), "another user or namespace");
    }

    #[tokio::test(start_paused = true)]
    async fn the_rare_consistent_reads_of_a_user_who_polls_always_wait() {
        let pollers = Pollers::default();
        for _ in 0..10 {
            pollers.record_poll(1);
            pollers.record_poll(1);
            let wait = pollers.record(1).unwrap();
            sleep(Duration::from_secs(1)).await;
            drop(wait);
            sleep(PERIOD / 2).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn reads_in_a_row_seldom_wait_and_concurrent_ones_always() {
        let pollers = Pollers::default();
        let mut waited = Vec::new();
        for read in 1..=100 {
            if let Some(_wait) = pollers.record(1) {
                waited.push(read);
                sleep(Duration::from_secs(1)).await;
            }
        }
        assert_eq!(waited, [3, 6, 15, 48]);

        let mut last = [(); READS].map(|()| pollers.record(2)).into_iter().flatten().next();
        for _ in 0..100 {
            sleep(Duration::from_secs(1)).await;
            last = last.and(Some(pollers.record(2).unwrap()));
        }
        assert!(last.is_some());
    }
}
