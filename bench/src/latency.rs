//! Fixed-size latency histogram with three significant digits. Memory does not grow with the number of
//! requests, and percentiles come from individual samples, not averages.

use std::time::Duration;

use hdrhistogram::Histogram;
use serde::Serialize;

/// Largest recordable latency in microseconds (one hour). Longer ones are clamped.
const MAX_MICROS: u64 = 3_600_000_000;

/// A latency histogram.
#[derive(Clone, Debug)]
pub(crate) struct Latency(Histogram<u64>);

/// Latency percentiles, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Percentiles {
    /// Number of samples.
    pub count: u64,
    /// Median.
    pub(crate) p50: f64,
    /// 90th percentile.
    pub(crate) p90: f64,
    /// 99th percentile.
    pub(crate) p99: f64,
    /// 99.9th percentile.
    pub(crate) p999: f64,
    /// Maximum.
    pub max: f64,
}

impl Latency {
    /// Creates an empty histogram.
    pub(crate) fn new() -> Self {
        Self(Histogram::new_with_bounds(1, MAX_MICROS, 3).expect("bounds and digits are valid"))
    }

    /// Records a sample.
    pub(crate) fn record(&mut self, latency: Duration) {
        self.0.saturating_record(u64::try_from(latency.as_micros()).unwrap_or(MAX_MICROS).max(1));
    }

    /// The minimum; zero if empty.
    pub(crate) fn fastest(&self) -> Duration {
        if self.0.is_empty() { Duration::ZERO } else { Duration::from_micros(self.0.min()) }
    }

    /// The percentiles for a report.
    pub(crate) fn percentiles(&self) -> Percentiles {
        let at = |quantile| self.0.value_at_quantile(quantile) as f64 / 1e3;
        let count = self.0.len();
        let max = self.0.max() as f64 / 1e3;
        Percentiles { count, p50: at(0.5), p90: at(0.9), p99: at(0.99), p999: at(0.999), max }
    }

    /// `(percentile, milliseconds)` points for a plot.
    pub(crate) fn curve(&self) -> Vec<(f64, f64)> {
        const PERCENTILES: [f64; 13] =
            [0.0, 10.0, 25.0, 50.0, 75.0, 90.0, 95.0, 98.0, 99.0, 99.5, 99.9, 99.99, 100.0];
        PERCENTILES.map(|at| (at, self.0.value_at_percentile(at) as f64 / 1e3)).to_vec()
    }
}

impl Default for Latency {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_have_three_significant_digits() {
        let mut latency = Latency::new();
        for milliseconds in 1..=1_000 {
            latency.record(Duration::from_millis(milliseconds));
        }
        let percentiles = latency.percentiles();
        for (got, expected) in
            [(percentiles.p50, 500.0), (percentiles.p99, 990.0), (percentiles.max, 1_000.0)]
        {
            assert!((got - expected).abs() <= expected / 500.0, "{got} for {expected}");
        }
        assert_eq!(percentiles.count, 1_000);
    }

    #[test]
    fn latency_above_the_maximum_is_clamped() {
        let mut latency = Latency::new();
        latency.record(Duration::from_secs(7_200));
        assert_eq!(latency.percentiles().count, 1);
        assert!(latency.percentiles().max >= 3_500_000.0);
    }
}
