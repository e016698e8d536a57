//! The settings of a process's mirrors.

use std::time::Duration;

use weir_core::policy::MirrorPolicy;
use weir_reads::rules::MAX_EVENT_DELAY;

use super::compaction::COMPACTION_INTERVAL;
use super::consistency::CHECK_INTERVAL;
use super::consistency::suspension::MIN_SUSPENSION;
use super::local_replicas::LocalReplicaOptions;

/// The idle timeout of a mirror that was started on demand. It exceeds the interval of clients that poll with
/// lists.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// The settings of the registry of mirrors.
#[derive(Debug)]
pub struct MirrorOptions {
    /// The mirrors that may run, and those that always do.
    pub policy: MirrorPolicy,
    /// How long any other mirror runs unused.
    pub idle_timeout: Duration,
    /// Replaces the default time after which a read without a proof is passed through.
    pub proof_timeout: Option<Duration>,
    /// The longest time for which a busy hub delays an event.
    pub max_event_delay: Duration,
    /// The interval of consistency checks.
    pub check_interval: Duration,
    /// How long a mirror does not serve after its second failed check.
    pub min_suspension: Duration,
    /// Upstream's compaction interval.
    pub compaction_interval: Duration,
    /// The process's limit in bytes, which sizes the cache of compressed segments.
    pub memory_limit: Option<u64>,
    /// The local replicas of a proxy of shard nodes.
    pub local_replicas: Option<LocalReplicaOptions>,
}

impl Default for MirrorOptions {
    fn default() -> Self {
        Self {
            policy: MirrorPolicy::default(),
            idle_timeout: IDLE_TIMEOUT,
            proof_timeout: None,
            max_event_delay: MAX_EVENT_DELAY,
            check_interval: CHECK_INTERVAL,
            min_suspension: MIN_SUSPENSION,
            compaction_interval: COMPACTION_INTERVAL,
            memory_limit: None,
            local_replicas: None,
        }
    }
}
