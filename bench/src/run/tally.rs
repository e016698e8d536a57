//! Aggregates request outcomes: latencies (overall and per second), bytes and failures.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;
use tokio::time::Instant;

use super::sources::Sources;
use super::timeline::Timeline;
use crate::client::RequestError;
use crate::latency::Latency;
use crate::report::{Failure, Row, TimelinePoint};
use crate::schedule::{self, AchievedFraction, Schedule};

/// Outcome of one request.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// A successful response.
    Succeeded {
        /// How long it took.
        latency: Duration,
        /// When its last byte arrived.
        at: Instant,
        /// Bytes after decompression.
        bytes: u64,
        /// Bytes on the wire.
        wire_bytes: u64,
    },
    /// No response, or an error status.
    Failed(RequestError),
}

/// Aggregated outcomes of one kind of request.
#[derive(Debug)]
pub(crate) struct Tally {
    started_at: Instant,
    /// All latencies.
    pub(crate) latency: Latency,
    /// Bytes after decompression.
    pub(crate) bytes: u64,
    /// Bytes on the wire.
    pub(crate) wire_bytes: u64,
    pub(crate) sources: Sources,
    /// Microseconds from the start to each response.
    arrivals: Histogram<u64>,
    failures: BTreeMap<String, u64>,
    seconds: Timeline,
}

/// Maximum number of distinct error messages. Further ones are counted together, by their status.
const MAX_FAILURE_MESSAGES: usize = 8;

/// Over a year.
const MAX_ARRIVAL_MICROS: u64 = 1 << 45;

impl Tally {
    /// Creates an empty tally whose timeline starts at `started_at`.
    pub(crate) fn new(started_at: Instant) -> Self {
        Self {
            started_at,
            latency: Latency::new(),
            bytes: 0,
            wire_bytes: 0,
            sources: Sources::default(),
            arrivals: Histogram::new_with_max(MAX_ARRIVAL_MICROS, 3)
                .expect("the bound and the digits are valid"),
            failures: BTreeMap::new(),
            seconds: Timeline::default(),
        }
    }

    /// Records an outcome.
    pub(crate) fn record(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Succeeded { latency, at, bytes, wire_bytes } => {
                self.bytes += bytes;
                self.wire_bytes += wire_bytes;
                self.record_response(latency, at);
            }
            Outcome::Failed(error) => self.record_failure(&error),
        }
    }

    /// Records a response without counting its bytes.
    pub(crate) fn record_response(&mut self, latency: Duration, at: Instant) {
        self.latency.record(latency);
        let offset = at.saturating_duration_since(self.started_at);
        self.arrivals.saturating_record(offset.as_micros() as u64);
        self.seconds.record(offset.as_secs(), latency);
    }

    pub(crate) fn add_failures(&mut self, other: &Self) {
        for (message, count) in &other.failures {
            *self.failures.entry(message.clone()).or_default() += count;
        }
    }

    /// Records a failure.
    pub(crate) fn record_failure(&mut self, error: &RequestError) {
        self.count_failure(error, "");
    }

    /// Records a failure after which the client sends its request again.
    pub(crate) fn record_retry(&mut self, error: &RequestError) {
        self.count_failure(error, Failure::RETRIED);
    }

    fn count_failure(&mut self, error: &RequestError, suffix: &str) {
        let text = describe(error) + suffix;
        let has_room = self.failures.contains_key(&text) || self.failures.len() < MAX_FAILURE_MESSAGES;
        // Messages name their object, so one cause can have many. The advice needs its status.
        let text = match error {
            _ if has_room => text,
            RequestError::Refused { status, .. } => format!("{status}: other messages{suffix}"),
            _ => format!("others{suffix}"),
        };
        *self.failures.entry(text).or_default() += 1;
    }

    /// Number of successful responses.
    pub(crate) fn count(&self) -> u64 {
        self.arrivals.len()
    }

    /// Failures, grouped by error message.
    pub(crate) fn failures(&self) -> Vec<Failure> {
        let failures = self.failures.iter();
        failures.map(|(message, count)| Failure { what: message.clone(), count: *count }).collect()
    }

    /// The achieved fraction of `schedule`.
    pub(crate) fn achieved(&self, schedule: &Schedule) -> AchievedFraction {
        schedule.achieved_by(self.count(), self.needed())
    }

    /// Ratio of the achieved rate to that of responses spread evenly over `planned`, capped at 1.
    pub(crate) fn pace(&self, planned: Duration) -> f64 {
        if self.count() == 0 {
            return 0.0;
        }
        let share = schedule::without_stragglers(self.count()) as f64 / self.count() as f64;
        schedule::pace(planned.mul_f64(share), self.needed())
    }

    /// The time until all but the stragglers had arrived, less the latency that every request has.
    fn needed(&self) -> Duration {
        Duration::from_micros(self.arrivals.value_at_quantile(0.99)).saturating_sub(self.latency.fastest())
    }

    /// A row with these outcomes, and no costs.
    pub(crate) fn row(&self, endpoint: &str) -> Row {
        Row {
            count: self.count(),
            latency: self.latency.percentiles(),
            curve: self.latency.curve(),
            bytes: self.bytes,
            wire_bytes: self.wire_bytes,
            failures: self.failures(),
            timeline: self.seconds(),
            ..Row::empty(endpoint, AchievedFraction(1.0))
        }
    }

    /// Latencies per second.
    pub(crate) fn seconds(&self) -> Vec<TimelinePoint> {
        self.seconds.points()
    }
}

impl Outcome {
    /// A response that has just arrived.
    pub(crate) fn answered(since: Instant, bytes: u64, wire_bytes: u64) -> Self {
        let at = Instant::now();
        Self::Succeeded { latency: at.saturating_duration_since(since), at, bytes, wire_bytes }
    }
}

/// Formats an error with its causes. For an error status it omits the request path, so that equal errors
/// group together.
fn describe(error: &RequestError) -> String {
    if let RequestError::Refused { status, message, .. } = error {
        return format!("{status}: {message}");
    }
    let mut text = error.to_string();
    let mut cause = std::error::Error::source(error);
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use http::{Method, StatusCode};

    use super::*;

    #[test]
    fn failures_with_many_messages_keep_their_status() {
        let mut tally = Tally::new(Instant::now());
        for number in 0..MAX_FAILURE_MESSAGES + 5 {
            tally.record_failure(&RequestError::Refused {
                method: Method::PATCH,
                path: String::new(),
                status: StatusCode::NOT_FOUND,
                message: format!("name-{number} not found"),
            });
        }
        let most_frequent = tally.failures().into_iter().max_by_key(|failure| failure.count).unwrap();
        assert_eq!((most_frequent.what.as_str(), most_frequent.count), ("404 Not Found: other messages", 5));
    }
}
