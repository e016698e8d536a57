//! The last response on one path to an instance, and the probes that have got none since.

use std::time::Duration;

use tokio::time::Instant;

/// A caller waits this long before the first probe, and a path that has had a response within this time is not probed.
pub(crate) const PROBE_DELAY: Duration = Duration::from_millis(500);

/// The time between two probes of a path, and from the first one until an instance counts as silent.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// A response, or a probe without one, says nothing about the present after this time. So a process that was paused has to
/// probe before it decides. Each probe costs upstream a TLS handshake.
pub(super) const EXPIRY: Duration = Duration::from_secs(10);

/// The responses and probes of one path.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Contact {
    pub(super) last_response: Option<Instant>,
    /// The first probe after `last_response`.
    pub(super) unanswered_since: Option<Instant>,
    /// The last probe after `last_response`.
    last_probe: Option<Instant>,
}

impl Contact {
    pub(super) fn record_response(&mut self, now: Instant) {
        *self = Self { last_response: Some(now), unanswered_since: None, last_probe: None };
    }

    /// Returns whether a probe is due, and if so counts it as unanswered.
    pub(super) fn start_probe(&mut self, now: Instant) -> bool {
        let has_probed = self.last_probe.is_some_and(|at| now - at < PROBE_INTERVAL);
        if has_probed || self.has_responded_within(PROBE_DELAY, now) {
            return false;
        }
        self.unanswered_since = Some(now - self.unanswered_for(now));
        self.last_probe = Some(now);
        true
    }

    pub(super) fn has_responded_within(&self, period: Duration, now: Instant) -> bool {
        self.last_response.is_some_and(|at| now - at < period)
    }

    /// How long probes have got no response. Zero if the last probe has expired.
    pub(super) fn unanswered_for(&self, now: Instant) -> Duration {
        let has_expired = self.last_probe.is_some_and(|at| now - at >= EXPIRY);
        self.unanswered_since.filter(|_| !has_expired).map_or_default(|since| now - since)
    }
}
