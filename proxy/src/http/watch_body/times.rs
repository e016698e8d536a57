//! When a watch is due for a bookmark, and when it ends. Both fall into buckets of one second that all watches share, as
//! upstream's bookmarks do. The wheel is tokio's: 100,000 watches wake it once a second, and the bookmarks of a connection
//! leave in one write.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::Instant;

const BUCKET: Duration = Duration::from_secs(1);
/// How often an open watch is told how far it is.
const BOOKMARK_EVERY: Duration = Duration::from_secs(60);
/// How long before its end it is told once more, or at the next bucket.
const BOOKMARK_BEFORE_END: Duration = Duration::from_secs(2);
/// A shorter watch ends exactly when it has asked to: its client would notice a second. Informers ask for five to ten minutes.
const EXACT_BELOW: Duration = Duration::from_secs(240);

/// Where a bucket begins.
static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// The end of a watch that has asked for this one; never later.
pub(super) fn end(asked: Instant) -> Instant {
    if asked < Instant::now() + EXACT_BELOW { asked } else { bucket(asked) }
}

/// When the next bookmark of a watch with this end is due, if any is.
pub(super) fn bookmark(end: Instant) -> Option<Instant> {
    let now = Instant::now();
    let last = end.checked_sub(BOOKMARK_BEFORE_END).filter(|last| *last > now)?;
    Some(bucket((last + BUCKET).min(now + BOOKMARK_EVERY)))
}

/// The beginning of the next bucket.
pub(super) fn next_bucket() -> Instant {
    bucket(Instant::now() + BUCKET)
}

/// The beginning of the bucket that a moment is in.
fn bucket(at: Instant) -> Instant {
    at - Duration::from_nanos(at.duration_since(*ORIGIN).subsec_nanos().into())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn watches_that_begin_within_ten_seconds_are_due_at_eleven_moments_at_most() {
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
