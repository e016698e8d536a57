//! Drops the statements of the main watch by age, so that a ring takes no memory once its resource is quiet.

use std::time::Duration;

use weir_core::ResourceVersion;

use super::Ring;

/// How long a ring keeps a statement, within its bound on bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Retention {
    /// For a statement that all subscribers have read.
    pub(crate) read: Duration,
    /// For any other statement. A subscriber that misses one needs a backfill.
    pub(crate) unread: Duration,
}

impl Retention {
    /// Long enough for a node to reconnect, and for a local replica to finish its copy.
    pub(super) const USUAL: Self = Self { read: Duration::from_secs(60), unread: Duration::MAX };
}

impl Ring {
    /// The bytes of the statements of the main watch and of a backfill.
    pub(crate) fn event_bytes(&self) -> usize {
        self.log.bytes() + self.backfill.bytes()
    }

    /// Drops the statements whose retention has ended, oldest first, until `wanted` bytes are freed. Returns the
    /// bytes freed.
    pub(crate) fn shed(&mut self, retention: Retention, wanted: usize) -> usize {
        // An empty subscriber will need the statements that follow its list.
        let positions =
            self.current_subscribers().map(|subscriber| subscriber.reached.unwrap_or(ResourceVersion::ZERO));
        let read_by_all = positions.min().unwrap_or(ResourceVersion::MAX);
        self.log.drop_while(wanted, |entry| {
            let max_age = if entry.to <= read_by_all { retention.read } else { retention.unread };
            self.now.saturating_sub(entry.pushed_at) >= max_age
        })
    }
}
