//! What a run came to: rows, as a table for people and as JSON for programs.

mod html;
mod table;

use serde::Serialize;

pub use self::html::html;
pub use self::table::{comparisons, table};
use super::compare::Comparison;
use super::latency::Ranks;
use super::run::{Endpoint, Tally};
use super::schedule::Held;
use super::servers::{NoProcess, Reading, Sample, Usage};

/// A run.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The version of weir that measured.
    pub version: &'static str,
    /// When it began, in seconds since 1970.
    pub began: u64,
    /// The processors of the machine.
    pub processors: usize,
    /// The command line.
    pub command: Vec<String>,
    /// What was measured.
    pub rows: Vec<Row>,
    /// How two endpoints stand to each other.
    pub comparisons: Vec<Comparison>,
}

/// One measurement.
#[derive(Clone, Debug, Serialize)]
pub struct Row {
    /// Who was asked.
    pub endpoint: String,
    /// What was measured.
    pub what: String,
    /// What is counted: lists, deliveries.
    pub unit: &'static str,
    /// How many a second were planned; of deliveries, as many as the writes make. None where nothing was planned.
    pub planned_rate: Option<f64>,
    /// The share of the schedule that was held.
    pub held: Held,
    /// Whether it was less than 95 %: then the row says nothing about its rate.
    pub void: bool,
    /// How many were counted.
    pub count: u64,
    /// How long it took, in seconds.
    pub seconds: f64,
    /// Latencies in milliseconds.
    pub latency: Ranks,
    /// Value by percentile.
    pub curve: Vec<(f64, f64)>,
    /// Bytes of the answers, decompressed.
    pub bytes: u64,
    /// Bytes of the answers as they came.
    pub wire_bytes: u64,
    /// How many answers were checked.
    pub checked: u64,
    /// What the servers used.
    pub servers: Vec<Usage>,
    /// Seconds of processor time that the other endpoint of a comparison used meanwhile, for the writes.
    pub other_cpu_seconds: f64,
    /// Seconds of the servers' processor time that are not for answers: the same writes cost them as much while another
    /// endpoint was asked.
    pub background_cpu_seconds: f64,
    /// Seconds of processor time that the generator itself used.
    pub own_cpu_seconds: f64,
    /// What failed.
    pub failures: Vec<Failure>,
    /// Latencies by the second.
    pub timeline: Vec<Second>,
    /// What the servers used from second to second, from when the measurement was prepared.
    pub samples: Vec<Sample>,
    /// Further figures.
    pub figures: Vec<Figure>,
}

/// What failed, and how often.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Failure {
    /// How.
    pub what: String,
    /// How often.
    pub count: u64,
}

/// Latencies of one second.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Second {
    /// Which one.
    pub second: u64,
    /// How many.
    pub count: u64,
    /// Half took at most so many milliseconds.
    pub p50: f64,
    /// 99 of 100.
    pub p99: f64,
}

/// A figure of one measurement only.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Figure {
    /// What it is, with its unit.
    pub what: &'static str,
    /// How much.
    pub value: f64,
}

// === impl Report ===

impl Report {
    /// A run that begins now.
    pub fn begin(command: Vec<String>) -> Self {
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        Self {
            version: env!("CARGO_PKG_VERSION"),
            began: now.as_secs(),
            processors: std::thread::available_parallelism().map_or(0, usize::from),
            command,
            rows: Vec::new(),
            comparisons: Vec::new(),
        }
    }
}

// === impl Row ===

impl Row {
    /// A row of what was counted, and of what the processes used since a reading.
    pub fn of(endpoint: &Endpoint, tally: &Tally, before: &Reading) -> Result<Self, NoProcess> {
        let after = endpoint.reading()?;
        let mut servers = after.since(before);
        let others = servers.split_off(endpoint.pids.len());
        Ok(Self {
            count: tally.count(),
            latency: tally.latency.ranks(),
            curve: tally.latency.curve(),
            bytes: tally.bytes,
            wire_bytes: tally.wire_bytes,
            servers,
            other_cpu_seconds: others.iter().map(|usage| usage.cpu_seconds).sum(),
            own_cpu_seconds: after.own_since(before),
            failures: tally.failures(),
            timeline: tally.seconds(),
            ..Self::empty(&endpoint.name, Held(1.0))
        })
    }

    /// A row of nothing.
    pub fn empty(endpoint: &str, held: Held) -> Self {
        Self {
            endpoint: endpoint.to_owned(),
            what: String::new(),
            unit: "requests",
            planned_rate: None,
            held,
            void: held.is_void(),
            count: 0,
            seconds: 0.0,
            latency: Ranks::default(),
            curve: Vec::new(),
            bytes: 0,
            wire_bytes: 0,
            checked: 0,
            servers: Vec::new(),
            other_cpu_seconds: 0.0,
            background_cpu_seconds: 0.0,
            own_cpu_seconds: 0.0,
            failures: Vec::new(),
            timeline: Vec::new(),
            samples: Vec::new(),
            figures: Vec::new(),
        }
    }

    /// Says how much of its schedule was held.
    pub fn hold(&mut self, held: Held) {
        (self.held, self.void) = (held, held.is_void());
    }

    /// Processor seconds of all servers, for answers.
    pub fn cpu_seconds(&self) -> f64 {
        let used: f64 = self.servers.iter().map(|usage| usage.cpu_seconds).sum();
        (used - self.background_cpu_seconds).max(0.0)
    }

    /// Milliseconds of the servers' processor time for each that was counted; none without processes to read.
    pub fn cpu_each(&self) -> Option<f64> {
        let is_known = !self.servers.is_empty() && self.count > 0;
        is_known.then(|| self.cpu_seconds() * 1e3 / self.count as f64)
    }

    /// How many failed.
    pub fn failed(&self) -> u64 {
        self.failures.iter().map(|failure| failure.count).sum()
    }
}
