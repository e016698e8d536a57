//! The address, credentials and health of one instance: all that opening a connection to it needs.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use http::{Response, StatusCode};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;
use tracing::{info, warn};
use weir_daemon::{Lifecycle, Retried};

use crate::credentials::CredentialStore;
use crate::error::ConnectError;
use crate::gateway::is_from_apiserver;
use crate::health::{ClientKind, Event, FailedDial, Health, Snapshot};
use crate::metrics::RequestCounts;
use crate::resolve::Target;
use crate::server_headers::ServerHeaders;
use crate::sync::lock;

pub(crate) struct Endpoint {
    pub(crate) target: Target,
    pub(crate) credentials: Arc<CredentialStore>,
    /// The counts of all instances.
    pub(crate) requests: Arc<RequestCounts>,
    pub(crate) server_headers: Arc<ServerHeaders>,
    pub(crate) lifecycle: Lifecycle,
    health: Mutex<Health>,
    /// One permit: see [`Self::wait_for_dial`].
    dial_turn: Semaphore,
    /// Whether weir's own credentials got 401, and no request with them has succeeded since.
    is_unauthorized: AtomicBool,
    /// False if the last successful response to one of weir's own requests lacked `Audit-Id`.
    pub(crate) expects_audit_id: AtomicBool,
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
            health: Mutex::default(),
            dial_turn: Semaphore::new(1),
            is_unauthorized: AtomicBool::new(false),
            expects_audit_id: AtomicBool::new(true),
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.target.name
    }

    pub(crate) fn health(&self) -> Snapshot {
        lock(&self.health).snapshot(Instant::now())
    }

    /// Records an event, and returns the health from before it, so that the caller can log a change.
    pub(crate) fn record(&self, event: Event<'_>) -> Snapshot {
        let mut health = lock(&self.health);
        let now = Instant::now();
        let before = health.snapshot(now);
        health.record(event, now);
        before
    }

    /// See [`Health::start_probe`].
    pub(crate) fn start_probe(&self, kind: Option<ClientKind>) -> bool {
        lock(&self.health).start_probe(kind, Instant::now())
    }

    /// Records a response, unless it is a gateway's. `kind` is the client's, if weir has sent the request for one.
    pub(crate) fn record_response<B>(&self, kind: Option<ClientKind>, response: &Response<B>) {
        if is_from_apiserver(response) {
            lock(&self.health).record(Event::Responded(kind), Instant::now());
        }
    }

    /// Records a conclusive check of the front-proxy certificate, and logs a change.
    pub(crate) fn record_front_proxy_verdict(&self, is_rejected: bool) {
        if self.record(Event::FrontProxyChecked { is_rejected }).rejects_front_proxy == is_rejected {
            return;
        }
        let instance = self.name();
        if is_rejected {
            warn!(instance, "upstream does not accept weir's certificate as a front-proxy certificate");
        } else {
            info!(instance, "upstream accepts weir's front-proxy certificate again");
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

    /// Waits until a request may dial, which it does while it holds the result.
    ///
    /// While the instance keeps refusing connections, one request dials at a time, and its refusal counts for all that had
    /// `arrived` before the dial began. A later request needs a later dial, since the apiserver may have come back in between.
    /// The caller sets the timeout.
    pub(crate) async fn wait_for_dial(
        &self,
        arrived: Instant,
    ) -> Result<Option<SemaphorePermit<'_>>, ConnectError> {
        let must_wait = |health: Snapshot| health.keeps_refusing() && !health.has_refused_since(arrived);
        let turn = if must_wait(self.health()) { self.dial_turn.acquire().await.ok() } else { None };
        let health = self.health();
        if health.has_refused_since(arrived) {
            return Err(ConnectError::JustFailed { instance: self.name().to_owned() });
        }
        Ok(turn.filter(|_| health.keeps_refusing()))
    }

    pub(crate) fn record_connected(&self) {
        if let Some(failures) = self.record(Event::Connected).dial_failures {
            Retried::Apiserver.succeeded(self.name());
            info!(instance = self.name(), failures = failures.count, "instance can be reached again");
        }
    }

    /// Only the first failure in a row is logged.
    pub(crate) fn record_connect_failure(&self, started: Instant, error: &ConnectError) {
        Retried::Apiserver.failed(self.name(), error);
        let dial = FailedDial { started, is_refusal: error.is_refusal() };
        if self.record(Event::DialFailed(dial)).dial_failures.is_none() {
            let remedy = error.remedy();
            let error = error as &dyn std::error::Error;
            let proxy = self.target.proxy.as_ref().map(tracing::field::display);
            warn!(instance = self.name(), proxy, error, remedy, "instance cannot be reached");
        }
    }
}
