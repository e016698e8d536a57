//! Result tables of the bounds benchmarks. A bound on bytes or counts must hold on any machine. A timing
//! bound also depends on the machine, so exceeding it is reported but does not fail the run.

use std::io::Write as _;

use anyhow::Result;

/// The table of one measurement.
#[derive(Debug, Default)]
pub struct Table {
    broken: usize,
}

/// Result of comparing a value with its bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Within the bound.
    Holds,
    /// Exceeds a machine-independent bound.
    Broken,
    /// Exceeds a timing bound.
    Missed,
}

/// Sorted durations or counts, for computing percentiles.
#[derive(Clone, Debug)]
pub struct SortedSamples(Vec<u64>);

impl Table {
    /// Prints the title and header.
    pub fn new(title: &str) -> Result<Self> {
        print(&format!("\n**{title}**\n\n| metric | measured | bound | |\n|---|---|---|---|"))?;
        Ok(Self::default())
    }

    /// Prints a value without a bound.
    pub fn figure(&mut self, name: &str, measured: &str) -> Result<()> {
        print(&format!("| {name} | {measured} | | |"))
    }

    /// Prints a value with its bound and verdict.
    pub fn check(&mut self, name: &str, measured: &str, bound: &str, verdict: Verdict) -> Result<()> {
        let word = match verdict {
            Verdict::Holds => "holds",
            Verdict::Broken => "**broken**",
            Verdict::Missed => "missed",
        };
        self.broken += usize::from(verdict == Verdict::Broken);
        print(&format!("| {name} | {measured} | {bound} | {word} |"))
    }

    /// Whether no bound was broken.
    pub fn holds(&self) -> bool {
        self.broken == 0
    }
}

impl Verdict {
    /// The verdict for a bound on bytes or counts.
    pub fn of(holds: bool) -> Self {
        if holds { Self::Holds } else { Self::Broken }
    }

    /// The verdict for a timing bound.
    pub fn of_timing(holds: bool) -> Self {
        if holds { Self::Holds } else { Self::Missed }
    }
}

impl SortedSamples {
    /// Sorts `values`.
    pub fn new(mut values: Vec<u64>) -> Self {
        values.sort_unstable();
        Self(values)
    }

    /// The given percentile; 0 if there are no values.
    pub fn percentile(&self, percent: usize) -> u64 {
        let last = self.0.len().saturating_sub(1);
        self.0.get((self.0.len() * percent / 100).min(last)).copied().unwrap_or_default()
    }

    /// Number of values.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no values.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Writes a line to stdout and flushes it.
fn print(line: &str) -> Result<()> {
    let mut out = std::io::stdout().lock();
    writeln!(out, "{line}")?;
    out.flush()?;
    Ok(())
}

pub use crate::compat::harness_report::*;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_use_sorted_values() {
        let samples = SortedSamples::new((0..1_000).rev().collect());
        assert_eq!(
            (samples.percentile(50), samples.percentile(99), samples.percentile(100)),
            (500, 990, 999)
        );
        assert_eq!(SortedSamples::new(Vec::new()).percentile(99), 0);
    }
}
