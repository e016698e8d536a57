//! Markdown tables, aligned so that they are also readable in a terminal.

use std::fmt::Write as _;

use super::advice::void_reason;
use super::compare::{Comparison, Ratio};
use super::merge::{merge, sides};
use super::{MIN_CPU_SECONDS, Row};

const ROW_HEADERS: [&str; 13] = [
    "endpoint",
    "scenario",
    "rate",
    "achieved",
    "count",
    "p50 ms",
    "p99 ms",
    "max ms",
    "MB",
    "CPU ms each",
    "RSS MB",
    "generator CPU s",
    "failed",
];

const COMPARISON_HEADERS: [&str; 7] = ["scenario", "metric", "A", "B", "A / B", "lowest", "highest"];

/// Renders the rows, followed by notes on void rows, extra metrics and failures.
pub fn table(rows: &[Row]) -> String {
    let mut text = aligned(&row_cells(rows));
    for note in rows.iter().flat_map(|row| notes(&[row])) {
        let _ = writeln!(text, "{note}");
    }
    text
}

/// Like [`table`], with one row for all rounds of a scenario and endpoint.
pub(super) fn table_of_sides(rows: &[Row]) -> String {
    let sides = sides(rows);
    let merged: Vec<_> = sides.iter().map(|rounds| merge(rounds)).collect();
    let mut text = aligned(&row_cells(&merged));
    for note in sides.iter().flat_map(|rounds| notes(rounds)) {
        let _ = writeln!(text, "{note}");
    }
    text
}

/// Renders A/B comparisons: both medians, their ratio, and the range of the rounds' ratios.
pub fn comparisons(all: &[Comparison]) -> String {
    aligned(&comparison_cells(all))
}

/// The header and one line for each row.
pub(super) fn row_cells(rows: &[Row]) -> Vec<Vec<String>> {
    let mut lines = vec![ROW_HEADERS.map(str::to_owned).to_vec()];
    lines.extend(rows.iter().map(cells));
    lines
}

/// The header and one line for each ratio.
pub(super) fn comparison_cells(all: &[Comparison]) -> Vec<Vec<String>> {
    let mut lines = vec![COMPARISON_HEADERS.map(str::to_owned).to_vec()];
    for Comparison { what: name, ratios, void, .. } in all {
        let name = if *void { format!("{name} VOID") } else { name.clone() };
        lines.extend(ratios.iter().map(|ratio| {
            let Ratio { figure, a, b, ratio, lowest, highest, .. } = ratio;
            let numbers = [a, b, ratio, lowest, highest].map(|number| format!("{number:.3}"));
            [vec![name.clone(), (*figure).to_owned()], numbers.to_vec()].concat()
        }));
    }
    lines
}

/// Aligns the cells of a table whose first line is the header.
pub(super) fn aligned(lines: &[Vec<String>]) -> String {
    let columns = lines.first().map_or(0, Vec::len);
    let widths: Vec<_> = (0..columns)
        .map(|column| lines.iter().map(|cells| cells[column].chars().count()).max().unwrap_or_default())
        .collect();
    let mut text = String::new();
    for (number, cells) in lines.iter().enumerate() {
        line(&mut text, cells, &widths);
        if number == 0 {
            let rule: Vec<_> = widths.iter().map(|width| "-".repeat(*width)).collect();
            line(&mut text, &rule, &widths);
        }
    }
    text
}

fn cells(row: &Row) -> Vec<String> {
    let achieved = format!("{:.0} %", row.held.0 * 100.0);
    let wait = |value| wait_cell(row.has_responses().then_some(value));
    vec![
        row.endpoint.clone(),
        row.what.clone(),
        row.planned_rate.map_or_else(String::new, |rate| format!("{rate:.1}/s")),
        if row.void { format!("{achieved} VOID") } else { achieved },
        row.count.to_string(),
        wait(row.latency.p50),
        wait(row.latency.p99),
        wait(row.latency.max),
        format!("{:.1}", row.bytes as f64 / 1e6),
        match row.cpu_each() {
            None => "-".to_owned(),
            Some(each) if row.has_measurable_cpu() => format!("{each:.4}"),
            Some(_) => format!("< {:.4}", MIN_CPU_SECONDS * 1e3 / row.count as f64),
        },
        if row.servers.is_empty() { "-".to_owned() } else { format!("{:.0}", row.rss_bytes() as f64 / 1e6) },
        format!("{:.2}", row.own_cpu_seconds),
        row.failed().to_string(),
    ]
}

/// Has three digits or more, so that a reader who divides two waits gets the factor beside them.
pub(super) fn milliseconds(value: f64) -> String {
    let decimals = match value {
        _ if value.fract() == 0.0 => 0,
        ..1.0 => 3,
        ..10.0 => 2,
        ..100.0 => 1,
        _ => 0,
    };
    format!("{value:.decimals$}")
}

/// The cell of a wait, which is unknown without a response.
pub(super) fn wait_cell(wait: Option<f64>) -> String {
    wait.map_or_else(|| "-".to_owned(), milliseconds)
}

fn line(text: &mut String, cells: &[String], widths: &[usize]) {
    for (cell, width) in cells.iter().zip(widths) {
        let _ = write!(text, "| {cell:width$} ");
    }
    text.push_str("|\n");
}

/// The sentences on a side's void result, extra metrics and failures, each once for all its rounds.
pub(super) fn notes(rounds: &[&Row]) -> Vec<String> {
    // Only the round itself shows why it is void.
    let void = rounds.iter().copied().find_map(void_note);
    void.into_iter().chain(detail_notes(&merge(rounds))).collect()
}

fn void_note(row: &Row) -> Option<String> {
    row.void.then(|| format!("VOID: {}, {}: {}", row.endpoint, row.what, void_reason(row)))
}

fn detail_notes(row: &Row) -> Vec<String> {
    let name = format!("{}, {}", row.endpoint, row.what);
    let mut notes = Vec::new();
    let figures = row
        .figures
        .iter()
        .filter(|figure| figure.is_noteworthy())
        .map(|figure| format!("{} {}", figure.what, milliseconds(figure.value)));
    let figures: Vec<_> = figures.collect();
    if !figures.is_empty() {
        notes.push(format!("{name}: {}", figures.join("; ")));
    }
    for failure in &row.failures {
        notes.push(format!("{name}: failed {} times: {}", failure.count, failure.what));
    }
    notes
}
