//! Aggregates request outcomes: latencies (overall and per second), bytes and failures.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::load::client::RequestError;
use crate::load::latency::Latency;
use crate::load::report::{Failure, Second};
use crate::load::schedule::{self, Held, Schedule};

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
    began: Instant,
    /// All latencies.
    pub latency: Latency,
    /// Bytes after decompression.
    pub bytes: u64,
    /// Bytes on the wire.
    pub wire_bytes: u64,
    came: Vec<Duration>,
    failures: BTreeMap<String, u64>,
    seconds: BTreeMap<u64, Latency>,
}

/// Maximum number of distinct error messages. Further ones are counted as "others".
const FAILURE_TEXTS: usize = 8;

// === impl Tally ===

impl Tally {
    /// Creates an empty tally whose timeline starts at `began`.
    pub fn new(began: Instant) -> Self {
        Self {
            began,
            latency: Latency::new(),
            bytes: 0,
            wire_bytes: 0,
            came: Vec::new(),
            failures: BTreeMap::new(),
            seconds: BTreeMap::new(),
        }
    }

    /// Records an outcome.
    pub fn take(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Answered { latency, at, bytes, wire_bytes } => {
                self.bytes += bytes;
                self.wire_bytes += wire_bytes;
                self.answered(latency, at);
            }
            Outcome::Failed(error) => self.failed(&error),
        }
    }

    /// Records a response without counting its bytes.
    pub fn answered(&mut self, latency: Duration, at: Instant) {
        self.latency.record(latency);
        let offset = at.saturating_duration_since(self.began);
        self.came.push(offset);
        self.seconds.entry(offset.as_secs()).or_default().record(latency);
    }

    /// Merges a tally that began no later than this one, shifting its times to this one's timeline.
    pub fn add(&mut self, other: &Self) {
        self.latency.add(&other.latency);
        self.bytes += other.bytes;
        self.wire_bytes += other.wire_bytes;
        let earlier = self.began.saturating_duration_since(other.began);
        self.came.extend(other.came.iter().map(|came| came.saturating_sub(earlier)));
        for (second, latency) in &other.seconds {
            let second = second.saturating_sub(earlier.as_secs());
            self.seconds.entry(second).or_default().add(latency);
        }
        for (what, count) in &other.failures {
            *self.failures.entry(what.clone()).or_default() += count;
        }
    }

    /// Records a failure.
    pub fn failed(&mut self, error: &RequestError) {
        let text = texts(error);
        let is_known = self.failures.contains_key(&text) || self.failures.len() < FAILURE_TEXTS;
        let text = if is_known { text } else { "others".to_owned() };
        *self.failures.entry(text).or_default() += 1;
    }

    /// Number of successful responses.
    pub fn count(&self) -> u64 {
        self.came.len() as u64
    }

    /// Failures, grouped by error message.
    pub fn failures(&self) -> Vec<Failure> {
        let failures = self.failures.iter();
        failures.map(|(what, count)| Failure { what: what.clone(), count: *count }).collect()
    }

    /// The achieved fraction of `schedule`.
    pub fn held(&self, schedule: &Schedule) -> Held {
        schedule.held(self.came.clone(), self.latency.fastest())
    }

    /// Ratio of the achieved rate to that of responses spread evenly over `planned`, capped at 1.
    pub fn pace(&self, planned: Duration) -> f64 {
        let share = |count: usize| planned.mul_f64(count as f64 / self.came.len().max(1) as f64);
        schedule::pace(&mut self.came.clone(), self.latency.fastest(), share)
    }

    /// Latencies per second.
    pub fn seconds(&self) -> Vec<Second> {
        let seconds = self.seconds.iter().map(|(second, latency)| {
            let ranks = latency.ranks();
            Second { second: *second, count: ranks.count, p50: ranks.p50, p99: ranks.p99 }
        });
        seconds.collect()
    }
}

/// Formats an error with its causes. For an error status it omits the request path, so that equal errors
/// group together.
fn texts(error: &RequestError) -> String {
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
