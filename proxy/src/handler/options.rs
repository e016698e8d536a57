//! The parts and settings of the request handler.

use std::sync::Arc;
use std::time::Duration;

use weir_daemon::memory_pressure::MemoryPressure;
use weir_reads::rules::DEFAULT_DIRECT_READS;
use weir_upstream::REVIEW_TIMEOUT;

use crate::audit::Audit;
use crate::auth::{Authorizer, QUEUE_TIMEOUT};
use crate::flow_control::ClientLimiter;
use crate::flow_control::fallback::DEFAULT_FALLBACK_WATCHES;
use crate::mirror::registry::Mirrors;
use crate::observe::Observer;
use crate::passthrough::Passthrough;
use crate::shard_prefix::ResourceNames;

const DEFAULT_PASSTHROUGH_DELAY: Duration = Duration::from_secs(1);
const DEFAULT_REVIEW_WAIT: Duration = Duration::from_secs(1);
const DEFAULT_LOAD_TIMEOUT: Duration = Duration::from_secs(10);

// A waiting read gets its chance to be passed through before the wait fails.
const _: () = assert!(DEFAULT_PASSTHROUGH_DELAY.as_millis() < DEFAULT_LOAD_TIMEOUT.as_millis());
const _: () = assert!(DEFAULT_REVIEW_WAIT.as_millis() < QUEUE_TIMEOUT.as_millis());
const _: () = assert!(DEFAULT_REVIEW_WAIT.as_millis() < REVIEW_TIMEOUT.as_millis());

/// The components that a [`Proxy`](super::Proxy) shares with the rest of its process.
#[derive(Debug)]
pub struct ProxyParts {
    /// The mirrors that serve reads.
    pub mirrors: Arc<Mirrors>,
    /// Authorizes those reads.
    pub authorizer: Authorizer,
    /// Forwards all other requests. Its drain ends the proxy's requests too.
    pub passthrough: Passthrough,
    /// The limits of each client.
    pub clients: ClientLimiter,
    /// Passes new lists through, and rejects new watches, at the memory limit.
    pub memory_pressure: MemoryPressure,
    /// The audit backend for responses from mirrors.
    pub audit: Audit,
    /// Counts the requests.
    pub observer: Observer,
    /// Resolves the names in shard prefixes. Without it, each is taken as `plural.group`.
    pub resource_names: Option<Arc<dyn ResourceNames>>,
}

/// The settings of a [`Proxy`](super::Proxy).
#[derive(Clone, Copy, Debug)]
pub struct ProxyOptions {
    /// How many watches may be open upstream because their mirror cannot serve them.
    pub fallback_watches: usize,
    /// How many small reads a second go upstream instead of waiting for a proof.
    pub direct_reads: u32,
    /// How long a read waits for a loading mirror, or for memory, before it also waits for a fallback permit.
    pub passthrough_delay: Duration,
    /// How long a read waits for its review, before it also waits for a fallback permit.
    pub review_wait: Duration,
    /// How long a read waits for its mirror or a fallback permit, before it gets 429.
    pub load_timeout: Duration,
    /// Whether a lower-case name means the same in every cluster, so that it may be resolved for anyone.
    pub is_universal_name: fn(&str) -> bool,
}

impl Default for ProxyOptions {
    fn default() -> Self {
        Self {
            fallback_watches: DEFAULT_FALLBACK_WATCHES,
            direct_reads: DEFAULT_DIRECT_READS,
            passthrough_delay: DEFAULT_PASSTHROUGH_DELAY,
            review_wait: DEFAULT_REVIEW_WAIT,
            load_timeout: DEFAULT_LOAD_TIMEOUT,
            is_universal_name: |_| false,
        }
    }
}
