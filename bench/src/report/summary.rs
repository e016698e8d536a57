//! The answer of a run: what the load cost the apiserver, how long its clients waited, and whether two endpoints differ.

use serde::Serialize;

use super::compare::{Comparison, Ratio, median};
use super::table::{comparison_cells, milliseconds};
use super::{Failure, Figure, MIN_CPU_SECONDS, Report, Row, TOO_SMALL};

/// Rounds that must all agree before endpoints are said to differ. By chance, that happens once in 128 for each metric.
pub const DECISIVE_ROUNDS: u32 = 8;
/// The smallest median ratio that counts as a difference.
const MIN_RATIO: f64 = 1.05;

const COST_HEADERS: [&str; 10] = [
    "scenario",
    "endpoint",
    "apiserver CPU s",
    "idle CPU s",
    "requests",
    "rejected",
    "etcd requests",
    "RSS MB",
    "wait p50 ms",
    "wait p99 ms",
];

/// Whether two endpoints differ in one metric.
#[derive(Debug, Serialize)]
pub(super) struct Verdict {
    what: String,
    pub(super) figure: &'static str,
    pub(super) verdict: &'static str,
}

pub(super) const A_IS_HIGHER: &str = "A is higher";
pub(super) const A_IS_LOWER: &str = "A is lower";
pub(super) const NO_DIFFERENCE: &str = "no difference";
const TOO_FEW_ROUNDS: &str = "too few rounds";

/// Rows of one endpoint that are reported together.
pub(super) struct Rounds<'a>(Vec<&'a Row>);

/// One verdict for each ratio of the report.
pub(super) fn verdicts(report: &Report) -> Vec<Verdict> {
    let of_comparison = |comparison: &Comparison| -> Vec<_> {
        let rounds = rounds(report, comparison);
        let judged = |ratio: &Ratio| Verdict {
            what: comparison.what.clone(),
            figure: ratio.figure,
            verdict: verdict(ratio, rounds),
        };
        comparison.ratios.iter().map(judged).collect()
    };
    report.comparisons.iter().flat_map(of_comparison).collect()
}

/// The number of rounds in which both endpoints have a row of the compared scenario.
fn rounds(report: &Report, comparison: &Comparison) -> usize {
    let [a, b] = compared_rounds(report, comparison);
    a.0.len().min(b.0.len())
}

/// The rows of the compared scenario at A and at B.
fn compared_rounds<'a>(report: &'a Report, comparison: &Comparison) -> [Rounds<'a>; 2] {
    [&comparison.a, &comparison.b].map(|endpoint| {
        let is_round = |row: &&Row| {
            row.endpoint == *endpoint && row.what.split(", lap ").next() == Some(&comparison.what)
        };
        Rounds(report.rows.iter().filter(is_round).collect())
    })
}

/// The most rounds in which any scenario was compared.
pub(super) fn most_rounds(report: &Report) -> usize {
    report.comparisons.iter().map(|comparison| rounds(report, comparison)).max().unwrap_or_default()
}

fn verdict(ratio: &Ratio, rounds: usize) -> &'static str {
    match ratio {
        _ if rounds < DECISIVE_ROUNDS as usize => TOO_FEW_ROUNDS,
        Ratio { lowest, median, .. } if *lowest > 1.0 && *median >= MIN_RATIO => A_IS_HIGHER,
        Ratio { highest, median, .. } if *highest < 1.0 && *median <= 1.0 / MIN_RATIO => A_IS_LOWER,
        _ => NO_DIFFERENCE,
    }
}

/// The table of the ratios, with their verdicts if there were enough rounds for any.
pub(super) fn verdict_cells(report: &Report) -> Vec<Vec<String>> {
    let mut lines = comparison_cells(&report.comparisons);
    let ratios = report
        .comparisons
        .iter()
        .flat_map(|comparison| comparison.ratios.iter().map(move |ratio| (comparison, ratio)));
    for (line, (comparison, ratio)) in lines.iter_mut().skip(1).zip(ratios) {
        if ratio.figure == Figure::SERVER_CPU {
            hide_noise(line, &compared_rounds(report, comparison));
        }
    }
    let verdicts = verdicts(report);
    if verdicts.iter().any(|judged| judged.verdict != TOO_FEW_ROUNDS) {
        let column = std::iter::once("verdict").chain(verdicts.iter().map(|judged| judged.verdict));
        for (line, cell) in lines.iter_mut().zip(column) {
            line.push(cell.to_owned());
        }
    }
    lines
}

