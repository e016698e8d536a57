//! When the local authorizer last allowed each read. Only an outage needs that, but every request writes it.

use std::time::Duration;

use fnv::FnvHashMap;
use tokio::time::Instant;

use super::DecisionKey;

/// 2¹⁹ slots × 33 bytes = 17 MB. Further allows go to the slower cache of decisions, which keeps frequent ones.
pub(super) const MAX_ALLOWS: usize = 200_000;

/// The interval at which expired allows are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// The local allows of the last `lifetime`.
#[derive(Debug)]
pub(super) struct LocalAllows {
    times: FnvHashMap<DecisionKey, Instant>,
    lifetime: Duration,
    swept_at: Instant,
}

impl LocalAllows {
    pub(super) fn new(lifetime: Duration, now: Instant) -> Self {
        Self { times: FnvHashMap::default(), lifetime, swept_at: now }
    }

    /// Returns false if there is no room.
    pub(super) fn insert(&mut self, key: DecisionKey, at: Instant) -> bool {
        if at >= self.swept_at + SWEEP_INTERVAL {
            self.times.retain(|_, earlier| at.saturating_duration_since(*earlier) < self.lifetime);
            self.swept_at = at;
        }
        let has_room = self.times.len() < MAX_ALLOWS || self.times.contains_key(&key);
        if has_room {
            self.times.insert(key, at);
        }
        has_room
    }

    pub(super) fn get(&self, key: DecisionKey, now: Instant) -> Option<Instant> {
        self.times.get(&key).copied().filter(|at| now.saturating_duration_since(*at) < self.lifetime)
    }

    pub(super) fn remove(&mut self, key: DecisionKey) {
        self.times.remove(&key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_table_renews_its_allows_and_takes_others_once_some_have_expired() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let key = |number: usize| DecisionKey([number as u64, 0]);
        let mut allows = LocalAllows::new(Duration::from_secs(300), start);
        assert!((0..MAX_ALLOWS).all(|number| allows.insert(key(number), start)));
        assert!(!allows.insert(key(MAX_ALLOWS), at(100)));
        assert!(allows.insert(key(0), at(100)));
        assert_eq!([0, 1].map(|number| allows.get(key(number), at(300))), [Some(at(100)), None]);
        assert!(allows.insert(key(MAX_ALLOWS), at(300)));
        assert_eq!(allows.times.len(), 2);
    }
}
