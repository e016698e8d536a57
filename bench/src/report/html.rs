//! HTML report: one self-contained file with the tables, and plots that show all endpoints of a scenario.

mod bars;
mod plot;

use std::fmt::Write as _;

use jiff::Timestamp;

use self::bars::Bar;
use self::plot::{Axis, Line, Tick};
use super::document::Document;
use super::merge::{merge, sides};
use super::summary::{by_scenario, cost_cells, verdict_cells};
use super::table::{notes, row_cells};
use super::{Figure, Report, Row, TOO_SMALL, TimelinePoint};
use crate::servers::Sample;

const HEAD: &str = concat!(
    r#"<!doctype html><html lang="en"><meta charset="utf-8">"#,
    r#"<meta name="viewport" content="width=device-width"><title>weir bench</title><style>"#,
    include_str!("html/style.css"),
    "</style><h1>weir bench</h1>",
);

/// The rows of one scenario: one for each endpoint and round.
struct Section<'a> {
    rows: Vec<&'a Row>,
    /// The name of the report's first endpoint, which has the first color.
    first_endpoint: &'a str,
}

/// Renders the report as an HTML page.
pub fn html(report: &Report) -> String {
    page(&Document::of_subjects(report, Vec::new(), &[], None))
}

impl Document<'_> {
    /// A self-contained page, which opens with the result and with a chart of the apiserver's cost.
    pub fn html(&self) -> String {
        page(self)
    }
}

fn page(document: &Document<'_>) -> String {
    let report = document.report;
    let Report { version, began, processors, command, rows, comparisons } = report;
    let mut page = HEAD.to_owned();
    page += &paragraphs("answer invalid", document.fault());
    page += &paragraphs("answer", document.result());
    page += &paragraphs("invalid", document.misses());
    page += &cost_charts(document);
    page += &paragraphs("side", document.answers());
    let costs = cost_cells(rows);
    if !costs.is_empty() {
        page += &table(&costs, |index| costs[index + 1][0].ends_with("VOID"));
        page += "<p>The idle CPU time has been subtracted. A result below half of it is too small to measure.</p>";
    }
    page += &paragraphs("note", document.notes());
    page += "<h2>Setup</h2>";
    page += &paragraphs("subject", document.subjects());
    let _ = write!(page, "<p>{}; weir {version}; {processors} CPUs.</p>", date(*began));
    let _ = write!(page, "<pre>{}</pre>", escape(&command.join(" ")));
    if let Some(first) = comparisons.iter().find(|comparison| !comparison.ratios.is_empty()) {
        let _ = write!(page, "<h2>{} compared with {}</h2>", escape(&first.a), escape(&first.b));
        page += &table(&verdict_cells(report), |_| false);
    }
    page += "<h2>Measurements</h2>";
    let merged: Vec<_> = sides(rows).iter().map(|rounds| merge(rounds)).collect();
    page += &table(&row_cells(&merged), |index| !merged[index].is_valid());
    for section in sections(rows) {
        page += &section.render();
    }
    page + "</html>\n"
}

