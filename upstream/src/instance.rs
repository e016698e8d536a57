//! One apiserver and its health. Its name is only for display: data is attributed to a connection id, because
//! behind a load balancer two connections to one instance may reach different apiservers.

use std::{
    fmt,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use http::StatusCode;
use tokio::time::Instant;
use tracing::{info, warn};
use weir_daemon::Lifecycle;

use crate::connection::{Connection, Role};
use crate::credentials::{Access, Identity};
use crate::error::ConnectError;
use crate::pool::Pool;
use crate::resolve::Target;
use crate::upstream::probe::Responsiveness;

/// After a failed connect, an instance is tried last for this long, doubling with each further failure.
const FIRST_PENALTY: Duration = Duration::from_secs(1);
const LAST_PENALTY: Duration = Duration::from_secs(30);

/// One of the apiservers that weir reads from.
pub struct Instance {
    pub(crate) target: Target,
    pub(crate) access: Arc<Access>,
    pub(crate) lifecycle: Lifecycle,
    /// Connections for requests that carry the client's own credentials.
    pub(crate) pool: Pool,
    /// Connections with the front-proxy certificate.
    pub(crate) front: Pool,
    /// Connections for weir's own requests.
    pub(crate) own: Pool,
    health: Mutex<Health>,
    responsiveness: Mutex<Responsiveness>,
}

#[derive(Debug, Default)]
struct Health {
    failures: u32,
    failed: Option<Instant>,
    suspect_until: Option<Instant>,
}

// === impl Instance ===

impl Instance {
    pub(crate) fn new(target: Target, access: Arc<Access>, lifecycle: Lifecycle) -> Self {
        let pool = |identity| Pool::new(identity);
        let (front, own) = (pool(Identity::Front), pool(Identity::Own));
        Self {
            target,
            access,
            lifecycle,
            pool: pool(Identity::Bare),
            front,
            own,
            health: Mutex::default(),
            responsiveness: Mutex::default(),
        }
    }

    /// The display name: host and port.
    pub fn name(&self) -> &str {
        &self.target.name
    }

    /// Opens a connection with weir's own credentials, for one role.
    pub async fn connect(self: &Arc<Self>, role: Role) -> Result<Connection, ConnectError> {
        Connection::open(Arc::clone(self), role).await
    }

    /// Whether the last attempt to connect failed a short time ago, or the instance responds to nothing.
    pub fn is_suspect(&self) -> bool {
        let has_failed = self.health().suspect_until.is_some_and(|until| Instant::now() < until);
        has_failed || self.is_silent()
    }

    pub(crate) fn is_silent(&self) -> bool {
        self.responsiveness().is_silent(Instant::now())
    }

    pub(crate) fn start_probe(&self) -> bool {
        self.responsiveness().start_probe(Instant::now())
    }

    /// 502, 503 and 504 do not count: a gateway sends them in place of an apiserver that does not respond.
    pub(crate) fn note_response(&self, status: StatusCode) {
        if !(502..=504).contains(&status.as_u16()) {
            self.responsiveness().note_response(Instant::now());
        }
    }

    pub(crate) fn note_connected(&self) {
        let before = std::mem::take(&mut *self.health());
        if before.failures > 0 {
            info!(instance = self.name(), failures = before.failures, "instance can be reached again");
        }
    }

    /// Records a failed connect. Only the first in a row is logged.
    pub(crate) fn note_unreachable(&self, error: &ConnectError) {
        let mut health = self.health();
        if health.failures == 0 {
            let error = error as &dyn std::error::Error;
            warn!(instance = self.name(), error, "instance cannot be reached");
        }
        let penalty = FIRST_PENALTY.saturating_mul(1 << health.failures.min(5)).min(LAST_PENALTY);
        health.failures = health.failures.saturating_add(1);
        let now = Instant::now();
        health.failed = Some(now);
        health.suspect_until = Some(now + penalty);
    }

    /// Whether a connect failed at or after `since`, and none has succeeded after it.
    pub(crate) fn failed_since(&self, since: Instant) -> bool {
        self.health().failed.is_some_and(|at| at >= since)
    }

    fn responsiveness(&self) -> std::sync::MutexGuard<'_, Responsiveness> {
        self.responsiveness.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn health(&self) -> std::sync::MutexGuard<'_, Health> {
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Instance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Instance").field("name", &self.target.name).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::bare;

    #[tokio::test(start_paused = true)]
    async fn each_failure_makes_an_instance_suspect_for_longer_up_to_a_limit() {
        let life = Lifecycle::new();
        let upstream = bare(&life, vec!["http://127.0.0.1:1".parse().unwrap()]).await;
        let instance = Arc::clone(&upstream.instances()[0]);
        let error = ConnectError::NoInstance;
        for seconds in [1, 2, 4, 8, 16, 30, 30, 30] {
            instance.note_unreachable(&error);
            tokio::time::advance(Duration::from_millis(seconds * 1000 - 1)).await;
            assert!(instance.is_suspect(), "{seconds}");
            tokio::time::advance(Duration::from_millis(1)).await;
            assert!(!instance.is_suspect(), "{seconds}");
        }
        instance.note_unreachable(&error);
        assert!(instance.failed_since(Instant::now()));
        instance.note_connected();
        assert!(!instance.is_suspect() && !instance.failed_since(Instant::now()));
    }
}
