//! A/B comparison of two endpoints. Each round measures both back to back. The result is the ratio of the two
//! medians, which a report prints beside it. The number of rounds that agree with it shows whether it is significant.

use serde::Serialize;

use super::{Figure, MIN_CPU_SECONDS, Row};

/// Comparison of two endpoints in one measurement.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Comparison {
    /// The measurement's name.
    pub what: String,
    /// The endpoint in the numerator.
    pub(crate) a: String,
    /// The endpoint in the denominator.
    pub(crate) b: String,
    /// Whether either endpoint missed the planned rate in any round, or had a request that failed for good.
    pub(crate) void: bool,
    /// The ratios.
    pub ratios: Vec<Ratio>,
}

/// One metric of both endpoints.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Ratio {
    /// The metric's name and unit.
    pub figure: &'static str,
    /// Median over the rounds for endpoint A.
    pub(crate) a: f64,
    /// Median over the rounds for endpoint B.
    pub(crate) b: f64,
    /// `a` divided by `b`.
    pub(crate) ratio: f64,
    /// The median of the rounds' ratios. Only the JSON report has it, since it can contradict `a` and `b`.
    pub(crate) median: f64,
    /// The lowest ratio.
    pub(crate) lowest: f64,
    /// The highest ratio.
    pub(crate) highest: f64,
    /// The number of rounds.
    pub(crate) rounds: usize,
    /// The rounds whose ratio is on the same side of 1 as `ratio`.
    pub(crate) agreeing: usize,
}

/// Extracts a metric from a row; `None` if it was not measured.
type Metric = fn(&Row) -> Option<f64>;

pub(super) const MEDIAN_WAIT: &str = "p50 ms";
pub(super) const TAIL_WAIT: &str = "p99 ms";

const METRICS: [(&str, Metric); 7] = [
    // The latency of a row without responses is zero.
    (MEDIAN_WAIT, |row| (row.latency.p50 > 0.0).then_some(row.latency.p50)),
    (TAIL_WAIT, |row| (row.latency.p99 > 0.0).then_some(row.latency.p99)),
    ("CPU ms each", |row| row.cpu_each().filter(|_| row.has_measurable_cpu())),
    ("MB per CPU s", |row| row.has_measurable_cpu().then(|| row.bytes as f64 / 1e6 / row.cpu_seconds())),
    ("RSS MB", |row| (row.rss_bytes() > 0).then(|| row.rss_bytes() as f64 / 1e6)),
    (Figure::SERVER_CPU, |row| row.figure(Figure::SERVER_CPU)),
    (Figure::SERVER_REQUESTS, |row| row.figure(Figure::SERVER_REQUESTS)),
];

impl Comparison {
    /// Compares the rounds of one measurement; `None` if there are none.
    pub(crate) fn of(pairs: &[(Row, Row)]) -> Option<Self> {
        let (a, b) = pairs.first()?;
        let ratios = METRICS.into_iter().filter_map(|(name, figure)| Ratio::of(name, figure, pairs));
        Some(Self {
            what: a.what.clone(),
            a: a.endpoint.clone(),
            b: b.endpoint.clone(),
            void: pairs.iter().any(|(a, b)| !a.is_valid() || !b.is_valid()),
            ratios: ratios.filter(Ratio::is_measurable).collect(),
        })
    }
}

impl Ratio {
    /// A load that a cache serves may cost the apiserver no CPU time, so one measurable side is enough.
    fn is_measurable(&self) -> bool {
        self.figure != Figure::SERVER_CPU || self.a.max(self.b) >= MIN_CPU_SECONDS
    }

