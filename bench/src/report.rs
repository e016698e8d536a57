//! Results of a run, rendered as a table, HTML or JSON.

mod advice;
pub(crate) mod compare;
mod conclusion;
pub(crate) mod document;
mod html;
mod merge;
mod opening;
pub(crate) mod require;
pub(crate) mod subject;
mod summary;
mod table;
pub(crate) mod verdict;

use serde::Serialize;

use self::compare::Comparison;
pub use self::html::html;
pub use self::table::{comparisons, table};
use crate::latency::{Latency, Percentiles};
use crate::schedule::AchievedFraction;
use crate::servers::{Sample, Usage};

/// The results of a run.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// Version of the weir binary that ran the benchmark.
    pub(crate) version: &'static str,
    /// Start time, in seconds since 1970.
    pub(crate) began: u64,
    /// Number of available CPUs.
    pub(crate) processors: usize,
    /// The command line.
    pub(crate) command: Vec<String>,
    /// The measurements.
    pub rows: Vec<Row>,
    /// A/B comparisons, if two endpoints were measured.
    pub comparisons: Vec<Comparison>,
}

/// One measurement.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Row {
    /// The endpoint's name.
    pub endpoint: String,
    /// The measurement's name.
    pub what: String,
    /// The unit counted, such as lists or deliveries.
    pub unit: &'static str,
    /// Planned rate per second; for deliveries, the rate that the writes imply. `None` if there was no
    /// schedule.
    pub planned_rate: Option<f64>,
    /// Achieved fraction of the schedule.
    pub held: AchievedFraction,
    /// Whether `held` is below 95 % or the generator stalled, in which case the results are not valid for the planned rate.
    pub void: bool,
    /// Number of units completed.
    pub count: u64,
    /// Duration in seconds.
    pub(crate) seconds: f64,
    /// Latencies in milliseconds.
    pub latency: Percentiles,
    /// `(percentile, milliseconds)` points.
    pub(crate) curve: Vec<(f64, f64)>,
    /// Response bytes after decompression.
    pub bytes: u64,
    /// Response bytes on the wire.
    pub(crate) wire_bytes: u64,
    /// Number of responses or events verified.
    pub checked: u64,
    /// Resource usage of the server processes.
    pub servers: Vec<Usage>,
    /// CPU seconds that the other endpoint of a comparison spent on the writes during this measurement.
    pub other_cpu_seconds: f64,
    /// CPU seconds to subtract from the servers' usage: their idle cost, or that of the same writes while the other
    /// endpoint was measured.
    pub background_cpu_seconds: f64,
    /// CPU seconds used by the generator.
    pub(crate) own_cpu_seconds: f64,
    /// Failed requests, grouped by error.
    pub failures: Vec<Failure>,
    /// Latencies per second.
    pub(crate) timeline: Vec<TimelinePoint>,
    /// Server resource usage per second, including the setup phase.
    pub(crate) samples: Vec<Sample>,
    /// Scenario-specific metrics.
    pub figures: Vec<Figure>,
}

/// An error and its count.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Failure {
    /// The error message.
    pub what: String,
    /// Number of occurrences.
    pub(crate) count: u64,
}

/// Latencies of one second.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct TimelinePoint {
    /// Seconds since the start.
    pub(crate) second: u64,
    /// Number of samples.
    pub(crate) count: u64,
    /// Median, in milliseconds.
    pub(crate) p50: f64,
    /// 99th percentile, in milliseconds.
    pub(crate) p99: f64,
}

/// A scenario-specific metric.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Figure {
    /// Its name and unit.
    pub what: &'static str,
    /// Its value.
    pub value: f64,
}

/// A stall of the generator from which a row can be void.
const MIN_STALL_MILLIS: f64 = 250.0;

/// Three ticks of the CPU clock in `/proc`. Less is not a measurement.
const MIN_CPU_SECONDS: f64 = 0.03;

/// Stands for a figure that is within the noise.
const TOO_SMALL: &str = "too small to measure";

impl Failure {
    /// The end of the message of a failure after which the client sent its request again.
    pub(crate) const RETRIED: &str = " (retried)";

    fn is_retried(&self) -> bool {
        self.what.ends_with(Self::RETRIED)
    }
}

