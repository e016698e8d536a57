//! The timestamps of simulated objects. No timer uses them.

use std::time::{Duration, SystemTime};

use jiff::Timestamp;
use weir_core::ResourceVersion;

/// 2026-01-01T00:00:00Z in seconds since 1970.
const START: u64 = 1_767_225_600;

/// A fast but plausible cluster: 20 writes a second.
const REVISIONS_PER_SECOND: u64 = 20;

/// The source of timestamps.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Clock {
    /// Time follows the revision, so that a seed reproduces it.
    Revisions,
    /// The machine's clock, so that a person sees true ages.
    Wall,
}

impl Clock {
    /// The time of a write at revision `rv`, in RFC 3339 format with whole seconds.
    pub(crate) fn timestamp(self, rv: ResourceVersion) -> String {
        rfc3339(match self {
            Self::Revisions => START.saturating_add(rv.get() / REVISIONS_PER_SECOND),
            Self::Wall => wall_time().as_secs(),
        })
    }
}

/// The machine's time since 1970.
pub(crate) fn wall_time() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// A time after the year 9999, which RFC 3339 cannot spell, becomes the latest that jiff has.
fn rfc3339(seconds: u64) -> String {
    let time = i64::try_from(seconds).ok().and_then(|seconds| Timestamp::from_second(seconds).ok());
    format!("{:.0}", time.unwrap_or(Timestamp::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_follow_the_gregorian_calendar() {
        let timestamp = |rv| Clock::Revisions.timestamp(rv);
        assert_eq!(timestamp(ResourceVersion::ZERO), "2026-01-01T00:00:00Z");
        assert_eq!(timestamp(ResourceVersion::new(20 * (59 * 86_400 + 3_661))), "2026-03-01T01:01:01Z");
        assert_eq!(rfc3339(19_782 * 86_400), "2024-02-29T00:00:00Z");
        assert_eq!(rfc3339(20_819 * 86_400), "2027-01-01T00:00:00Z");
        assert!(timestamp(ResourceVersion::new(1 << 62)).starts_with("9999-12-"));
    }
}
