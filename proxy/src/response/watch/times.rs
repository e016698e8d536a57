//! Bookmark and deadline times for watches, rounded to shared one-second buckets like upstream's bookmarks.

use std::time::Duration;

use tokio::time::Instant;

use crate::buckets::{BUCKET, bucket};

/// The interval between bookmarks.
pub(super) const BOOKMARK_INTERVAL: Duration = Duration::from_secs(60);
/// The least age at which a long watch joins its connection's bookmarks. Except after a streaming list, upstream
/// sends none in the first minute, so a client that reads for a moment expects none.
const MIN_FIRST_BOOKMARK: Duration = Duration::from_secs(10);
/// How long before a short watch's deadline its last bookmark is due, rounded up to the next bucket.
const BOOKMARK_BEFORE_END: Duration = Duration::from_secs(2);
/// Shorter watches end exactly on time, because their clients would notice a second. Informers request five
/// to ten minutes.
const EXACT_BELOW: Duration = Duration::from_secs(240);

/// The times of one watch. A write costs the same for one bookmark as for many, so a long watch's bookmarks join
/// those of its connection, and its own end.
#[derive(Debug)]
pub(super) struct WatchTimes {
    pub(super) end: Instant,
    /// No bookmark is due after this time.
    last_bookmark: Instant,
    /// The next time at which the watches of the connection have a bookmark.
    shared_bookmark: Instant,
}

impl WatchTimes {
    /// The times of a watch that starts now, on a connection from `connected_at`.
    pub(super) fn new(requested_end: Instant, connected_at: Instant) -> Self {
        let now = Instant::now();
        let is_short = requested_end < now + EXACT_BELOW;
        let (end, last_bookmark) = match is_short {
            true => (requested_end, requested_end.checked_sub(BOOKMARK_BEFORE_END).unwrap_or(now)),
            false => (bucket(requested_end), bucket(requested_end)),
        };
        let phase = (bucket(now) - bucket(connected_at)).as_secs() % BOOKMARK_INTERVAL.as_secs();
        let mut shared_bookmark = bucket(now) + BOOKMARK_INTERVAL - Duration::from_secs(phase);
        if is_short || shared_bookmark < now + MIN_FIRST_BOOKMARK {
            shared_bookmark += BOOKMARK_INTERVAL;
        }
        Self { end, last_bookmark, shared_bookmark }
    }

    /// Whether a bookmark is one of those of each minute, as opposed to the one before the end.
    pub(super) fn is_periodic(&self, due: Instant) -> bool {
        due < self.last_bookmark
    }

    /// When the next bookmark is due, if ever.
    pub(super) fn next_bookmark(&mut self) -> Option<Instant> {
        let now = Instant::now();
        while self.shared_bookmark <= now {
            self.shared_bookmark += BOOKMARK_INTERVAL;
        }
        let regular = self.shared_bookmark.min(now + BOOKMARK_INTERVAL);
        (self.last_bookmark > now).then(|| bucket(regular.min(self.last_bookmark + BUCKET)).min(self.end))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn watches_started_within_ten_seconds_share_at_most_eleven_buckets() {
        let (mut ends, mut bookmarks) = (BTreeSet::new(), BTreeSet::new());
        for _ in 0..1_000 {
            let now = Instant::now();
            let [soon, late] = [30, 300].map(|seconds| now + Duration::from_secs(seconds));
            let [mut short, mut long] = [soon, late].map(|end| WatchTimes::new(end, now));
            assert_eq!(short.end, soon);
            assert!(long.end <= late && late - long.end < Duration::from_secs(1));
            assert!(
                short
                    .next_bookmark()
                    .is_some_and(|due| (BUCKET..BOOKMARK_BEFORE_END).contains(&(soon - due)))
            );
            ends.insert(long.end);
            bookmarks.insert(long.next_bookmark().unwrap());
            tokio::time::advance(Duration::from_millis(10)).await;
        }
        assert!(ends.len() <= 11 && bookmarks.len() <= 11, "{ends:?} {bookmarks:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn bookmarks_come_at_the_whole_minutes_of_the_connection_and_at_the_end() {
        for (start, expected) in [
            (0, &[60, 120, 180, 240, 300][..]),
            (7, &[60, 120, 180, 240, 300, 307]),
            (659, &[719, 720, 780, 840, 900, 959]),
        ] {
            let connected_at = bucket(Instant::now() + BUCKET);
            tokio::time::sleep_until(connected_at + Duration::from_millis(1_000 * start + 500)).await;
            let mut times = WatchTimes::new(Instant::now() + Duration::from_secs(300), connected_at);
            let mut seconds = Vec::new();
            while let Some(due) = times.next_bookmark() {
                tokio::time::sleep_until(due).await;
                seconds.push((due - connected_at).as_secs());
            }
            assert_eq!(seconds, expected);
        }
    }
}
