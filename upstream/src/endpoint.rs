//! The address, credentials and health of one instance: all that opening a connection to it needs.

mod reachability;
pub(crate) mod readiness;
mod responsiveness;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use http::{Response, StatusCode};
use tokio::time::Instant;
use tracing::{info, warn};
use weir_daemon::backoff::Backoff;
use weir_daemon::{Lifecycle, Retried};

pub use self::reachability::ClientKind;
use self::reachability::Reachability;
use self::readiness::{Readiness, ReadinessRecord};
use self::responsiveness::Responsiveness;
pub(crate) use self::responsiveness::{PROBE_DELAY, PROBE_INTERVAL};
use crate::credentials::CredentialStore;
use crate::error::ConnectError;
use crate::gateway::is_from_apiserver;
use crate::metrics::RequestCounts;
use crate::resolve::Target;
use crate::server_headers::ServerHeaders;
use crate::sync::lock;

/// After a failed connect, an instance is tried last for this long, doubling with each further failure.
const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// An instance that works responds at least this often, since its `/readyz` is asked every 3 s.
const RESPONSE_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct Endpoint {
    pub(crate) target: Target,
    pub(crate) credentials: Arc<CredentialStore>,
    /// The counts of all instances.
    pub(crate) requests: Arc<RequestCounts>,
    pub(crate) server_headers: Arc<ServerHeaders>,
    pub(crate) lifecycle: Lifecycle,
    /// `None` unless the last connect failed.
    failures: Mutex<Option<ConnectFailures>>,
    responsiveness: Mutex<Responsiveness>,
    readiness: Mutex<ReadinessRecord>,
    /// By [`ClientKind`].
    reachability: [Mutex<Reachability>; 2],
    /// The last conclusive result of the check of a front-proxy connection.
    rejects_front_proxy: AtomicBool,
    /// Whether weir's own credentials got 401, and no request with them has succeeded since.
    is_unauthorized: AtomicBool,
    /// False if the last successful response to one of weir's own requests lacked `Audit-Id`.
    pub(crate) expects_audit_id: AtomicBool,
}

/// Consecutive failures to connect.
struct ConnectFailures {
    count: u32,
    last: Instant,
    backoff: Backoff,
    suspect_for: Duration,
}

impl Endpoint {
    pub(crate) fn new(
        target: Target,
        credentials: Arc<CredentialStore>,
        requests: Arc<RequestCounts>,
        server_headers: Arc<ServerHeaders>,
        lifecycle: Lifecycle,
    ) -> Self {
        Self {
            target,
            credentials,
            requests,
            server_headers,
            lifecycle,
            failures: Mutex::default(),
            responsiveness: Mutex::default(),
            readiness: Mutex::default(),
            reachability: Default::default(),
            rejects_front_proxy: AtomicBool::new(false),
            is_unauthorized: AtomicBool::new(false),
            expects_audit_id: AtomicBool::new(true),
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.target.name
    }

    pub(crate) fn is_backing_off(&self) -> bool {
        lock(&self.failures).as_ref().is_some_and(|failures| failures.last.elapsed() < failures.suspect_for)
    }

    pub(crate) fn has_failed_to_connect(&self) -> bool {
        lock(&self.failures).is_some()
    }

    pub(crate) fn is_silent(&self) -> bool {
        lock(&self.responsiveness).is_silent(Instant::now())
    }

    pub(crate) fn silent_for(&self) -> Duration {
        lock(&self.responsiveness).silent_for(Instant::now())
    }

    pub(crate) fn reachability(&self, kind: ClientKind) -> MutexGuard<'_, Reachability> {
        lock(&self.reachability[kind as usize])
    }

    pub(crate) fn last_response(&self) -> Option<Instant> {
        lock(&self.responsiveness).last_response()
    }

    pub(crate) fn has_responded_within(&self, period: Duration) -> bool {
        self.last_response().is_some_and(|at| at.elapsed() < period)
    }

    pub(crate) fn readiness(&self) -> ReadinessRecord {
        *lock(&self.readiness)
    }

    pub(crate) fn is_restarting(&self) -> bool {
        self.readiness().is_restarting(Instant::now())
    }

    /// Records the response to `/readyz`, or the lack of one, and returns the new state.
    pub(crate) fn record_readiness(&self, response: Option<&Response<bytes::Bytes>>) -> Readiness {
        let is_responsive = self.has_responded_within(RESPONSE_INTERVAL);
        let mut readiness = lock(&self.readiness);
        readiness.record(response, is_responsive, Instant::now());
        readiness.state
    }