/// Replaces a CPU time that is within the noise, and the ratios that come from it, in a line of the ratios.
fn hide_noise(line: &mut [String], sides: &[Rounds<'_>; 2]) {
    let [_scenario, _metric, a, b, ratios @ ..] = line else { return };
    for (cell, side) in [a, b].into_iter().zip(sides) {
        if side.is_cpu_within_noise() {
            *cell = TOO_SMALL.to_owned();
            ratios.fill("-".to_owned());
        }
    }
}

/// The table of the apiserver's cost, over all rounds. It is empty if the cost is unknown.
pub(super) fn cost_cells(rows: &[Row]) -> Vec<Vec<String>> {
    let lines: Vec<_> = by_scenario(rows).iter().filter_map(Rounds::cells).collect();
    if lines.is_empty() { lines } else { [vec![COST_HEADERS.map(str::to_owned).to_vec()], lines].concat() }
}

/// The result of an endpoint over all its rows. The text continues a sentence that names the endpoint.
pub(super) fn answer(rows: &[Row], endpoint: &str) -> Option<String> {
    let all = of_endpoint(rows, endpoint)?;
    let slowest = all.0.iter().max_by(|a, b| a.latency.p99.total_cmp(&b.latency.p99))?;
    let cost = match (all.sum(Figure::SERVER_CPU), all.sum(Figure::SERVER_REQUESTS)) {
        (Some(_), Some(requests)) if all.is_cpu_within_noise() => {
            format!("the load cost the apiserver {requests:.0} requests, and CPU time that is {TOO_SMALL}")
        }
        (Some(cpu), Some(requests)) => {
            format!("the load cost the apiserver {cpu:.2} s of CPU time and {requests:.0} requests")
        }
        _ => "the apiserver's cost is unknown".to_owned(),
    };
    let failed = match all.0.iter().map(|row| row.given_up()).sum::<u64>() {
        0 => String::new(),
        count => format!(" {count} requests failed."),
    };
    let mirrored = all.mirrored_share();
    let retried = all.retries();
    let most = groups(rows, |_| "").iter().map(|rounds| rounds.0.len()).max()?;
    let incomplete = match all.0.iter().filter(|row| !row.void).count() {
        valid if valid < most => format!(" Only {valid} of {most} measurements had their whole load."),
        _ => String::new(),
    };
    Some(format!(
        "{cost}.{mirrored} The longest wait at the 99th percentile was {} ms ({}).{retried}{failed}{incomplete}",
        milliseconds(slowest.latency.p99),
        slowest.what
    ))
}

/// The rounds of each scenario and endpoint.
pub(super) fn by_scenario(rows: &[Row]) -> Vec<Rounds<'_>> {
    groups(rows, |row| row.what.as_str())
}

pub(super) fn of_endpoint<'a>(rows: &'a [Row], endpoint: &str) -> Option<Rounds<'a>> {
    groups(rows, |_| "").into_iter().find(|rounds| rounds.first().endpoint == endpoint)
}

/// Groups the rows by endpoint and `key`.
fn groups(rows: &[Row], key: fn(&Row) -> &str) -> Vec<Rounds<'_>> {
    let mut groups: Vec<Rounds<'_>> = Vec::new();
    for row in rows.iter().filter(|row| row.has_own_window()) {
        match groups
            .iter_mut()
            .find(|group| group.0[0].endpoint == row.endpoint && key(group.0[0]) == key(row))
        {
            Some(group) => group.0.push(row),
            None => groups.push(Rounds(vec![row])),
        }
    }
    groups
}