    fn of(name: &'static str, figure: Metric, pairs: &[(Row, Row)]) -> Option<Self> {
        let values = pairs.iter().map(|(a, b)| Some((figure(a)?, figure(b)?)));
        let values: Vec<_> = values.collect::<Option<_>>()?;
        if values.iter().any(|(_, b)| *b <= 0.0) {
            return None;
        }
        let ratios: Vec<_> = values.iter().map(|(a, b)| a / b).collect();
        let a = median(values.iter().map(|(a, _)| *a).collect());
        let b = median(values.iter().map(|(_, b)| *b).collect());
        let ratio = a / b;
        Some(Self {
            figure: name,
            a,
            b,
            ratio,
            lowest: ratios.iter().copied().fold(f64::INFINITY, f64::min),
            highest: ratios.iter().copied().fold(0.0, f64::max),
            median: median(ratios.clone()),
            rounds: ratios.len(),
            agreeing: ratios.iter().filter(|round| (**round - 1.0) * (ratio - 1.0) > 0.0).count(),
        })
    }
}

pub(super) fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    let half = values.len() / 2;
    let is_odd = values.len() % 2 == 1;
    if is_odd { values[half] } else { (values[half - 1] + values[half]) / 2.0 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::latency::Percentiles;
    use crate::schedule::AchievedFraction;
    use crate::servers::{ServerPid, Usage};

    fn row(p50: f64, cpu_seconds: f64) -> Row {
        let latency = Percentiles { p50, p99: 2.0 * p50, ..Percentiles::default() };
        let usage = Usage { pid: ServerPid(1), name: String::new(), cpu_seconds, rss_bytes: 1 };
        let mut row = Row::empty("e", AchievedFraction(1.0));
        row.latency = latency;
        row.servers = vec![usage];
        row.count = 10;
        row
    }

    #[test]
    fn ratios_are_computed_per_round() {
        let pairs =
            [(row(2.0, 1.0), row(1.0, 1.0)), (row(9.0, 1.0), row(3.0, 2.0)), (row(5.0, 1.0), row(1.0, 4.0))];
        let comparison = Comparison::of(&pairs).unwrap();
        let p50 = &comparison.ratios[0];
        assert_eq!((p50.a, p50.b, p50.median, p50.lowest, p50.highest), (5.0, 1.0, 3.0, 2.0, 5.0));
        assert_eq!((p50.ratio, p50.agreeing), (5.0, 3));
        let cpu = comparison.ratios.iter().find(|ratio| ratio.figure == "CPU ms each").unwrap();
        assert_eq!((cpu.median, cpu.lowest, cpu.highest), (0.5, 0.25, 1.0));
        assert!(!comparison.void);
    }

    #[test]
    fn a_clock_tick_gives_no_cpu_ratio() {
        let comparison = Comparison::of(&[(row(1.0, 0.01), row(1.0, 1.0))]).unwrap();
        assert!(comparison.ratios.iter().all(|ratio| !ratio.figure.contains("CPU")));
    }

    #[test]
    fn an_endpoint_without_responses_is_not_faster() {
        let failed = Row::empty("e", AchievedFraction(0.0));
        assert!(Comparison::of(&[(failed, row(1.0, 1.0))]).unwrap().ratios.is_empty());
    }

    #[test]
    fn background_write_cpu_is_subtracted() {
        let mut upstream = row(1.0, 3.0);
        upstream.background_cpu_seconds = 1.0;
        assert_eq!(upstream.cpu_each(), Some(200.0));
        upstream.background_cpu_seconds = 4.0;
        assert_eq!(upstream.cpu_seconds(), 0.0);
    }

    #[test]
    fn void_round_voids_the_comparison_and_unmeasured_metrics_have_no_ratio() {
        let mut void = row(1.0, 1.0);
        void.set_achieved(AchievedFraction(0.5));
        void.servers.clear();
        let comparison = Comparison::of(&[(void, row(1.0, 1.0))]).unwrap();
        assert!(comparison.void);
        let figures: Vec<_> = comparison.ratios.iter().map(|ratio| ratio.figure).collect();
        assert_eq!(figures, ["p50 ms", "p99 ms"]);
        assert_eq!(Comparison::of(&[]), None);
    }
}
