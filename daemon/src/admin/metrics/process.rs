//! Process resource metrics, collected at scrape time. An unavailable value, such as one from `/proc` outside
//! Linux, is omitted because a zero would look like a measurement.

use std::{fmt, time::UNIX_EPOCH};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{counter::ConstCounter, gauge::ConstGauge},
    registry::Unit,
};
use rustix::{
    process::{Resource, getrlimit},
    time::{ClockId, clock_gettime},
};

use crate::Lifecycle;

/// Collects the standard Prometheus process metrics.
#[derive(Debug)]
pub(super) struct ProcessMetrics {
    /// Seconds since the Unix epoch. The registry is among the first things that a process creates.
    started: Option<u64>,
}

/// Collects the number of tasks in a [`Lifecycle`].
#[derive(Debug)]
pub(super) struct TaskMetrics(pub(super) Lifecycle);

impl ProcessMetrics {
    pub(super) fn new() -> Self {
        Self { started: UNIX_EPOCH.elapsed().ok().map(|since| since.as_secs()) }
    }
}

impl Collector for ProcessMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let cpu = ConstCounter::new(cpu_seconds());
        let help = "Total user and system CPU time";
        cpu.encode(encoder.encode_descriptor(
            "process_cpu",
            help,
            Some(&Unit::Seconds),
            cpu.metric_type(),
        )?)?;
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let bytes = |name| status_field(&status, name)?.checked_mul(1_024);
        let max_files = getrlimit(Resource::Nofile).current;
        for (name, help, unit, value) in [
            ("process_resident_memory", "Resident memory size", Some(Unit::Bytes), bytes("VmRSS:")),
            ("process_virtual_memory", "Virtual memory size", Some(Unit::Bytes), bytes("VmSize:")),
            ("process_open_fds", "Number of open file descriptors", None, open_files()),
            ("process_max_fds", "Limit of open file descriptors", None, max_files),
            ("process_threads", "Number of threads", None, status_field(&status, "Threads:")),
            ("process_start_time", "Start time since the Unix epoch", Some(Unit::Seconds), self.started),
        ] {
            let Some(value) = value.and_then(|value| i64::try_from(value).ok()) else { continue };
            let gauge = ConstGauge::new(value);
            gauge.encode(encoder.encode_descriptor(name, help, unit.as_ref(), gauge.metric_type())?)?;
        }
        Ok(())
    }
}

impl Collector for TaskMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let tasks = ConstGauge::new(i64::try_from(self.0.len()).unwrap_or(i64::MAX));
        tasks.encode(encoder.encode_descriptor(
            "tasks",
            "Number of running tasks",
            None,
            tasks.metric_type(),
        )?)
    }
}

/// The CPU time of all threads, including those that have exited.
fn cpu_seconds() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    // The cast is exact below 2^53 seconds.
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

/// The number on a line of `/proc/self/status`, where sizes are in KiB.
fn status_field(status: &str, name: &str) -> Option<u64> {
    status.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}

/// The number of open file descriptors, excluding the one used to count them.
fn open_files() -> Option<u64> {
    let open = std::fs::read_dir("/proc/self/fd").ok()?.count();
    u64::try_from(open.saturating_sub(1)).ok()
}
