//! Process resource metrics, collected at scrape time. An unavailable value, such as one from `/proc` outside
//! Linux, is omitted because a zero would look like a measurement.

use std::fmt;

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{counter::ConstCounter, gauge::ConstGauge},
    registry::Unit,
};
use rustix::{
    param::page_size,
    time::{ClockId, clock_gettime},
};

use crate::Lifecycle;

/// Collects memory, file descriptor and CPU usage under the standard Prometheus names.
#[derive(Debug)]
pub(super) struct ProcessMetrics;

/// Collects the number of tasks in a [`Lifecycle`].
#[derive(Debug)]
pub(super) struct TaskMetrics(pub(super) Lifecycle);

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
        if let Some(bytes) = resident_bytes() {
            let resident = ConstGauge::new(bytes);
            let name = "process_resident_memory";
            let help = "Resident memory size";
            let metric = encoder.encode_descriptor(name, help, Some(&Unit::Bytes), resident.metric_type())?;
            resident.encode(metric)?;
        }
        if let Some(count) = open_files() {
            let open = ConstGauge::new(count);
            let help = "Number of open file descriptors";
            open.encode(encoder.encode_descriptor("process_open_fds", help, None, open.metric_type())?)?;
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

/// The resident set size. The second field of `statm` gives it in pages.
fn resident_bytes() -> Option<i64> {
    let statm = std::fs::read_to_string("/proc/self/statm").ok()?;
    let pages: i64 = statm.split(' ').nth(1)?.parse().ok()?;
    pages.checked_mul(i64::try_from(page_size()).ok()?)
}

/// The number of open file descriptors, excluding the one used to count them.
fn open_files() -> Option<i64> {
    let open = std::fs::read_dir("/proc/self/fd").ok()?.count();
    i64::try_from(open.saturating_sub(1)).ok()
}
