//! The results of an instance's `/readyz`.

use std::time::Duration;

use bytes::Bytes;
use http::{Response, StatusCode};
use tokio::time::Instant;

/// The checks that fail while an apiserver starts or stops. It serves reads although others fail, such as that of a KMS.
const RESTART_CHECKS: [&str; 4] = ["poststarthook/", "informer-sync", "autoregister-completion", "shutdown"];
/// How long an instance that responds can count as restarting. After that, its refusals are taken at their word.
const MAX_START_TIME: Duration = Duration::from_secs(60);

/// The state of an apiserver instance, as a load balancer would see it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Readiness {
    /// It has not been asked yet, or does not tell weir: 401, 403 or 429.
    #[default]
    Unknown,
    /// `/readyz` responds with 200.
    Ready,
    /// `/readyz` fails, or does not respond.
    NotReady,
}

/// The last result of an instance, and how long it has been failing.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ReadinessRecord {
    pub(super) state: Readiness,
    /// When the first and the last of the current failures were seen.
    failures: Option<(Instant, Instant)>,
    /// Whether the last response named a failed check of etcd.
    pub(super) lacks_etcd: bool,
    /// If the last probe got no response: when a probe last found the instance responding to nothing else either.
    down_at: Option<Instant>,
    /// Since when every response has been that of an apiserver which starts or stops.
    starting_since: Option<Instant>,
}

impl Readiness {
    /// All states.
    pub(crate) const ALL: [Self; 3] = [Self::Unknown, Self::Ready, Self::NotReady];

    /// The state's name in metrics and reports.
    pub fn label(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Ready => "ready",
            Self::NotReady => "not ready",
        }
    }

    /// Interprets the response to `/readyz`, or the lack of one.
    pub(crate) fn of(response: Option<&Response<Bytes>>) -> Self {
        match response.map(Response::status) {
            Some(StatusCode::OK) => Self::Ready,
            Some(status) if !status.is_server_error() => Self::Unknown,
            Some(_) | None => Self::NotReady,
        }
    }
}

impl ReadinessRecord {
    /// `is_responsive` says whether any other request has lately had a response.
    pub(super) fn record(&mut self, response: Option<&Response<Bytes>>, is_responsive: bool, now: Instant) {
        self.state = Readiness::of(response);
        let first = self.failures.map_or(now, |(first, _)| first);
        self.failures = (self.state == Readiness::NotReady).then_some((first, now));
        // Not `etcd-override-0`, which usually holds only events.
        self.lacks_etcd = response
            .is_some_and(|response| has_failed(response, "etcd ") || has_failed(response, "etcd-readiness"));
        self.down_at = response.is_none().then(|| self.down_at.filter(|_| is_responsive).unwrap_or(now));
        // Until it has loaded its RBAC rules, an apiserver responds with 403 to everybody.
        let is_starting = response
            .is_some_and(|response| response.status() == StatusCode::FORBIDDEN || shows_restart(response));
        self.starting_since = is_starting.then(|| self.starting_since.unwrap_or(now));
    }

    /// Whether the apiserver responds, but is starting or stopping.
    pub(super) fn is_starting(&self, now: Instant) -> bool {
        self.starting_since.is_some_and(|since| now - since < MAX_START_TIME)
    }

    /// Whether the apiserver was stopping, down or starting at the last probe, which can be 3 s old.
    pub(super) fn is_restarting(&self, now: Instant) -> bool {
        self.down_at.is_some_and(|at| now - at < MAX_START_TIME) || self.is_starting(now)
    }

    /// The time from the first to the last of the failures in a row.
    pub(super) fn failing_for(&self) -> Duration {
        self.failures.map_or_default(|(first, last)| last - first)
    }
}

/// Whether a response to `/readyz` shows a start or a shutdown. An error that names no check comes from an apiserver that
/// refuses all requests, as it does while it stops.
pub(crate) fn shows_restart(response: &Response<Bytes>) -> bool {
    let has_failed = |check| has_failed(response, check);
    response.status().is_server_error() && (!has_failed("") || RESTART_CHECKS.into_iter().any(has_failed))
}

/// Whether a response to `/readyz` names a failed check that begins with `check`.
fn has_failed(response: &Response<Bytes>, check: &str) -> bool {
    String::from_utf8_lossy(response.body()).contains(&format!("[-]{check}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_server_errors_and_silence_count_as_failures() {
        let start = Instant::now();
        let mut record = ReadinessRecord::default();
        for (second, status, state, failing_for) in [
            (0, Some(500), Readiness::NotReady, 0),
            (3, None, Readiness::NotReady, 3),
            (6, Some(429), Readiness::Unknown, 0),
            (9, Some(503), Readiness::NotReady, 0),
            (12, Some(403), Readiness::Unknown, 0),
            (15, Some(200), Readiness::Ready, 0),
        ] {
            let response =
                status.map(|code: u16| Response::builder().status(code).body(Bytes::new()).unwrap());
            record.record(response.as_ref(), false, start + Duration::from_secs(second));
            assert_eq!((record.state, record.failing_for().as_secs()), (state, failing_for), "{status:?}");
        }
    }

    #[test]
    fn a_restart_lasts_from_the_first_silence_until_readyz_passes_and_a_start_for_a_minute_at_most() {
        let start = Instant::now();
        let mut record = ReadinessRecord::default();
        for (second, status, is_restarting, is_starting) in [
            (0, Some(200), false, false),
            (3, None, true, false),
            (600, None, true, false),
            (603, Some(403), true, true),
            (606, Some(500), true, true),
            (663, Some(403), false, false),
            (666, Some(401), false, false),
            (669, Some(403), true, true),
            (672, Some(200), false, false),
        ] {
            let now = start + Duration::from_secs(second);
            let response =
                status.map(|code: u16| Response::builder().status(code).body(Bytes::new()).unwrap());
            record.record(response.as_ref(), false, now);
            assert_eq!(
                (record.is_restarting(now), record.is_starting(now)),
                (is_restarting, is_starting),
                "{second}"
            );
        }
    }

    #[test]
    fn an_instance_that_fails_only_its_probes_restarts_for_a_minute_at_most() {
        let start = Instant::now();
        let mut record = ReadinessRecord::default();
        for (now, expected) in [(start, true), (start + MAX_START_TIME, false)] {
            record.record(None, true, now);
            assert_eq!(record.is_restarting(now), expected);
        }
    }

    #[test]
    fn only_the_checks_of_a_start_or_a_shutdown_keep_an_instance_away() {
        for (status, body, expected) in [
            (200_u16, "ok", false),
            (500, "[-]etcd-override-1 failed: reason withheld\n[+]informer-sync ok", false),
            (500, "[-]kms-providers failed: reason withheld\n[+]shutdown ok", false),
            (500, "[+]ping ok\n[-]poststarthook/rbac/bootstrap-roles failed: reason withheld", true),
            (500, "[-]shutdown failed: reason withheld", true),
            (503, r#"{"kind":"Status"}"#, true),
        ] {
            let response = Response::builder().status(status).body(Bytes::from(body)).unwrap();
            assert_eq!(shows_restart(&response), expected, "{body}");
        }
    }
}
