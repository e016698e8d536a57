//! Compares all keys, uids and resourceVersions that the shards hold with upstream's, and withholds proofs of
//! freshness from a break in contact until that comparison has succeeded.
//!
//! A restored etcd can overtake the old revision before the feed reconnects, and then passes the cheap checks
//! in [`verify`](super::verify). The comparison is made at the revision where contact broke, because a later
//! write could hide a difference. Events flow meanwhile: the comparison has its own connection.
//!
//! A *break* is a feed's move to a new connection on which it resumes its watch instead of listing, as in a
//! failover to another instance. etcd may have been restored between the two connections. A move after a
//! GOAWAY is not a break if the new watch opens promptly, while the old watch still works, because no restore
//! can then lie between the two watches. Each break costs one metadata list per mirror.
//!
//! If the revision of the break is no longer available, the feed lists at the current revision.

mod replicas;
mod upstream;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout};
use weir_core::mirror::MirrorSpec;
use weir_core::{History, ResourceVersion};
use weir_upstream::Instance;

pub(crate) use self::replicas::{ChecksumQuery, REPLICA_POLL_INTERVAL, ReplicaChecksum, Replicas};
use super::error::ReadError;

/// How long a proof waits for a pending comparison; no caller waits longer for a proof.
const PROOF_TIMEOUT: Duration = Duration::from_secs(3);

/// The result of comparing a whole mirror with upstream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Comparison {
    /// The history that was compared.
    pub history: History,
    /// The revision at which it was compared.
    pub revision: ResourceVersion,
    /// How many shard replicas differ from upstream.
    pub differing_replicas: usize,
}

/// The comparisons of one feed.
#[derive(Debug)]
pub(crate) struct Consistency {
    /// The revision at which contact broke, until the shards have been compared.
    pub(super) pending: watch::Sender<Option<ResourceVersion>>,
    /// Content from before this revision does not descend from the feed's list, and has not been compared.
    unverified_below: Mutex<ResourceVersion>,
    pub(super) source: Mutex<Option<ListSource>>,
    replicas: Mutex<Vec<Arc<dyn Replicas>>>,
    /// Admits one periodic comparison at a time.
    pub(super) periodic: Semaphore,
    pub(super) cached: Mutex<Option<CachedComparison>>,
}

/// The instance and resource that a comparison lists.
#[derive(Clone, Debug)]
pub(super) struct ListSource {
    instance: Arc<Instance>,
    pub(super) spec: Arc<MirrorSpec>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct CachedComparison {
    pub(super) comparison: Comparison,
    pub(super) expires: Instant,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum CompareError {
    #[error("a shard has no replica that holds revision {0}")]
    ShardUnavailable(ResourceVersion),
    #[error("cannot list the metadata")]
    List(#[from] ReadError),
}

impl Comparison {
    /// A result that another process reported.
    pub fn new(history: History, revision: ResourceVersion, differing_replicas: usize) -> Self {
        Self { history, revision, differing_replicas }
    }
}

impl Default for Consistency {
    fn default() -> Self {
        Self {
            pending: watch::Sender::new(None),
            unverified_below: Mutex::default(),
            source: Mutex::default(),
            replicas: Mutex::default(),
            periodic: Semaphore::new(1),
            cached: Mutex::default(),
        }
    }
}

impl Consistency {
    /// Includes these replicas in every comparison. A feed without any has nothing to compare.
    pub(crate) fn add_replicas(&self, replicas: Arc<dyn Replicas>) {
        self.replicas.lock().push(replicas);
    }

    /// Sets the instance at which later comparisons list.
    pub(super) fn set_source(&self, instance: Arc<Instance>, spec: Arc<MirrorSpec>) {
        *self.source.lock() = Some(ListSource { instance, spec });
    }

    /// Withholds proofs until the shards have been compared at `revision`. Replaces a pending comparison.
    pub(super) fn require_comparison(&self, revision: ResourceVersion) {
        if !self.replicas.lock().is_empty() {
            self.pending.send_replace(Some(revision));
        }
    }

    /// The feed has listed at `revision`.
    pub(super) fn on_listed(&self, revision: ResourceVersion) {
        *self.unverified_below.lock() = revision;
    }

    /// A subscriber resumes from `after`. If that is before the feed's list, it got its content from another
    /// feed, possibly before a restore, and is compared at the feed's `position`.
    pub(super) fn on_backfill(&self, after: ResourceVersion, position: ResourceVersion) {
        let mut unverified_below = self.unverified_below.lock();
        if after < *unverified_below {
            *unverified_below = after;
            let pending = *self.pending.borrow();
            self.require_comparison(pending.unwrap_or(position));
        }
    }

    /// Releases proofs: the shards are equal to upstream, or a list replaces their content.
    pub(super) fn release_proofs(&self) {
        self.pending.send_if_modified(|pending| pending.take().is_some());
    }

    /// Runs `probe` while no comparison is pending, and repeats it if contact broke before its response.
    pub(super) async fn when_verified<T, F>(&self, probe: impl Fn() -> F) -> Option<T>
    where
        F: Future<Output = Option<T>>,
    {
        let mut pending = self.pending.subscribe();
        loop {
            if pending.borrow_and_update().is_some() {
                timeout(PROOF_TIMEOUT, pending.wait_for(Option::is_none)).await.ok()?.ok()?;
            }
            let response = probe().await?;
            if !pending.has_changed().ok()? {
                return Some(response);
            }
        }
    }

    /// Queries the shards first, so that upstream is not listed while one of them is unavailable.
    pub(super) async fn compare(
        &self,
        source: &ListSource,
        history: History,
        revision: ResourceVersion,
    ) -> Result<Comparison, CompareError> {
        let replicas = self.replicas.lock().clone();
        let query = ChecksumQuery { mirror: source.spec.id.clone(), history, revision };
        let replica_checksums = replicas::checksums(&replicas, &query).await;
        let replica_checksums = replica_checksums.ok_or(CompareError::ShardUnavailable(revision))?;
        let upstream_checksums =
            Box::pin(upstream::checksums(&source.instance, &source.spec, revision)).await?;
        let differs = |replica: &&ReplicaChecksum| replica.checksum != upstream_checksums.sum(&replica.slots);
        Ok(Comparison {
            history,
            revision,
            differing_replicas: replica_checksums.iter().filter(differs).count(),
        })
    }
}

impl CompareError {
    /// Whether a shard or upstream may have dropped the revision for good.
    pub(super) fn needs_newer_revision(&self) -> bool {
        match self {
            Self::ShardUnavailable(_) => true,
            Self::List(error) => error.code() == Some(410),
        }
    }

    pub(super) fn retry_after(&self) -> Duration {
        match self {
            Self::ShardUnavailable(_) => Duration::ZERO,
            Self::List(error) => error.retry_after(),
        }
    }
}
