//! One apiserver and its connection pools. Its name is only for display: data is attributed to a connection id,
//! because behind a load balancer two connections to one instance may reach different apiservers.

use std::{fmt, sync::Arc};

use arc_swap::ArcSwap;
use tokio::{sync::Semaphore, time::Instant};

use crate::{
    credentials::TlsIdentity,
    endpoint::Endpoint,
    health::{Snapshot, State, readiness::Readiness},
    pool::Pool,
};

/// One of the apiservers that weir reads from.
pub struct Instance {
    pub(crate) endpoint: Arc<Endpoint>,
    /// Connections for requests that carry the client's own credentials.
    pub(crate) client_pool: Pool,
    /// Connections with the front-proxy certificate.
    pub(crate) front_proxy_pool: Pool,
    /// Connections for weir's own requests.
    pub(crate) own_pool: Pool,
    pub(crate) shard_check: ArcSwap<ShardCheck>,
    /// One permit: a burst of requests shares the check that the first of them makes.
    pub(crate) shard_check_turn: Semaphore,
}

/// The support of an apiserver for `shardSelector`, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ShardSupport {
    /// It has returned `shardInfo` to a sharded list.
    Honoured,
    /// It has not responded to such a list yet.
    #[default]
    Unknown,
    /// weir may not make such a list.
    Forbidden,
    /// It has ignored the selector.
    Ignored,
}

/// The last result for an instance, and the time of the last attempt.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ShardCheck {
    pub(crate) support: ShardSupport,
    pub(crate) at: Option<Instant>,
}

impl Instance {
    pub(crate) fn new(endpoint: Endpoint, streams: usize, large_windows: &Arc<Semaphore>) -> Self {
        Self {
            endpoint: Arc::new(endpoint),
            client_pool: Pool::new(TlsIdentity::Anonymous, streams, large_windows.clone()),
            front_proxy_pool: Pool::new(TlsIdentity::FrontProxy, streams, large_windows.clone()),
            own_pool: Pool::new(TlsIdentity::Own, streams, large_windows.clone()),
            shard_check: ArcSwap::default(),
            shard_check_turn: Semaphore::new(1),
        }
    }

    /// The display name: host and port.
    pub fn name(&self) -> &str {
        self.endpoint.name()
    }

    /// Whether the last attempt to connect failed a short time ago, or the instance responds to nothing.
    pub fn is_suspect(&self) -> bool {
        matches!(self.health().state, State::Unreachable | State::Silent { .. })
    }

    pub(crate) fn health(&self) -> Snapshot {
        self.endpoint.health()
    }

    /// The instance's state at its last probe.
    pub fn readiness(&self) -> Readiness {
        self.health().readiness
    }
}

impl fmt::Debug for Instance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Instance").field("name", &self.name()).finish_non_exhaustive()
    }
}
