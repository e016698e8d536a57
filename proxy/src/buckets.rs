//! One-second buckets that the timers of all watches and connections share.
//!
//! Waking a thread costs more than the work of such a timer. In buckets, 100,000 timers wake tokio's timer
//! wheel once a second, and a connection's bookmarks share one write.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::Instant;

/// The length of a bucket.
pub(crate) const BUCKET: Duration = Duration::from_secs(1);
/// A shorter wait stays exact, because rounding would change it by more than a tenth.
const MIN_ROUNDED_WAIT: Duration = Duration::from_secs(10);

/// The time that buckets are aligned to. The clock of one test may be behind that of the test that has set it.
static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// The time at which a request's connection was accepted, in the request's extensions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ConnectedAt(pub(crate) Instant);

/// The start of the bucket that contains `at`.
pub(crate) fn bucket(at: Instant) -> Instant {
    let whole_buckets_before = ORIGIN.duration_since(at).as_secs() + 1;
    let origin = if at < *ORIGIN { *ORIGIN - Duration::from_secs(whole_buckets_before) } else { *ORIGIN };
    at - Duration::from_nanos(at.duration_since(origin).subsec_nanos().into())
}

/// Rounds a distant deadline down to a bucket.
pub(crate) fn round_down(deadline: Instant) -> Instant {
    if is_distant(deadline) { bucket(deadline) } else { deadline }
}

fn is_distant(deadline: Instant) -> bool {
    deadline > Instant::now() + MIN_ROUNDED_WAIT
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_before_the_origin_are_aligned_too() {
        assert_eq!(bucket(*ORIGIN - Duration::from_millis(300)), *ORIGIN - BUCKET);
        assert_eq!(bucket(*ORIGIN - BUCKET), *ORIGIN - BUCKET);
    }

    #[tokio::test(start_paused = true)]
    async fn only_distant_deadlines_are_rounded() {
        let start = bucket(Instant::now());
        let soon = start + Duration::from_millis(9_300);
        assert_eq!(round_down(soon), soon);
        let late = start + Duration::from_millis(15_300);
        assert_eq!(round_down(late), start + 15 * BUCKET);
    }
}
