//! Tracks whether the requests of one kind of client reach an instance.
//!
//! A response to weir's own requests does not show that, since a firewall may keep open connections and refuse new ones. For the
//! same reason, one client's response does not outweigh another's failure: gets can work on an old connection while writes get
//! none. So once a request has found no connection, only a probe on a new connection shows that the instance is reachable.

use std::time::Duration;

use tokio::time::Instant;

use super::responsiveness::PROBE_INTERVAL;

/// How long a response makes probes needless. Each probe costs upstream a TLS handshake.
const CONFIRMATION_TTL: Duration = Duration::from_secs(10);
/// The time from the first failed request or unanswered probe until the instance counts as out of reach.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(10);

/// The credentials of clients, which select the connections that carry their requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientKind {
    /// Their requests are passed as they are.
    Tokens,
    /// Their requests are passed with the front-proxy certificate.
    Certificates,
}

/// The responses, failures and probes of one kind of client at one instance.
#[derive(Debug, Default)]
pub(crate) struct Reachability {
    confirmed_at: Option<Instant>,
    /// The first failed request or unanswered probe after `confirmed_at`.
    failing_since: Option<Instant>,
    /// Whether a request has found no connection since a probe last succeeded.
    has_failed: bool,
    probed_at: Option<Instant>,
}

impl Reachability {
    /// Records the apiserver's response to a client's request, whatever its status.
    pub(crate) fn record_response(&mut self, now: Instant) {
        if !self.has_failed {
            self.record_probe_response(now);
        }
    }

    /// Records the apiserver's response on a new connection.
    pub(crate) fn record_probe_response(&mut self, now: Instant) {
        *self = Self { confirmed_at: Some(now), probed_at: self.probed_at, ..Self::default() };
    }

    /// Records that a client's request has found no connection.
    pub(crate) fn record_failure(&mut self, now: Instant) {
        self.has_failed = true;
        self.failing_since.get_or_insert(now);
    }

    /// Returns whether a probe may be sent, and if so counts it as unanswered.
    pub(crate) fn start_probe(&mut self, now: Instant) -> bool {
        if self.probed_at.is_some_and(|at| now - at < PROBE_INTERVAL) {
            return false;
        }
        self.probed_at = Some(now);
        self.failing_since.get_or_insert(now);
        true
    }

    pub(crate) fn is_confirmed(&self, now: Instant) -> bool {
        !self.is_failing() && self.confirmed_at.is_some_and(|at| now - at < CONFIRMATION_TTL)
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.failing_since.is_some()
    }

    pub(crate) fn is_lost(&self, now: Instant) -> bool {
        self.failing_since.is_some_and(|since| now - since >= UNREACHABLE_AFTER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_probe_makes_up_for_a_failed_request() {
        let start = Instant::now();
        let mut state = Reachability::default();
        state.record_response(start);
        state.record_failure(start);
        state.record_response(start + UNREACHABLE_AFTER / 2);
        assert!(
            !state.is_confirmed(start + UNREACHABLE_AFTER / 2)
                && !state.is_lost(start + UNREACHABLE_AFTER / 2)
        );
        let later = start + UNREACHABLE_AFTER;
        assert!(state.is_lost(later));
        state.record_probe_response(later);
        assert!(state.is_confirmed(later) && !state.is_lost(later));
    }

    #[test]
    fn a_passed_request_makes_up_for_unanswered_probes() {
        let start = Instant::now();
        let mut state = Reachability::default();
        assert!(!state.is_lost(start), "an idle instance is not out of reach");
        assert!(state.start_probe(start) && !state.start_probe(start + PROBE_INTERVAL / 2));
        let later = start + UNREACHABLE_AFTER;
        assert!(state.start_probe(later) && state.is_lost(later));
        state.record_response(later);
        assert!(state.is_confirmed(later) && !state.is_confirmed(later + CONFIRMATION_TTL));
        assert!(!state.is_lost(later + 100 * UNREACHABLE_AFTER));
    }
}
