//! Thresholds that a run must meet, such as `p99<1s` or `restart:cpu<=30s`.

use std::str::FromStr;

use serde::Serialize;
use weir_core::options::parse_nanoseconds;

use super::{Figure, Row};

/// An upper bound on a metric, in every row whose endpoint or scenario contains a text.
#[derive(Clone, Debug)]
pub struct Requirement {
    text: String,
    rows: String,
    metric: Metric,
    limit: f64,
    is_inclusive: bool,
}

#[derive(Clone, Copy, Debug)]
enum Metric {
    Latency(fn(&Row) -> f64),
    Cost(&'static str),
}

/// A requirement, and the rows that miss it.
#[derive(Debug, Serialize)]
pub(super) struct Finding {
    pub(super) requirement: String,
    pub(super) misses: Vec<String>,
}

impl FromStr for Requirement {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (subject, bound) =
            text.split_once('<').ok_or("expected [ROWS:]METRIC<LIMIT in quotes, such as 'p99<1s'")?;
        let (rows, name) = subject.rsplit_once(':').unwrap_or(("", subject));
        let metric = match name.trim() {
            "p50" => Metric::Latency(|row| row.latency.p50),
            "p90" => Metric::Latency(|row| row.latency.p90),
            "p99" => Metric::Latency(|row| row.latency.p99),
            "p999" => Metric::Latency(|row| row.latency.p999),
            "max" => Metric::Latency(|row| row.latency.max),
            "cpu" => Metric::Cost(Figure::SERVER_CPU),
            "requests" => Metric::Cost(Figure::SERVER_REQUESTS),
            "rejected" => Metric::Cost(Figure::SERVER_REJECTIONS),
            "rss-mb" => Metric::Cost(Figure::SERVER_MEMORY),
            _ => {
                return Err(
                    "expected one of the metrics p50, p90, p99, p999, max, cpu, requests, rejected, rss-mb",
                );
            }
        };
        let number = bound.strip_prefix('=').unwrap_or(bound).trim();
        let nanoseconds = parse_nanoseconds(number).filter(|nanoseconds| *nanoseconds >= 0);
        let nanoseconds = nanoseconds.ok_or("the limit must be a duration such as 250ms or 1s");
        let limit = match metric {
            Metric::Latency(_) => nanoseconds? as f64 / 1e6,
            Metric::Cost(Figure::SERVER_CPU) => nanoseconds? as f64 / 1e9,
            Metric::Cost(_) => number.parse::<u32>().map_err(|_| "the limit must be a whole number")?.into(),
        };
        Ok(Self {
            text: text.to_owned(),
            rows: rows.to_owned(),
            metric,
            limit,
            is_inclusive: bound.starts_with('='),
        })
    }
}

impl Requirement {
    /// A requirement that could not be checked is missed.
    pub(super) fn check(&self, rows: &[Row]) -> Finding {
        let mut misses = Vec::new();
        let mut is_checked = false;
        for row in rows {
            let name = format!("{}, {}", row.endpoint, row.what);
            let (value, unit) = match self.metric {
                Metric::Latency(read) => ((row.count > 0).then(|| read(row)), "ms"),
                Metric::Cost(figure) => (row.figure(figure), figure),
            };
            let has_no_cost = matches!(self.metric, Metric::Cost(_)) && !row.has_own_window();
            if !name.contains(&self.rows) || has_no_cost {
                continue;
            }
            is_checked = true;
            match value {
                Some(value) if value < self.limit || (self.is_inclusive && value == self.limit) => {}
                Some(value) => misses.push(format!("{name}: {value:.2} {unit}")),
                None => misses.push(format!("{name}: not measured")),
            }
        }
        if !is_checked {
            misses.push("no row matches".to_owned());
        }
        Finding { requirement: self.text.clone(), misses }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::latency::Percentiles;

    #[test]
    fn a_requirement_applies_to_the_matching_rows_and_is_missed_without_a_value() {
        let rows = [("steady", 20.0), ("paged:5", 1_000.0)].map(|(what, p99)| Row {
            what: what.to_owned(),
            count: 1,
            latency: Percentiles { p99, ..Percentiles::default() },
            figures: [Figure::LATENESS, Figure::SERVER_CPU].map(|what| Figure { what, value: 2.0 }).into(),
            ..Row::default()
        });
        for (text, misses) in [
            ("p99<1s", 1),
            ("p99 <= 1s", 0),
            ("p99<0.01ms", 2),
            ("steady:p99<1s", 0),
            ("paged:5:p99<1ms", 1),
            ("other:p99<1h", 1),
            ("cpu<2100ms", 0),
            ("cpu<2s", 2),
            ("requests<9", 2),
        ] {
            assert_eq!(text.parse::<Requirement>().unwrap().check(&rows).misses.len(), misses, "{text}");
        }
        for text in ["", "p99", "p99>1s", "p98<1s", "p99<1", "p99<-1s", "requests<1s"] {
            assert!(text.parse::<Requirement>().is_err(), "{text}");
        }
    }
}
