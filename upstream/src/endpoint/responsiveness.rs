//! Tracks whether an instance responds. It is silent once it has responded to nothing, not even to a probe, for a
//! second.

use std::time::Duration;

use tokio::time::Instant;

/// A caller waits this long before the first probe, and an instance that has responded within this time is not probed.
pub(crate) const PROBE_DELAY: Duration = Duration::from_millis(500);

/// The time between two probes of an instance, and from the first one until the instance counts as silent.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// A probe without a response says nothing about the instance after this time.
const PROBE_EXPIRY: Duration = Duration::from_secs(10);

/// The responses and probes of one instance.
#[derive(Debug, Default)]
pub(crate) struct Responsiveness {
    last_response: Option<Instant>,
    /// The probes since the last response.
    probes: Option<Probes>,
}

#[derive(Clone, Copy, Debug)]
struct Probes {
    first: Instant,
    last: Instant,
}

impl Responsiveness {
    pub(crate) fn record_response(&mut self, now: Instant) {
        *self = Self { last_response: Some(now), probes: None };
    }

    pub(crate) fn last_response(&self) -> Option<Instant> {
        self.last_response
    }

    /// Returns whether a probe is due, and if so counts it as sent.
    pub(crate) fn start_probe(&mut self, now: Instant) -> bool {
        let probes = self.unexpired_probes(now);
        let has_responded = self.last_response.is_some_and(|at| now - at < PROBE_DELAY);
        if has_responded || probes.is_some_and(|probes| now - probes.last < PROBE_INTERVAL) {
            return false;
        }
        self.probes = Some(Probes { first: probes.map_or(now, |probes| probes.first), last: now });
        true
    }

    pub(crate) fn is_silent(&self, now: Instant) -> bool {
        self.unexpired_probes(now).is_some_and(|probes| now - probes.first >= PROBE_INTERVAL)
    }

    /// The time since the last response, but zero unless the instance is silent. So a process that was paused has to
    /// probe before it decides.
    pub(crate) fn silent_for(&self, now: Instant) -> Duration {
        let since = self.last_response.or(self.probes.map(|probes| probes.first));
        since.filter(|_| self.is_silent(now)).map(|since| now - since).unwrap_or_default()
    }

    fn unexpired_probes(&self, now: Instant) -> Option<Probes> {
        self.probes.filter(|probes| now - probes.last < PROBE_EXPIRY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_instance_is_silent_from_a_second_after_its_probe_until_any_response() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut state = Responsiveness::default();
        state.record_response(at(0));
        assert!(!state.start_probe(at(499)), "it has just responded");
        assert!(!state.is_silent(at(5_000)), "an idle instance is not silent");
        assert!(state.start_probe(at(5_000)));
        assert!(!state.start_probe(at(5_999)) && !state.is_silent(at(5_999)));
        assert!(state.start_probe(at(6_000)) && state.is_silent(at(6_000)));
        state.record_response(at(6_100));
        assert!(!state.is_silent(at(6_100)));
    }

    #[test]
    fn a_silence_counts_from_the_last_response_but_only_once_a_probe_has_failed() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut state = Responsiveness::default();
        state.record_response(at(0));
        assert!(state.start_probe(at(1_000)));
        assert_eq!([1_000, 1_001].map(|second| state.silent_for(at(second)).as_secs()), [0, 1_001]);
        state.record_response(at(1_002));
        assert_eq!(state.silent_for(at(1_003)), Duration::ZERO);
    }

    #[test]
    fn an_old_probe_says_nothing_about_the_present() {
        let start = Instant::now();
        let mut state = Responsiveness::default();
        assert!(state.start_probe(start));
        let later = start + PROBE_EXPIRY;
        assert!(!state.is_silent(later));
        assert!(state.start_probe(later) && !state.is_silent(later));
    }
}
