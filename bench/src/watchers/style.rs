//! The encoding and the timeouts of a watcher's requests.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

use crate::client::media_types;

/// The shortest staggered timeout, which leaves time for the initial events.
pub(crate) const MIN_FIRST_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WatchStyle {
    /// JSON, without a timeout.
    Plain,
    /// Protobuf, with a random timeout of up to twice `min_timeout`.
    ClientGo { min_timeout: Duration, first_timeout: Option<Duration> },
}

/// Spreads the first timeouts of watches over their mean timeout, so that even a short run has the renewals of an old
/// fleet.
#[derive(Default)]
pub(crate) struct Stagger {
    /// The watches so far, by their minimum timeout.
    counts: Mutex<BTreeMap<Duration, u32>>,
}

impl WatchStyle {
    pub(super) fn accept(self) -> &'static str {
        match self {
            Self::Plain => media_types::JSON,
            Self::ClientGo { .. } => media_types::PROTOBUF_OR_JSON,
        }
    }

    pub(super) fn timeout(self, is_first: bool) -> Option<Duration> {
        let Self::ClientGo { min_timeout, first_timeout } = self else { return None };
        let usual = || rand::random_range(min_timeout..2 * min_timeout);
        Some(first_timeout.filter(|_| is_first).unwrap_or_else(usual))
    }
}

impl Stagger {
    pub(super) fn apply(&self, style: WatchStyle) -> WatchStyle {
        /// Its multiples fill the unit interval evenly, however many there are.
        const GOLDEN_FRACTION: f64 = 0.618_033_988_749_895;
        let WatchStyle::ClientGo { min_timeout, .. } = style else { return style };
        let mut counts = self.counts.lock();
        let count = counts.entry(min_timeout).or_default();
        *count += 1;
        let mean = min_timeout.mul_f64(1.5);
        let first = MIN_FIRST_TIMEOUT + mean.mul_f64((f64::from(*count) * GOLDEN_FRACTION).fract());
        WatchStyle::ClientGo { min_timeout, first_timeout: Some(first) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn staggered_watches_are_renewed_at_their_mean_rate() {
        let stagger = Stagger::default();
        let first_timeout = |min_seconds| {
            let style =
                WatchStyle::ClientGo { min_timeout: Duration::from_secs(min_seconds), first_timeout: None };
            stagger.apply(style).timeout(true).unwrap().as_secs()
        };
        let timeouts: Vec<_> = (0..9_000).map(|_| [first_timeout(300), first_timeout(1_800)]).collect();
        for minute in [10..70, 120..180] {
            let renewed = |kind: usize| timeouts.iter().filter(|pair| minute.contains(&pair[kind])).count();
            assert!(renewed(0).abs_diff(9_000 * 60 / 450) < 5, "{}", renewed(0));
            assert!(renewed(1).abs_diff(9_000 * 60 / 2_700) < 5, "{}", renewed(1));
        }
    }
}