    pub(crate) fn rejects_front_proxy(&self) -> bool {
        self.rejects_front_proxy.load(Ordering::Relaxed)
    }

    /// Records a conclusive check of the front-proxy certificate, and logs a change.
    pub(crate) fn record_front_proxy_verdict(&self, is_rejected: bool) {
        self.reachability(ClientKind::Certificates).record_probe_response(Instant::now());
        if self.rejects_front_proxy.swap(is_rejected, Ordering::Relaxed) == is_rejected {
            return;
        }
        let instance = self.name();
        if is_rejected {
            warn!(instance, "upstream does not accept weir's certificate as a front-proxy certificate");
        } else {
            info!(instance, "upstream accepts weir's front-proxy certificate again");
        }
    }

    pub(crate) fn start_probe(&self) -> bool {
        lock(&self.responsiveness).start_probe(Instant::now())
    }

    pub(crate) fn record_response<B>(&self, response: &Response<B>) {
        if is_from_apiserver(response) {
            lock(&self.responsiveness).record_response(Instant::now());
        }
    }

    /// Records the response to a request that weir has sent for a client.
    pub(crate) fn record_client_response<B>(&self, kind: ClientKind, response: &Response<B>) {
        if is_from_apiserver(response) {
            self.reachability(kind).record_response(Instant::now());
        }
    }

    /// Records the final status of one of weir's own requests. Only the first 401 in a row is logged.
    pub(crate) fn record_own_status(&self, status: StatusCode) {
        if status.is_success() {
            self.is_unauthorized.store(false, Ordering::Relaxed);
        } else if status == StatusCode::UNAUTHORIZED && !self.is_unauthorized.swap(true, Ordering::Relaxed) {
            let remedy = self.credentials.remedy_for_unauthorized();
            warn!(instance = self.name(), remedy, "weir's own credentials get 401 Unauthorized");
        }
    }

    pub(crate) fn record_connected(&self) {
        let Some(failures) = lock(&self.failures).take() else { return };
        info!(instance = self.name(), failures = failures.count, "instance can be reached again");
    }

    /// Only the first failure in a row is logged.
    pub(crate) fn record_connect_failure(&self, error: &ConnectError) {
        Retried::Apiserver.failed(self.name(), error);
        let mut failures = lock(&self.failures);
        let last = Instant::now();
        let failures = failures.get_or_insert_with(|| {
            let remedy = error.remedy();
            let error = error as &dyn std::error::Error;
            let proxy = self.target.proxy.as_ref().map(tracing::field::display);
            warn!(instance = self.name(), proxy, error, remedy, "instance cannot be reached");
            let backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
            ConnectFailures { count: 0, last, backoff, suspect_for: Duration::ZERO }
        });
        failures.count = failures.count.saturating_add(1);
        failures.last = last;
        failures.suspect_for = failures.backoff.next_delay();
    }

    /// Whether a connect failed at or after `since`, and none has succeeded after it.
    pub(crate) fn failed_since(&self, since: Instant) -> bool {
        lock(&self.failures).as_ref().is_some_and(|failures| failures.last >= since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::anonymous_upstream;

    #[tokio::test(start_paused = true)]
    async fn each_failure_makes_an_instance_suspect_for_longer_up_to_a_limit() {
        let lifecycle = Lifecycle::new();
        let upstream = anonymous_upstream(&lifecycle, vec!["http://127.0.0.1:1".parse().unwrap()]).await;
        let instance = Arc::clone(&upstream.instances()[0]);
        let endpoint = &instance.endpoint;
        let error = ConnectError::NoInstance;
        for seconds in [1, 2, 4, 8, 16, 30, 30, 30] {
            endpoint.record_connect_failure(&error);
            tokio::time::advance(Duration::from_millis(seconds * 1000 - 1)).await;
            assert!(instance.is_suspect(), "{seconds}");
            tokio::time::advance(Duration::from_millis(1)).await;
            assert!(!instance.is_suspect(), "{seconds}");
        }
        endpoint.record_connect_failure(&error);
        assert!(endpoint.failed_since(Instant::now()));
        endpoint.record_connected();
        assert!(!instance.is_suspect() && !endpoint.failed_since(Instant::now()));
    }
}
