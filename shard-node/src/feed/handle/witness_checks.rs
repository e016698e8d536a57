//! Asks upstream for a feed's [witness](crate::feed::witness) once a minute.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use tracing::warn;
use weir_core::mirror::MirrorSpec;

use super::FeedHandle;
use crate::feed::witness::needs_checks;

const CHECK_INTERVAL: Duration = Duration::from_secs(60);

impl FeedHandle {
    /// Runs until dropped.
    pub(crate) async fn run_witness_checks(&self, spec: &MirrorSpec) {
        if !needs_checks(spec) {
            return std::future::pending().await;
        }
        loop {
            sleep(CHECK_INTERVAL).await;
            // A check that takes too long is repeated with the same witness.
            let _ = timeout(CHECK_INTERVAL, self.check_witness(spec)).await;
        }
    }

    async fn check_witness(&self, spec: &MirrorSpec) {
        let Some(connection) = self.watched_connection().await else { return };
        let history = self.history();
        let Some(writes) = self.witnesses.writes() else { return };
        let response = writes.due.is_missing(&connection, spec).await;
        if self.history() != history {
            return;
        }
        match response {
            Ok(false) => return self.witnesses.on_checked(writes),
            // A new etcd has not yet compacted such a revision.
            Err(error) if error.code() == Some(410) => return self.witnesses.on_checked(writes),
            Ok(true) => {
                warn!(resource = %spec.id, "upstream lacks an object that it has had; comparing the mirror");
                self.witnesses.on_checked(writes);
                if let Some(position) = self.position() {
                    self.consistency.require_comparison(position);
                }
            }
            Err(_) => {}
        }
        // The new etcd may be below the feed's position, which the reflector notices in any probe.
        self.probes.newest(false).await;
    }
}