/// A bar for each scenario and endpoint whose cost is known.
fn cost_charts(document: &Document<'_>) -> String {
    let rows = &document.report.rows;
    let Some(first) = rows.first() else { return String::new() };
    let scenarios = by_scenario(rows);
    let mut charts = String::new();
    for (caption, figure, decimals) in [
        ("CPU time of the apiserver, in seconds", Figure::SERVER_CPU, 2),
        ("Requests at the apiserver", Figure::SERVER_REQUESTS, 0),
    ] {
        let mut bars = Vec::new();
        for rounds in &scenarios {
            let Some(value) = rounds.sum(figure) else { continue };
            let row = rounds.first();
            let (value, number) = if figure == Figure::SERVER_CPU && rounds.is_cpu_within_noise() {
                (0.0, TOO_SMALL.to_owned())
            } else {
                (value, format!("{value:.decimals$}"))
            };
            let label = format!("{number}{}", if rounds.is_void() { " VOID" } else { "" });
            bars.push(Bar { group: escape(&row.what), class: color(row, &first.endpoint), value, label });
        }
        if bars.is_empty() {
            return String::new();
        }
        let _ = write!(
            charts,
            "<figure><figcaption>{caption}</figcaption>{}</figure>",
            bars::svg(caption, &bars)
        );
    }
    let mut legend = String::new();
    for row in [Some(first), rows.iter().find(|row| row.endpoint != first.endpoint)].into_iter().flatten() {
        let title = escape(&document.title(&row.endpoint));
        let _ = write!(legend, r#"<span class="{}">■ {title}</span>"#, color(row, &first.endpoint));
    }
    format!(r#"<p class="legend">{legend}</p><div class="plots costs">{charts}</div>"#)
}

/// The CSS class with the color of a row's endpoint.
fn color(row: &Row, first_endpoint: &str) -> &'static str {
    if row.endpoint == first_endpoint { "a" } else { "b" }
}

fn paragraphs(class: &str, texts: impl IntoIterator<Item = String>) -> String {
    texts
        .into_iter()
        .map(|text| format!(r#"<p class="{class}">{}</p>"#, prose(&text)))
        .collect::<Vec<_>>()
        .concat()
}

/// Escapes a message that was written for a terminal, and shows its commands in backticks as code.
fn prose(text: &str) -> String {
    let mut markup = String::new();
    let mut rest = text;
    while let Some((before, opened)) = rest.split_once('`')
        && let Some((code, after)) = opened.split_once('`')
    {
        let _ = write!(markup, "{}<code>{}</code>", escape(before), escape(code));
        rest = after;
    }
    markup + &escape(rest)
}

fn date(seconds: u64) -> String {
    let time = i64::try_from(seconds).ok().and_then(|seconds| Timestamp::from_second(seconds).ok());
    time.map_or_else(|| "Unknown date".to_owned(), |time| time.strftime("%Y-%m-%d %H:%M:%S UTC").to_string())
}

/// Renders a table whose first line is the header. `is_marked` gets the index of each further line.
fn table(lines: &[Vec<String>], is_marked: impl Fn(usize) -> bool) -> String {
    let Some((header, body)) = lines.split_first() else { return String::new() };
    let names: Vec<_> = header.iter().map(|name| escape(name)).collect();
    let mut text = format!("<table><thead><tr><th>{}</th></tr></thead>", names.join("</th><th>"));
    for (index, line) in body.iter().enumerate() {
        let _ = write!(text, "<tr{}>", mark(is_marked(index)));
        for (name, cell) in names.iter().zip(line) {
            // On a narrow screen, each cell shows the name of its column.
            let _ = write!(text, r#"<td data-column="{name}">{}</td>"#, escape(cell));
        }
        text += "</tr>";
    }
    text + "</table>"
}

fn mark(is_marked: bool) -> &'static str {
    if is_marked { r#" class="invalid""# } else { "" }
}

/// Groups the rows by scenario, in the order of their first rows.
fn sections(rows: &[Row]) -> Vec<Section<'_>> {
    let mut sections: Vec<Section<'_>> = Vec::new();
    for row in rows {
        match sections.iter_mut().find(|section| section.rows[0].what == row.what) {
            Some(section) => section.rows.push(row),
            None => sections.push(Section { rows: vec![row], first_endpoint: &rows[0].endpoint }),
        }
    }
    sections
}

impl Section<'_> {
    fn render(&self) -> String {
        let Row { what: name, unit, .. } = self.rows[0];
        let plots = [
            self.percentiles(),
            self.timeline("Median latency", "ms", |point| point.p50),
            self.timeline("99th percentile of latency", "ms", |point| point.p99),
            self.throughput(unit),
            self.usage("CPU of the server", "cores", |sample| sample.cores),
            self.usage("Resident memory of the server", "MB", |sample| sample.rss_bytes as f64 / 1e6),
        ];
        let mut text = format!("<section><h2>{}</h2>{}", escape(name), self.legend());
        let _ = write!(text, r#"<div class="plots">{}</div><ul class="notes">"#, plots.concat());
        for rounds in sides(self.rows.iter().copied()) {
            let side = merge(&rounds);
            for note in notes(&rounds).into_iter().chain(processes(&side)) {
                let _ = write!(text, "<li{}>{}</li>", mark(!side.is_valid()), prose(&note));
            }
        }
        text + "</ul></section>"
    }

    fn legend(&self) -> String {
        let mut text = r#"<p class="legend">"#.to_owned();
        let mut named = Vec::new();
        for row in &self.rows {
            if !named.contains(&&row.endpoint) {
                named.push(&row.endpoint);
                let _ =
                    write!(text, r#"<span class="{}">● {}</span>"#, self.class(row), escape(&row.endpoint));
            }
        }
        text + if self.rows.len() > named.len() { "Each line is one round.</p>" } else { "</p>" }
    }

    fn class(&self, row: &Row) -> &'static str {
        color(row, self.first_endpoint)
    }

    /// The recorded percentiles are evenly spaced, which expands the tail.
    fn percentiles(&self) -> String {
        let lines = self.lines(|row| {
            let curve = row.curve.iter().enumerate().filter(|_| row.count > 0);
            curve.map(|(index, (_, latency))| (index as f64, *latency)).collect()
        });
        let curve = &self.rows[0].curve;
        let labelled =
            curve.iter().enumerate().filter(|(_, (at, _))| [0.0, 50.0, 90.0, 99.0, 99.9, 100.0].contains(at));
        let ticks = labelled.map(|(index, (at, _))| Tick { value: index as f64, label: at.to_string() });
        let end = curve.len().saturating_sub(1).max(1) as f64;
        let x = Axis { title: "percentile".to_owned(), end, ticks: ticks.collect() };
        figure("Latency by percentile", &lines, &x, "ms")
    }

    fn timeline(&self, caption: &str, unit: &str, value: fn(&TimelinePoint) -> f64) -> String {
        let lines =
            self.lines(|row| row.timeline.iter().map(|point| (point.second as f64, value(point))).collect());
        figure(caption, &lines, &time_axis("seconds", &lines), unit)
    }

    fn throughput(&self, unit: &str) -> String {
        let lines = self.lines(|row| counts_of_whole_seconds(&row.timeline));
        figure("Throughput", &lines, &time_axis("seconds", &lines), &format!("{unit} per second"))
    }

    fn usage(&self, caption: &str, unit: &str, value: fn(&Sample) -> f64) -> String {
        let lines =
            self.lines(|row| row.samples.iter().map(|sample| (sample.second, value(sample))).collect());
        figure(caption, &lines, &time_axis("seconds, including setup", &lines), unit)
    }

    fn lines(&self, points: impl Fn(&Row) -> Vec<(f64, f64)>) -> Vec<Line> {
        self.rows.iter().map(|row| Line { class: self.class(row), points: points(row) }).collect()
    }
}

/// The count of each second before the last one, within which the load has ended. The timeline lacks the seconds without
/// a response.
fn counts_of_whole_seconds(timeline: &[TimelinePoint]) -> Vec<(f64, f64)> {
    let count = |second| {
        let found = timeline.binary_search_by_key(&second, |point| point.second);
        found.map_or(0, |index| timeline[index].count)
    };
    let last = timeline.last().map_or(0, |point| point.second);
    (0..last).map(|second| (second as f64, count(second) as f64)).collect()
}

fn processes(row: &Row) -> impl Iterator<Item = String> {
    row.servers.iter().map(move |usage| {
        let process = format!("{}, process {} ({})", row.endpoint, usage.pid.0, usage.name);
        let resident = usage.rss_bytes as f64 / 1e6;
        format!("{process}: {:.2} s of CPU time, {resident:.0} MB resident", usage.cpu_seconds)
    })
}

fn time_axis(title: &str, lines: &[Line]) -> Axis {
    Axis::linear(title, lines.iter().flat_map(|line| &line.points).map(|point| point.0))
}

/// A plot with its caption; nothing if no line has two points.
fn figure(caption: &str, lines: &[Line], x: &Axis, unit: &str) -> String {
    if lines.iter().all(|line| line.points.len() < 2) {
        return String::new();
    }
    let y = Axis::linear(&escape(unit), lines.iter().flat_map(|line| &line.points).map(|point| point.1));
    format!("<figure><figcaption>{caption}</figcaption>{}</figure>", plot::svg(lines, x, &y))
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::compare::Comparison;
    use crate::schedule::AchievedFraction;

    fn row(endpoint: &str, scenario: &str, achieved: f64) -> Row {
        Row {
            what: scenario.to_owned(),
            count: 3,
            curve: vec![(0.0, 1.0), (50.0, 2.0), (100.0, 8.0)],
            ..Row::empty(endpoint, AchievedFraction(achieved))
        }
    }

    #[test]
    fn page_is_self_contained_and_escapes_markup() {
        let mut report = Report::begin(vec!["weir".to_owned(), "--x=<script>".to_owned()]);
        report.began = 1_798_284_600;
        report.rows.push(row("a<b>", "<script>", 0.5));
        let page = html(&report);
        for loading in ["http:", "https:", "src=", "href=", "<script"] {
            assert!(!page.contains(loading), "{loading}");
        }
        for part in [
            r#"<tr class="invalid"><td data-column="endpoint">a&lt;b&gt;</td>"#,
            "VOID",
            "2026-12-26 11:30:00 UTC",
        ] {
            assert!(page.contains(part), "{part}: {page}");
        }
    }

    #[test]
    fn all_endpoints_and_rounds_of_a_scenario_share_a_plot() {
        let mut report = Report::begin(Vec::new());
        for scenario in ["sync", "deliveries", "sync", "deliveries"] {
            report.rows.extend([row("A", scenario, 1.0), row("B", scenario, 1.0)]);
        }
        let mut measured = row("A", "sync", 1.0);
        report.comparisons.extend(Comparison::of(&[(measured.clone(), row("B", "sync", 1.0))]));
        assert_eq!(html(&report).matches("<table>").count(), 1, "there is no ratio");
        measured.latency.p50 = 2.0;
        let other = Row { endpoint: "B".to_owned(), ..measured.clone() };
        report.comparisons.extend(Comparison::of(&[(measured, other)]));
        let page = html(&report);
        assert_eq!(page.matches("<table>").count(), 2);
        let plots: Vec<_> = page.split("<svg").skip(1).collect();
        assert_eq!(plots.len(), 2, "{page}");
        for plot in plots {
            assert_eq!(
                [r#"<g class="a">"#, r#"<g class="b">"#].map(|line| plot.matches(line).count()),
                [2, 2]
            );
        }
    }

    #[test]
    fn the_throughput_has_no_partial_second_and_hides_no_empty_one() {
        let point = |(second, count)| TimelinePoint { second, count, p50: 1.0, p99: 1.0 };
        let timeline = [(0, 8), (2, 8), (3, 2)].map(point);
        assert_eq!(counts_of_whole_seconds(&timeline), [(0.0, 8.0), (1.0, 0.0), (2.0, 8.0)]);

        let mut report = Report::begin(Vec::new());
        report.rows.push(Row { timeline: [(0, 8), (1, 2)].map(point).into(), ..row("A", "lists", 1.0) });
        let page = html(&report);
        assert!(page.contains("Median latency") && !page.contains("Throughput"), "{page}");
    }

    #[test]
    fn commands_in_backticks_become_code_and_stay_escaped() {
        assert_eq!(
            prose("run `a <b>` or `c`, <i> `"),
            "run <code>a &lt;b&gt;</code> or <code>c</code>, &lt;i&gt; `"
        );
    }
}