impl Figure {
    pub(crate) const RESPONSES: &str = "responses";
    pub(crate) const MIRRORED: &str = "requests that a mirror answered";
    pub(crate) const PASSED: &str = "requests that weir passed through";
    /// The part of `MIRRORED` whose initial events the apiserver listed.
    pub(crate) const LISTED: &str = "of them after a direct list";
    /// The parts of `PASSED`. Each ends with a reason in `Weir-Answered-By`.
    pub(crate) const PASSED_FOR: [&str; 13] = [
        Self::FOR_FRESHNESS,
        "of them for not mirrored",
        "of them for lone request",
        "of them for mirror is loading",
        "of them for encoding",
        "of them for options",
        "of them for upstream says more",
        "of them for too old",
        "of them for not reached yet",
        "of them for not found here",
        "of them for no permit",
        "of them for audit",
        "of them for not a read of objects",
    ];
    pub(crate) const FOR_FRESHNESS: &str = "of them for freshness";
    /// The part of `FOR_FRESHNESS` that weir passes by design, and not for want of a proof.
    pub(crate) const CONSISTENT_GETS: &str = "consistent gets among the passed";
    pub(crate) const LATENESS: &str = "generator late by ms";
    pub(crate) const SERVER_CPU: &str = "apiserver CPU s";
    pub(crate) const SERVER_IDLE_CPU: &str = "apiserver idle CPU s";
    pub(crate) const SERVER_MEMORY: &str = "apiserver RSS MB";
    pub(crate) const SERVER_REQUESTS: &str = "apiserver requests";
    pub(crate) const SERVER_REJECTIONS: &str = "apiserver rejections";
    pub(crate) const ETCD_REQUESTS: &str = "apiserver etcd requests";

    pub(crate) fn of_writes(latency: &Latency) -> [Self; 3] {
        let Percentiles { count, p50, p99, .. } = latency.percentiles();
        [("writes", count as f64), ("write p50 ms", p50), ("write p99 ms", p99)]
            .map(|(what, value)| Self { what, value })
    }

    /// The reason in `Weir-Answered-By` that one of [`Self::PASSED_FOR`] counts.
    pub(crate) fn pass_reason(name: &str) -> &str {
        name.trim_start_matches("of them for ")
    }

    /// Whether it belongs into the notes below the table. The server's cost has a table of its own.
    fn is_noteworthy(&self) -> bool {
        match self.what {
            Self::RESPONSES => false,
            Self::LATENESS => self.value >= 50.0,
            name => !name.starts_with("apiserver "),
        }
    }
}

impl Report {
    /// Creates an empty report that starts now.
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

impl Row {
    /// An empty row.
    pub(crate) fn empty(endpoint: &str, achieved: AchievedFraction) -> Self {
        let void = achieved.is_void();
        Self { endpoint: endpoint.to_owned(), unit: "requests", held: achieved, void, ..Self::default() }
    }

    /// Sets the achieved fraction of the schedule, and `void` accordingly.
    pub(crate) fn set_achieved(&mut self, achieved: AchievedFraction) {
        self.held = achieved;
        self.void = achieved.is_void() || self.generator_stall().is_some();
    }

    pub(crate) fn figure(&self, name: &str) -> Option<f64> {
        self.figures.iter().find(|figure| figure.what == name).map(|figure| figure.value)
    }

    /// The generator's longest stall in milliseconds, if it can explain the 99th percentile. That needs at least half of
    /// that percentile, and 1 % of the row's duration.
    fn generator_stall(&self) -> Option<f64> {
        let limit = MIN_STALL_MILLIS.max(self.latency.p99 / 2.0).max(self.seconds * 1e3 / 100.0);
        self.figure(Figure::LATENESS).filter(|late| *late >= limit)
    }

    /// False for a row that breaks down another, and so has no cost of its own.
    fn has_own_window(&self) -> bool {
        self.figure(Figure::LATENESS).is_some()
    }

    /// Without a response, the latencies are zero and mean nothing.
    fn has_responses(&self) -> bool {
        self.count > 0
    }

    fn has_measurable_cpu(&self) -> bool {
        self.cpu_seconds() >= MIN_CPU_SECONDS
    }

    /// CPU seconds of all server processes, less the background cost.
    pub(crate) fn cpu_seconds(&self) -> f64 {
        let used: f64 = self.servers.iter().map(|usage| usage.cpu_seconds).sum();
        (used - self.background_cpu_seconds).max(0.0)
    }

    /// Resident bytes of all server processes at the end.
    pub(crate) fn rss_bytes(&self) -> u64 {
        self.servers.iter().map(|usage| usage.rss_bytes).sum()
    }

    /// Server CPU milliseconds per unit; `None` without monitored processes or completed units.
    pub(crate) fn cpu_each(&self) -> Option<f64> {
        let is_known = !self.servers.is_empty() && self.count > 0;
        is_known.then(|| self.cpu_seconds() * 1e3 / self.count as f64)
    }

    /// Number of failed requests that their clients did not send again.
    fn given_up(&self) -> u64 {
        self.failures.iter().filter(|failure| !failure.is_retried()).map(|failure| failure.count).sum()
    }

    /// Whether the row got its whole load, and no request failed for good.
    fn is_valid(&self) -> bool {
        !self.void && self.given_up() == 0
    }

    /// Number of failed requests, including those that were retried.
    pub fn failed(&self) -> u64 {
        self.failures.iter().map(|failure| failure.count).sum()
    }
}
