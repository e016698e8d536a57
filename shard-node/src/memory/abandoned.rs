//! Mirrors that were abandoned at the memory limit, and when each may load again.
//!
//! Only a new list shows whether a resource fits now, and that list costs the apiserver up to a memory limit's worth of
//! objects. So attempts back off exponentially.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use weir_core::MirrorId;
use weir_daemon::backoff::Backoff;

const MIN_BACKOFF: Duration = Duration::from_secs(60);
const MAX_BACKOFF: Duration = Duration::from_secs(16 * 60);

/// The backoff of each abandoned mirror. An entry is evicted once its backoff has been over for 16 minutes.
#[derive(Debug, Default)]
pub struct AbandonedMirrors(Mutex<HashMap<MirrorId, Retry>>);

#[derive(Debug)]
struct Retry {
    backoff: Backoff,
    at: Instant,
}

impl AbandonedMirrors {
    /// Starts the backoff of a mirror: one minute, or twice its previous backoff up to 16 minutes.
    pub fn record(&self, id: &MirrorId) {
        let now = Instant::now();
        let mut mirrors = self.0.lock();
        mirrors.retain(|_, retry| now < retry.at + MAX_BACKOFF);
        let first = || Retry { backoff: Backoff::new(MIN_BACKOFF, MAX_BACKOFF), at: now };
        let retry = mirrors.entry(id.clone()).or_insert_with(first);
        retry.at = now + retry.backoff.next_delay();
    }

    /// The end of the mirror's backoff; `None` if it may load now.
    pub fn retry_at(&self, id: &MirrorId) -> Option<Instant> {
        self.0.lock().get(id).map(|retry| retry.at).filter(|at| Instant::now() < *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_backoff_doubles_while_a_mirror_does_not_fit_and_resets_after_it_has() {
        let abandoned = AbandonedMirrors::default();
        let pods = MirrorId::json("", "v1", "pods");
        let abandon_and_wait = async || {
            abandoned.record(&pods);
            assert_eq!(abandoned.retry_at(&MirrorId::json("", "v1", "nodes")), None);
            let backoff = abandoned.retry_at(&pods).unwrap() - Instant::now();
            tokio::time::advance(backoff).await;
            assert_eq!(abandoned.retry_at(&pods), None);
            backoff.as_secs() / 60
        };
        for minutes in [1, 2, 4, 8, 16, 16] {
            assert_eq!(abandon_and_wait().await, minutes);
        }
        tokio::time::advance(MAX_BACKOFF).await;
        assert_eq!(abandon_and_wait().await, 1);
    }
}
