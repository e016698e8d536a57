//! CPU time and resident memory of server processes, read from `/proc`. The generator's own CPU time is
//! recorded separately so that it is not mistaken for the server's.

use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;

use rustix::param::clock_ticks_per_second;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use rustix::time::{ClockId, clock_gettime};

/// A server process to monitor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(transparent)]
pub struct ServerPid(pub u32);

/// Cumulative resource usage of a process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProcessUsage {
    /// User and system CPU time, over all threads.
    pub(crate) cpu: Duration,
    /// Bytes resident now.
    pub(crate) rss: u64,
}

/// Resource usage of a process between two readings.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Usage {
    /// The process.
    pub(crate) pid: ServerPid,
    /// Its name.
    pub(crate) name: String,
    /// CPU seconds.
    pub(crate) cpu_seconds: f64,
    /// Bytes resident at the end.
    pub rss_bytes: u64,
}

/// Resource usage of all server processes over about one second.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Sample {
    /// End of the interval, in seconds since the first reading.
    pub(crate) second: f64,
    /// CPU utilization, in cores.
    pub(crate) cores: f64,
    /// Bytes resident then.
    pub(crate) rss_bytes: u64,
}

/// Snapshot of the resource usage of several processes.
#[derive(Clone, Debug)]
pub(crate) struct UsageSnapshot {
    servers: Vec<(ServerPid, ProcessUsage)>,
    own: Duration,
}

/// Error for a process whose usage cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("cannot read the resource usage of process {pid}")]
pub struct ProcessError {
    /// The process.
    pub(crate) pid: u32,
    /// The I/O error; `None` if the data had an unexpected format.
    #[source]
    pub(crate) source: Option<std::io::Error>,
}

impl ServerPid {
    /// Reads the process's cumulative usage. Fails outside Linux.
    pub fn usage(self) -> Result<ProcessUsage, ProcessError> {
        let unknown = || ProcessError { pid: self.0, source: None };
        let cpu = parse_cpu_time(&self.read("stat")?).ok_or_else(unknown)?;
        let rss = parse_kilobytes(&self.read("status")?, "VmRSS:").ok_or_else(unknown)? as u64;
        Ok(ProcessUsage { cpu, rss })
    }

    fn name(self) -> String {
        self.read("comm").map_or_default(|name| name.trim().to_owned())
    }

    fn read(self, file: &str) -> Result<String, ProcessError> {
        let path = PathBuf::from(format!("/proc/{}/{file}", self.0));
        std::fs::read_to_string(path).map_err(|source| ProcessError { pid: self.0, source: Some(source) })
    }
}

impl UsageSnapshot {
    /// Takes a snapshot.
    pub(crate) fn of(pids: &[ServerPid]) -> Result<Self, ProcessError> {
        let servers = pids.iter().map(|pid| Ok((*pid, pid.usage()?)));
        Ok(Self { servers: servers.collect::<Result<_, _>>()?, own: own_cpu_time() })
    }

    /// Each process's usage since an earlier reading of the same processes.
    pub(crate) fn since(&self, before: &Self) -> Vec<Usage> {
        let pairs = self.servers.iter().zip(&before.servers);
        let usage = pairs.map(|((pid, now), (_, then))| Usage {
            pid: *pid,
            name: pid.name(),
            cpu_seconds: now.cpu.saturating_sub(then.cpu).as_secs_f64(),
            rss_bytes: now.rss,
        });
        usage.collect()
    }

    /// CPU seconds that the generator used since an earlier reading.
    pub(crate) fn own_since(&self, before: &Self) -> f64 {
        self.own.saturating_sub(before.own).as_secs_f64()
    }
}

/// Appends a sample every second, until the future is dropped or a process exits.
pub(crate) async fn sample(
    pids: &[ServerPid],
    samples: &mut Vec<Sample>,
) -> Result<Infallible, ProcessError> {
    let started = Instant::now();
    let mut before = UsageSnapshot::of(pids)?;
    loop {
        sleep(Duration::from_secs(1)).await;
        let second = started.elapsed().as_secs_f64();
        let now = UsageSnapshot::of(pids)?;
        let used = now.since(&before);
        let length = second - samples.last().map_or(0.0, |last| last.second);
        let cores = used.iter().map(|usage| usage.cpu_seconds / length).sum();
        samples.push(Sample { second, cores, rss_bytes: used.iter().map(|usage| usage.rss_bytes).sum() });
        before = now;
    }
}

/// Parses the CPU time from `/proc/PID/stat`. The parenthesized name may itself contain spaces and
/// parentheses.
fn parse_cpu_time(stat: &str) -> Option<Duration> {
    let (_, rest) = stat.rsplit_once(')')?;
    let mut fields = rest.split_whitespace().skip(11);
    let ticks: u64 = fields.next()?.parse::<u64>().ok()? + fields.next()?.parse::<u64>().ok()?;
    Some(Duration::from_secs_f64(ticks as f64 / clock_ticks_per_second() as f64))
}

/// The user and system CPU time of this process so far, over all threads.
fn own_cpu_time() -> Duration {
    let used = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(used.tv_sec as u64, used.tv_nsec as u32)
}

/// Parses a line such as `VmRSS: 12 kB` in a file of `/proc`, and returns bytes.
fn parse_kilobytes(text: &str, label: &str) -> Option<usize> {
    let line = text.lines().find_map(|line| line.strip_prefix(label))?;
    Some(line.trim().strip_suffix("kB")?.trim().parse::<usize>().ok()? << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_proc_stat_and_status() {
        let stat = "7 (a (b) c) S 1 7 7 0 -1 4194560 900 0 0 0 250 50 0 0 20 0 9 0 100 1 1";
        let ticks = clock_ticks_per_second() as f64;
        assert_eq!(parse_cpu_time(stat), Some(Duration::from_secs_f64(300.0 / ticks)));
        assert_eq!(parse_cpu_time("7 (a) S"), None);
        assert_eq!(parse_kilobytes("Name:\tx\nVmRSS:\t   12 kB\n", "VmRSS:"), Some(12 << 10));
        assert_eq!(parse_kilobytes("Name:\tx\n", "VmRSS:"), None);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn missing_process_is_an_error() {
        let own = ServerPid(std::process::id());
        assert!(own.usage().unwrap().rss > 0);
        assert_eq!(ServerPid(u32::MAX).usage().unwrap_err().pid, u32::MAX);
        let before = UsageSnapshot::of(&[own]).unwrap();
        let usage = UsageSnapshot::of(&[own]).unwrap().since(&before);
        assert_eq!((usage.len(), usage[0].pid), (1, own));
    }
}
