//! Schedules a feed's comparisons with upstream: after a break in contact, and when a proxy requests one.

use tokio::time::{Instant, sleep};
use tracing::{info, warn};
use weir_core::ResourceVersion;
use weir_daemon::Retried;
use weir_daemon::backoff::Backoff;

use super::FeedHandle;
use crate::feed::consistency::{CachedComparison, CompareError, Comparison};
use crate::feed::ring::Ring;

/// A periodic comparison is reused for this multiple of its duration, so that any number of proxies keep
/// upstream busy with it for at most 1 % of the time.
const REUSE_FACTOR: u32 = 100;

impl FeedHandle {
    /// Compares all keys, uids and revisions of the shards with upstream, or returns a recent result. `None`
    /// if a shard or upstream is unavailable.
    pub async fn compare(&self) -> Option<Comparison> {
        Box::pin(self.compare_at_position()).await
    }

    /// Has the subscribers' bytes compared with upstream's as after a new release, at most once an hour.
    pub fn compare_bytes(&self) {
        let Some(source) = self.consistency.source.lock().clone() else { return };
        if self.update_ring(Ring::compare_bytes) {
            warn!(resource = %source.spec.id, "upstream serializes unchanged objects differently; comparing all of them");
        }
    }

    /// Makes the pending comparisons. Runs until dropped.
    pub(crate) async fn run_pending_comparisons(&self) {
        let mut pending = self.consistency.pending.subscribe();
        loop {
            let revision = *pending.borrow_and_update();
            let verify = async {
                if let Some(revision) = revision {
                    Box::pin(self.verify(revision)).await;
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                biased;
                // The sender lives in `self`, so the channel cannot close.
                _ = pending.changed() => {}
                () = verify => {}
            }
        }
    }

    async fn compare_at_position(&self) -> Option<Comparison> {
        let _permit = self.consistency.periodic.acquire().await.ok()?;
        let history = self.history();
        let cached = *self.consistency.cached.lock();
        if let Some(CachedComparison { comparison, expires }) = cached
            && comparison.history == history
            && Instant::now() < expires
        {
            return Some(comparison);
        }
        let source = self.consistency.source.lock().clone()?;
        let started = Instant::now();
        let comparison = match self.consistency.compare(&source, history, self.position()?).await {
            Ok(comparison) => comparison,
            // A feed without bookmarks stays at a position that etcd compacts.
            Err(CompareError::List(error)) if error.code() == Some(410) => return None,
            Err(error) => {
                let error: &dyn std::error::Error = &error;
                warn!(resource = %source.spec.id, error, "periodic comparison with upstream failed");
                return None;
            }
        };
        let expires = Instant::now() + started.elapsed() * REUSE_FACTOR;
        *self.consistency.cached.lock() = Some(CachedComparison { comparison, expires });
        Some(comparison)
    }

    /// Compares until there is a result. After a difference, proofs stay withheld until the feed relists.
    async fn verify(&self, mut revision: ResourceVersion) {
        let history = self.history();
        let mut backoff = Backoff::cheap();
        loop {
            let Some(source) = self.consistency.source.lock().clone() else { return };
            let resource = &source.spec.id;
            if self.position() < Some(revision) {
                self.catch_up().await;
            }
            let compared = self.consistency.compare(&source, history, revision).await;
            if compared.is_ok() {
                Retried::Comparison.succeeded(resource);
            }
            let error = match compared {
                Ok(Comparison { differing_replicas: 0, .. }) => {
                    info!(%resource, %revision, "mirror is equal to upstream after a break in contact");
                    return self.consistency.release_proofs();
                }
                Ok(_) => {
                    warn!(%resource, %revision, "mirror differs from upstream after a break in contact");
                    return self.invalidate(history);
                }
                Err(error) => error,
            };
            warn!(
                %resource,
                error = &error as &dyn std::error::Error,
                "cannot compare the mirror with upstream; proofs are withheld"
            );
            Retried::Comparison.failed_with_delay(resource, &error, backoff.max_delay());
            let needs_newer_revision = error.needs_newer_revision();
            if needs_newer_revision {
                self.catch_up().await;
            }
            sleep(backoff.next_delay().max(error.retry_after())).await;
            if needs_newer_revision {
                revision = self.position().unwrap_or(revision).max(revision);
            }
        }
    }
}