impl Rounds<'_> {
    pub(super) fn first(&self) -> &Row {
        self.0[0]
    }

    /// The sum of a figure; `None` if a round lacks it.
    pub(super) fn sum(&self, figure: &str) -> Option<f64> {
        self.0.iter().map(|row| row.figure(figure)).sum()
    }

    pub(super) fn is_void(&self) -> bool {
        self.0.iter().any(|row| row.void)
    }

    /// Whether both endpoints got their whole load in every round.
    pub(super) fn has_same_load(&self, other: &Rounds<'_>) -> bool {
        self.0.len() == other.0.len() && !self.0.iter().chain(&other.0).any(|row| row.held.is_void())
    }

    /// Whether the apiserver's CPU time is known, and too small to tell from an error of its clock or of the
    /// subtracted idle cost.
    pub(super) fn is_cpu_within_noise(&self) -> bool {
        let noise = MIN_CPU_SECONDS.max(self.sum(Figure::SERVER_IDLE_CPU).unwrap_or_default() / 2.0);
        self.sum(Figure::SERVER_CPU).is_some_and(|cpu| cpu < noise)
    }

    /// The sum of a figure that a row lacks if it is zero.
    fn count(&self, figure: &str) -> u64 {
        self.0.iter().filter_map(|row| row.figure(figure)).sum::<f64>() as u64
    }

    /// Sentences on the share of the reads that mirrors served and on the other reads, if any went through weir.
    fn mirrored_share(&self) -> String {
        let [mirrored, listed, passed] =
            [Figure::MIRRORED, Figure::LISTED, Figure::PASSED].map(|figure| self.count(figure));
        let reads = mirrored + passed;
        let served = mirrored.saturating_sub(listed);
        let Some(percent) = (100 * served).checked_div(reads) else { return String::new() };
        let mut text = format!(" Mirrors served {served} of {reads} reads ({percent} %).");
        if listed > 0 {
            text += &format!(" Another {listed} were watches whose initial events came from the apiserver.");
        }
        let causes = Figure::PASSED_FOR.map(|figure| (self.count(figure), Figure::pass_reason(figure)));
        if let Some((count @ 1.., reason)) = causes.into_iter().max() {
            text += &format!(" The main cause of passed reads is {reason:?} ({count} of {passed}).");
        }
        text
    }

    /// A sentence on the requests that clients sent again, if there are any.
    fn retries(&self) -> String {
        let retried = self.0.iter().flat_map(|row| &row.failures).filter(|failure| failure.is_retried());
        let count: u64 = retried.clone().map(|failure| failure.count).sum();
        let Some(frequent) = retried.max_by_key(|failure| failure.count) else { return String::new() };
        let cause = frequent.what.trim_end_matches(Failure::RETRIED).split(':').next().unwrap_or_default();
        format!(" Clients retried {count} requests, for example after {cause:?}.")
    }

    fn p99(&self) -> f64 {
        median(self.0.iter().map(|row| row.latency.p99).collect())
    }

    fn cells(&self) -> Option<Vec<String>> {
        let Row { what, endpoint, .. } = self.0[0];
        Some(vec![
            if self.is_void() { format!("{what} VOID") } else { what.clone() },
            endpoint.clone(),
            if self.is_cpu_within_noise() {
                TOO_SMALL.to_owned()
            } else {
                format!("{:.2}", self.sum(Figure::SERVER_CPU)?)
            },
            format!("{:.2}", self.sum(Figure::SERVER_IDLE_CPU)?),
            format!("{:.0}", self.sum(Figure::SERVER_REQUESTS)?),
            format!("{:.0}", self.sum(Figure::SERVER_REJECTIONS)?),
            format!("{:.0}", self.sum(Figure::ETCD_REQUESTS)?),
            format!(
                "{:.0}",
                self.0.iter().filter_map(|row| row.figure(Figure::SERVER_MEMORY)).fold(0.0, f64::max)
            ),
            milliseconds(median(self.0.iter().map(|row| row.latency.p50).collect())),
            milliseconds(self.p99()),
        ])
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{Rng as _, SeedableRng as _};

    use super::*;
    use crate::latency::Percentiles;

    /// In how many of 1,000 runs a metric differs, if A is slower by `factor` and all latencies vary by half.
    fn differences(factor: f64, rounds: u32) -> usize {
        let mut random = SmallRng::seed_from_u64(1);
        let mut row = |endpoint: &str, factor: f64| {
            let [p50, p99] = [(); 2].map(|()| factor * random.random_range(1.0..1.5));
            Row {
                endpoint: endpoint.to_owned(),
                latency: Percentiles { p50, p99, ..Percentiles::default() },
                ..Row::default()
            }
        };
        let mut report = Report::begin(Vec::new());
        let differs = |_: &u32| {
            let pairs: Vec<_> = (0..rounds).map(|_| (row("A", factor), row("B", 1.0))).collect();
            report.comparisons = Comparison::of(&pairs).into_iter().collect();
            report.rows = pairs.into_iter().flat_map(<[Row; 2]>::from).collect();
            verdicts(&report).iter().any(|judged| judged.verdict.starts_with("A is"))
        };
        (0..1_000).filter(differs).count()
    }

    #[test]
    fn the_answer_hides_no_stall_and_no_missing_load() {
        let row = |(endpoint, p99, void): (&str, f64, bool)| Row {
            endpoint: endpoint.to_owned(),
            latency: Percentiles { p99, ..Percentiles::default() },
            figures: vec![Figure { what: Figure::LATENESS, value: 0.0 }],
            void,
            ..Row::default()
        };
        let rows =
            [("A", 1.0, false), ("A", 900.0, false), ("A", 1.0, false), ("B", 1.0, true), ("B", 1.0, false)]
                .map(row);
        let [a, b] = ["A", "B"].map(|endpoint| answer(&rows, endpoint).unwrap());
        assert!(a.contains("was 900") && !a.contains("Only"), "{a}");
        assert!(b.contains("Only 1 of 3"), "{b}");
    }

    #[test]
    fn noise_is_rarely_a_difference_and_a_real_one_is_found() {
        assert!(differences(1.0, DECISIVE_ROUNDS) < 30);
        assert_eq!(differences(1.0, 3), 0);
        assert_eq!([0.5, 2.0].map(|factor| differences(factor, DECISIVE_ROUNDS)), [1_000; 2]);
    }
}
