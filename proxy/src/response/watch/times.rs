//! Bookmark and deadline times for watches, rounded to shared one-second buckets like upstream's bookmarks.

use std::time::Duration;

use tokio::time::Instant;

use crate::buckets::{BUCKET, bucket};

/// The interval between bookmarks.
const BOOKMARK_INTERVAL: Duration = Duration::from_secs(60);
/// How long before the deadline the last bookmark is due, rounded up to the next bucket.
const BOOKMARK_BEFORE_END: Duration = Duration::from_secs(2);
/// Shorter watches end exactly on time, because their clients would notice a second. Informers request five
/// to ten minutes.
const EXACT_BELOW: Duration = Duration::from_secs(240);

/// Rounds a long watch's deadline down to its bucket.
pub(super) fn end(requested: Instant) -> Instant {
    if requested < Instant::now() + EXACT_BELOW { requested } else { bucket(requested) }
}

/// When the next bookmark is due for a watch that ends at `end`, if ever.
pub(super) fn bookmark(end: Instant) -> Option<Instant> {
    let now = Instant::now();
    let last = end.checked_sub(BOOKMARK_BEFORE_END).filter(|last| *last > now)?;
    Some(bucket((last + BUCKET).min(now + BOOKMARK_INTERVAL)))
}

/// The start of the next bucket.
pub(super) fn next_bucket() -> Instant {
    bucket(Instant::now() + BUCKET)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::buckets::ORIGIN;

    #[tokio::test(start_paused = true)]
    async fn watches_started_within_ten_seconds_share_at_most_eleven_buckets() {
        // Another test's clock may be ahead.
        tokio::time::sleep_until(*ORIGIN).await;
        let (mut ends, mut bookmarks) = (BTreeSet::new(), BTreeSet::new());
        for _ in 0..1_000 {
            let [soon, late] = [30, 300].map(|seconds| Instant::now() + Duration::from_secs(seconds));
            assert_eq!(end(soon), soon);
            assert!(end(late) <= late && late - end(late) < Duration::from_secs(1));
            assert!(bookmark(soon).is_some_and(|due| (BUCKET..BOOKMARK_BEFORE_END).contains(&(soon - due))));
            ends.insert(end(late));
            bookmarks.insert(bookmark(late).unwrap());
            tokio::time::advance(Duration::from_millis(10)).await;
        }
        assert!(ends.len() <= 11 && bookmarks.len() <= 11, "{ends:?} {bookmarks:?}");
    }
}
