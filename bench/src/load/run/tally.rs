//! Aggregates request outcomes: latencies (overall and per second), bytes and failures.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::load::client::RequestError;
use crate::load::latency::{Latency, Percentiles};
use crate::load::report::{Failure, TimelinePoint};
use crate::load::schedule::{self, AchievedFraction, Schedule};

/// Outcome of one request.
#[derive(Debug)]
pub enum Outcome {
    /// A successful response.
    Answered {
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
pub struct Tally {
    started_at: Instant,
    /// All latencies.
    pub latency: Latency,
    /// Bytes after decompression.
    pub bytes: u64,
    /// Bytes on the wire.
    pub wire_bytes: u64,
    arrivals: Vec<Duration>,
    failures: BTreeMap<String, u64>,
    seconds: BTreeMap<u64, Latency>,
}

/// Maximum number of distinct error messages. Further ones are counted as "others".
const MAX_FAILURE_MESSAGES: usize = 8;

impl Tally {
    /// Creates an empty tally whose timeline starts at `started_at`.
    pub fn new(started_at: Instant) -> Self {
        Self {
            started_at,
            latency: Latency::new(),
            bytes: 0,
            wire_bytes: 0,
            arrivals: Vec::new(),
            failures: BTreeMap::new(),
            seconds: BTreeMap::new(),
        }
    }

    /// Records an outcome.
    pub fn record(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Answered { latency, at, bytes, wire_bytes } => {
                self.bytes += bytes;
                self.wire_bytes += wire_bytes;
                self.record_response(latency, at);
            }
            Outcome::Failed(error) => self.record_failure(&error),
        }
    }

    /// Records a response without counting its bytes.
    pub fn record_response(&mut self, latency: Duration, at: Instant) {
        self.latency.record(latency);
        let offset = at.saturating_duration_since(self.started_at);
        self.arrivals.push(offset);
        self.seconds.entry(offset.as_secs()).or_default().record(latency);
    }

    /// Merges a tally that began no later than this one, shifting its times to this one's timeline.
    pub fn add(&mut self, other: &Self) {
        self.latency.add(&other.latency);
        self.bytes += other.bytes;
        self.wire_bytes += other.wire_bytes;
        let earlier = self.started_at.saturating_duration_since(other.started_at);
        self.arrivals.extend(other.arrivals.iter().map(|arrival| arrival.saturating_sub(earlier)));
        for (second, latency) in &other.seconds {
            let second = second.saturating_sub(earlier.as_secs());
            self.seconds.entry(second).or_default().add(latency);
        }
        for (message, count) in &other.failures {
            *self.failures.entry(message.clone()).or_default() += count;
        }
    }

    /// Records a failure.
    pub fn record_failure(&mut self, error: &RequestError) {
        let text = describe(error);
        let is_known = self.failures.contains_key(&text) || self.failures.len() < MAX_FAILURE_MESSAGES;
        let text = if is_known { text } else { "others".to_owned() };
        *self.failures.entry(text).or_default() += 1;
    }

    /// Number of successful responses.
    pub fn count(&self) -> u64 {
        self.arrivals.len() as u64
    }

    /// Failures, grouped by error message.
    pub fn failures(&self) -> Vec<Failure> {
        let failures = self.failures.iter();
        failures.map(|(message, count)| Failure { what: message.clone(), count: *count }).collect()
    }

    /// The achieved fraction of `schedule`.
    pub fn achieved(&self, schedule: &Schedule) -> AchievedFraction {
        schedule.achieved(self.arrivals.clone(), self.latency.fastest())
    }

    /// Ratio of the achieved rate to that of responses spread evenly over `planned`, capped at 1.
    pub fn pace(&self, planned: Duration) -> f64 {
        let share = |count: usize| planned.mul_f64(count as f64 / self.arrivals.len().max(1) as f64);
        schedule::pace(&mut self.arrivals.clone(), self.latency.fastest(), share)
    }

    /// Latencies per second.
    pub fn seconds(&self) -> Vec<TimelinePoint> {
        let seconds = self.seconds.iter().map(|(second, latency)| {
            let Percentiles { count, p50, p99, .. } = latency.percentiles();
            TimelinePoint { second: *second, count, p50, p99 }
        });
        seconds.collect()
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
