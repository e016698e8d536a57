//! Finds out whether the apiserver responds to requests other than a feed's.
//!
//! The probe is `GET /livez` without credentials, over the connections of passed requests, so nothing that is
//! wrong with weir's own identity affects it. Any status below 500 counts as a response, even 401 where
//! anonymous requests are disabled. A 5xx comes from a load balancer without a backend, or from an apiserver
//! that is starting or has lost etcd.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::header::USER_AGENT;
use http::{Request, Uri};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use weir_daemon::Lifecycle;
use weir_upstream::{Affinity, Purpose, RequestBody, Role, Upstream};

/// The time from the end of one probe to the next.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Longer than [`PROBE_INTERVAL`] and [`PROBE_TIMEOUT`] together, so there is always a result while probes
/// are needed.
const RESULT_TTL: Duration = Duration::from_secs(5);

/// Probes the apiserver on demand, for all mirrors of a process together.
#[derive(Debug)]
pub struct UpstreamProbe {
    upstream: Upstream,
    lifecycle: Lifecycle,
    state: Mutex<ProbeState>,
}

#[derive(Debug, Default)]
struct ProbeState {
    last: Option<ProbeResult>,
    is_in_flight: bool,
}

#[derive(Clone, Copy, Debug)]
struct ProbeResult {
    at: Instant,
    responded: bool,
}

impl UpstreamProbe {
    /// Sends nothing until [`UpstreamProbe::responds`] is called.
    pub fn new(upstream: Upstream, lifecycle: Lifecycle) -> Arc<Self> {
        Arc::new(Self { upstream, lifecycle, state: Mutex::default() })
    }

    /// Whether any instance responded to the last probe; `None` without a recent one. Starts the next probe
    /// if it is due.
    pub fn responds(self: &Arc<Self>) -> Option<bool> {
        let mut state = self.state.lock();
        let last = state.last;
        let is_due = !state.is_in_flight && last.is_none_or(|last| last.at.elapsed() >= PROBE_INTERVAL);
        state.is_in_flight |= is_due;
        drop(state);
        if is_due {
            self.lifecycle.spawn("upstream probe", self.clone().probe());
        }
        last.filter(|last| last.at.elapsed() < RESULT_TTL).map(|last| last.responded)
    }

    async fn probe(self: Arc<Self>) {
        let instances = 0..self.upstream.instances().len() as u64;
        let probes: FuturesUnordered<_> = instances.map(|index| self.probe_at(Affinity(index))).collect();
        let any = timeout(PROBE_TIMEOUT, probes.any(std::future::ready));
        let responded = self.lifecycle.token().run_until_cancelled(any).await == Some(Ok(true));
        *self.state.lock() =
            ProbeState { last: Some(ProbeResult { at: Instant::now(), responded }), is_in_flight: false };
    }

    async fn probe_at(&self, instance: Affinity) -> bool {
        let mut request = Request::new(RequestBody::default());
        *request.uri_mut() = Uri::from_static("/livez");
        request.headers_mut().insert(USER_AGENT, Role::Proof.user_agent());
        request.extensions_mut().insert(Purpose::Health);
        let response = self.upstream.forward(request, instance).await;
        response.is_ok_and(|response| !response.status().is_server_error())
    }
}
