//! Sums up the rounds of a run: what the load cost the apiserver, and how long its clients waited.

use super::compare::Comparison;
use super::merge::median_wait;
use super::table::{comparison_cells, milliseconds, wait_cell};
use super::verdict::verdicts;
use super::{Failure, Figure, MIN_CPU_SECONDS, Report, Row, TOO_SMALL};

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

/// Rows of one endpoint that are reported together.
pub(super) struct Rounds<'a>(Vec<&'a Row>);

/// The rows of the compared scenario at A and at B.
pub(super) fn compared_rounds<'a>(report: &'a Report, comparison: &Comparison) -> [Rounds<'a>; 2] {
    [&comparison.a, &comparison.b].map(|endpoint| {
        let is_round = |row: &&Row| {
            row.endpoint == *endpoint && row.what.split(", lap ").next() == Some(&comparison.what)
        };
        Rounds(report.rows.iter().filter(is_round).collect())
    })
}

/// The table of the ratios, with their verdicts.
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
    let column = std::iter::once("verdict").chain(verdicts.iter().map(|judged| judged.verdict.label()));
    for (line, cell) in lines.iter_mut().zip(column) {
        line.push(cell.to_owned());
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
    let waits = waits(rows, endpoint).unwrap_or_else(|| "No wait was measured.".to_owned());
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
        0 => " No measurement had its whole load.".to_owned(),
        valid if valid < most => format!(" Only {valid} of {most} measurements had their whole load."),
        _ => String::new(),
    };
    Some(format!("{cost}.{mirrored} {waits}{retried}{failed}{incomplete}"))
}

/// A sentence on the median wait of the endpoint's slowest scenario, and on its worst round. `None` without a response.
fn waits(rows: &[Row], endpoint: &str) -> Option<String> {
    let mut scenarios = by_scenario(rows);
    scenarios.retain(|rounds| rounds.first().endpoint == endpoint);
    let medians = scenarios.iter().filter_map(|rounds| Some((rounds, rounds.p50()?)));
    let (slowest, median) = medians.max_by(|(_, a), (_, b)| a.total_cmp(b))?;
    let rounds = scenarios.iter().flat_map(|rounds| &rounds.0);
    let worst = rounds.max_by(|a, b| a.latency.p99.total_cmp(&b.latency.p99))?;
    let [median, tail] = [median, worst.latency.p99].map(milliseconds);
    Some(if scenarios.len() == 1 {
        format!("The median wait was {median} ms, and the longest at the 99th percentile was {tail} ms.")
    } else {
        format!(
            "The longest median wait was {median} ms ({}), and the longest at the 99th percentile was {tail} ms ({}).",
            slowest.first().what,
            worst.what
        )
    })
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

    /// Whether the rows only break down those of another scenario.
    pub(super) fn is_breakdown(&self) -> bool {
        !self.0.iter().any(|row| row.has_own_window())
    }

    /// Whether both endpoints got and answered their whole load in every round.
    pub(super) fn has_same_load(&self, other: &Rounds<'_>) -> bool {
        self.0.len() == other.0.len() && self.0.iter().chain(&other.0).all(|row| row.is_valid())
    }

    /// All CPU seconds of the endpoint's processes; `None` if none was monitored.
    pub(super) fn process_cpu(&self) -> Option<f64> {
        self.0.iter().flat_map(|row| &row.servers).map(|usage| usage.cpu_seconds).reduce(|a, b| a + b)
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
        let gets = self.count(Figure::CONSISTENT_GETS);
        let causes = Figure::PASSED_FOR.map(|figure| {
            let told_apart = if figure == Figure::FOR_FRESHNESS { gets } else { 0 };
            (self.count(figure).saturating_sub(told_apart), format!("{:?}", Figure::pass_reason(figure)))
        });
        let by_design = (gets, "consistent gets, which are quicker at the apiserver".to_owned());
        if let Some((count @ 1.., cause)) = causes.into_iter().chain([by_design]).max() {
            text += &format!(" The main cause of passed reads is {cause} ({count} of {passed}).");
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

    fn p50(&self) -> Option<f64> {
        median_wait(&self.0, |latency| latency.p50)
    }

    fn p99(&self) -> Option<f64> {
        median_wait(&self.0, |latency| latency.p99)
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
            wait_cell(self.p50()),
            wait_cell(self.p99()),
        ])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::latency::Percentiles;

    #[test]
    fn the_answer_hides_no_stall_and_no_missing_load() {
        let row = |(endpoint, p99, void): (&str, f64, bool)| Row {
            endpoint: endpoint.to_owned(),
            latency: Percentiles { p99, ..Percentiles::default() },
            figures: vec![Figure { what: Figure::LATENESS, value: 0.0 }],
            count: 1,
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
}
