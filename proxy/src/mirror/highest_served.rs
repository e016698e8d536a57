//! The highest revision that a mirror has served, so that reads do not go back in time after a failover.

use weir_core::{History, ResourceVersion};

/// The highest served revision and its history. Revisions of different histories are not comparable: during a
/// restore, a read may still see the old one.
#[derive(Debug, Default)]
pub(super) struct HighestServed(Option<(History, ResourceVersion)>);

impl HighestServed {
    /// Records `revision` and returns true, unless a higher one of the same history has been served.
    pub(super) fn try_advance(&mut self, history: History, revision: ResourceVersion) -> bool {
        let is_behind = self.0.is_some_and(|served| served.0 == history && served.1 > revision);
        if !is_behind {
            self.0 = Some((history, revision));
        }
        !is_behind
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lower_revision_of_the_same_history_is_rejected() {
        let mut served = HighestServed::default();
        for (history, revision, expected) in [
            (0, 1_149, true),
            (0, 1_149, true),
            (0, 1_148, false),
            (1, 1_095, true),
            (1, 1_094, false),
            // Shard nodes that all restart count histories from 0 again.
            (0, 1_096, true),
        ] {
            let is_served = served.try_advance(History::new(history), ResourceVersion::new(revision));
            assert_eq!(is_served, expected, "revision {revision} of history {history}");
        }
    }
}
