//! Finds out whether the apiserver responds to requests other than a feed's.
//!
//! The probe has no credentials and a connection of its own, so neither weir's identity nor a full pool affects it. A starting
//! apiserver responds, but gives no feed a watch. It does not count, or every mirror would go stale just before it could recover.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use weir_daemon::Lifecycle;
use weir_upstream::Upstream;

/// The time from the end of one probe to the next.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Longer than [`PROBE_INTERVAL`] and [`PROBE_TIMEOUT`] together, so there is always a result while probes
/// are needed.
const RESULT_TTL: Duration = Duration::from_secs(5);
const _: () = assert!(PROBE_INTERVAL.as_millis() + PROBE_TIMEOUT.as_millis() < RESULT_TTL.as_millis());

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
        let any = timeout(PROBE_TIMEOUT, self.upstream.is_reachable());
        let responded = self.lifecycle.token().run_until_cancelled(any).await == Some(Ok(true))
            && !self.upstream.is_starting();
        *self.state.lock() =
            ProbeState { last: Some(ProbeResult { at: Instant::now(), responded }), is_in_flight: false };
    }
}
