//! Merges the rounds of a measurement, so that a table has one row for each scenario and endpoint.

use super::compare::median;
use super::{Failure, Figure, Row};
use crate::latency::Percentiles;
use crate::schedule::AchievedFraction;
use crate::servers::Usage;

/// The rounds of each scenario and endpoint, in the order of their first rounds. None is empty.
pub(super) fn sides<'a>(rows: impl IntoIterator<Item = &'a Row>) -> Vec<Vec<&'a Row>> {
    let mut sides: Vec<Vec<&Row>> = Vec::new();
    for row in rows {
        match sides.iter_mut().find(|side| side[0].endpoint == row.endpoint && side[0].what == row.what) {
            Some(side) => side.push(row),
            None => sides.push(vec![row]),
        }
    }
    sides
}

/// One row for the rounds of a side, with the fields that tables show. Counts are sums and percentiles are
/// medians. The longest wait, the memory and the achieved share are those of the worst round.
pub(super) fn merge(rounds: &[&Row]) -> Row {
    let values = |field: fn(&Row) -> f64| rounds.iter().map(move |row| field(row));
    let first = rounds[0];
    Row {
        endpoint: first.endpoint.clone(),
        what: first.what.clone(),
        planned_rate: first.planned_rate,
        held: AchievedFraction(values(|row| row.held.0).fold(f64::INFINITY, f64::min)),
        void: rounds.iter().any(|row| row.void),
        count: rounds.iter().map(|row| row.count).sum(),
        latency: Percentiles {
            p50: median_wait(rounds, |latency| latency.p50).unwrap_or_default(),
            p99: median_wait(rounds, |latency| latency.p99).unwrap_or_default(),
            max: values(|row| row.latency.max).fold(0.0, f64::max),
            ..Percentiles::default()
        },
        bytes: rounds.iter().map(|row| row.bytes).sum(),
        servers: servers(rounds),
        background_cpu_seconds: values(|row| row.background_cpu_seconds).sum(),
        own_cpu_seconds: values(|row| row.own_cpu_seconds).sum(),
        failures: failures(rounds),
        figures: figures(rounds),
        ..Row::default()
    }
}

/// The median of a percentile over the rounds that had a response; `None` if none had.
pub(super) fn median_wait(rounds: &[&Row], percentile: fn(&Percentiles) -> f64) -> Option<f64> {
    let measured = rounds.iter().filter(|row| row.has_responses());
    let waits: Vec<_> = measured.map(|row| percentile(&row.latency)).collect();
    (!waits.is_empty()).then(|| median(waits))
}

fn servers(rounds: &[&Row]) -> Vec<Usage> {
    let mut merged: Vec<Usage> = Vec::new();
    for usage in rounds.iter().flat_map(|row| &row.servers) {
        match merged.iter_mut().find(|known| known.pid == usage.pid) {
            Some(known) => {
                known.cpu_seconds += usage.cpu_seconds;
                known.rss_bytes = known.rss_bytes.max(usage.rss_bytes);
            }
            None => merged.push(usage.clone()),
        }
    }
    merged
}

fn failures(rounds: &[&Row]) -> Vec<Failure> {
    let mut merged: Vec<Failure> = Vec::new();
    for failure in rounds.iter().flat_map(|row| &row.failures) {
        match merged.iter_mut().find(|known| known.what == failure.what) {
            Some(known) => known.count += failure.count,
            None => merged.push(failure.clone()),
        }
    }
    merged
}

fn figures(rounds: &[&Row]) -> Vec<Figure> {
    let mut names: Vec<&'static str> = Vec::new();
    for row in rounds {
        // A count of zero has no figure. One that appears later must still follow the figure of which it is a part.
        let mut next = 0;
        for figure in &row.figures {
            match names.iter().position(|name| *name == figure.what) {
                Some(index) => next = index + 1,
                None => {
                    names.insert(next, figure.what);
                    next += 1;
                }
            }
        }
    }
    names.into_iter().map(|what| Figure { what, value: merged_value(rounds, what) }).collect()
}

/// A figure whose name has no unit is a count.
fn merged_value(rounds: &[&Row], name: &str) -> f64 {
    let values = rounds.iter().filter_map(|row| row.figure(name));
    if name == Figure::LATENESS {
        values.fold(0.0, f64::max)
    } else if name.split(' ').any(|word| matches!(word, "ms" | "s" | "MB")) {
        median(values.collect())
    } else {
        values.sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_add_up_and_the_worst_round_shows() {
        let round = |(endpoint, wait, achieved): (&str, f64, f64)| Row {
            count: 10,
            latency: Percentiles { p99: wait, max: wait, ..Percentiles::default() },
            failures: vec![Failure { what: "429".to_owned(), count: 1 }],
            figures: vec![
                Figure { what: "writes", value: 2.0 },
                Figure { what: "write p50 ms", value: wait },
            ],
            ..Row::empty(endpoint, AchievedFraction(achieved))
        };
        let rows = [("A", 1.0, 1.0), ("B", 5.0, 1.0), ("A", 900.0, 0.5), ("A", 2.0, 1.0)].map(round);
        let merged: Vec<_> = sides(&rows).iter().map(|rounds| merge(rounds)).collect();
        let [a, b] = merged.as_slice() else { panic!("{merged:?}") };
        assert_eq!((a.count, a.failed(), a.latency.p99, a.latency.max), (30, 3, 2.0, 900.0));
        assert_eq!((a.figure("writes"), a.figure("write p50 ms")), (Some(6.0), Some(2.0)));
        assert_eq!((a.void, a.held.0, b.void, b.count), (true, 0.5, false, 10));
    }

    #[test]
    fn a_round_without_a_response_has_no_wait() {
        let latency = Percentiles { p50: 8.0, p99: 9.0, ..Percentiles::default() };
        let measured = Row { count: 1, latency, ..Row::default() };
        let merged = merge(&[&Row::default(), &measured, &Row::default()]);
        assert_eq!((merged.latency.p50, merged.latency.p99), (8.0, 9.0));
    }
}
