//! Notices a position from which upstream fails every watch, without saying that it is too old.
//!
//! etcd does that for a deletion that it has compacted: it no longer has the deleted object, and the apiserver responds with
//! 500. Only a list gets past such a position. An outage does not look like that, since each watch follows a consistent list
//! that has succeeded on its connection.

use weir_core::ResourceVersion;

/// The failures after which the feed lists. With their backoffs they take 15 to 45 s, so the mirror is stale by then, and
/// its watches have ended cleanly.
const MIN_FAILURES: u32 = 32;
/// Each list that does not help doubles that, up to 1,024 failures, which take 8 to 25 minutes.
const MAX_DOUBLINGS: u32 = 5;

/// The failed watches since the feed last advanced by a watch.
#[derive(Debug, Default)]
pub(super) struct StuckWatches {
    position: ResourceVersion,
    failures: u32,
    lists: u32,
}

impl StuckWatches {
    /// Records a watch that has failed at `position`, and returns whether the feed has to list.
    pub(super) fn on_failure(&mut self, position: ResourceVersion) -> bool {
        if std::mem::replace(&mut self.position, position) != position {
            self.failures = 0;
        }
        self.failures += 1;
        let is_stuck = self.failures >= MIN_FAILURES << self.lists;
        if is_stuck {
            self.failures = 0;
            self.lists = MAX_DOUBLINGS.min(self.lists + 1);
        }
        is_stuck
    }
}
