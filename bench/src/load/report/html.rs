//! HTML report: one self-contained file with inline SVG plots.

use std::fmt::Write as _;

use super::{Report, Row, comparisons, table};

/// Document head and styles.
const HEAD: &str = "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><title>weir bench</title><style>\
    body{font:14px/1.5 system-ui,sans-serif;margin:2rem auto;max-width:75rem;padding:0 1rem;color:#222}\
    pre{overflow-x:auto;background:#f6f6f6;padding:1rem}section{border-top:1px solid #ccc;margin-top:2rem}\
    figure{display:inline-block;margin:0 1rem 1rem 0}figcaption{color:#555}.void{color:#b00020}\
    svg{background:#fafafa;border:1px solid #ddd}text{font-size:11px;fill:#555}\
    polyline{fill:none;stroke-width:1.5}.one{stroke:#0b62a4}.two{stroke:#d1610d}</style>";

/// Plot size and margin, in pixels.
const WIDTH: f64 = 340.0;
const HEIGHT: f64 = 180.0;
const MARGIN: f64 = 40.0;

/// One line of a plot.
struct Line<'a> {
    class: &'static str,
    points: &'a [(f64, f64)],
}

/// Renders the report as an HTML page.
pub fn html(report: &Report) -> String {
    let Report { version, began, processors, command, rows, comparisons: compared } = report;
    let mut page = HEAD.to_owned();
    let _ = write!(
        page,
        "<h1>weir bench</h1><p>weir {version}, {processors} CPUs, started at Unix time {began}.</p>\
         <pre>{}</pre><pre>{}</pre>",
        escape(&command.join(" ")),
        escape(&table(rows))
    );
    if !compared.is_empty() {
        let _ = write!(page, "<h2>A to B</h2><pre>{}</pre>", escape(&comparisons(compared)));
    }
    for row in rows {
        section(&mut page, row);
    }
    page.push_str("</html>\n");
    page
}

fn section(page: &mut String, row: &Row) {
    let void =
        if row.void { " <span class=\"void\">VOID: the planned rate was not achieved</span>" } else { "" };
    let _ = write!(page, "<section><h2>{}: {}{void}</h2>", escape(&row.endpoint), escape(&row.what));
    let curve: Vec<_> =
        row.curve.iter().enumerate().map(|(index, (_, value))| (index as f64, *value)).collect();
    plot(
        page,
        "latency in ms by percentile, 0 to 100, with the tail expanded",
        &[Line { class: "one", points: &curve }],
    );
    let by_second = |value: fn(&super::TimelinePoint) -> f64| -> Vec<(f64, f64)> {
        row.timeline.iter().map(|second| (second.second as f64, value(second))).collect()
    };
    let p50 = by_second(|second| second.p50);
    let p99 = by_second(|second| second.p99);
    let count = by_second(|second| second.count as f64);
    let lines = [Line { class: "one", points: &p50 }, Line { class: "two", points: &p99 }];
    plot(page, "latency in ms by second: p50 blue, p99 orange", &lines);
    plot(page, &format!("{} per second", row.unit), &[Line { class: "one", points: &count }]);
    servers(page, row);
    page.push_str("</section>");
}

fn servers(page: &mut String, row: &Row) {
    let cores: Vec<_> = row.samples.iter().map(|sample| (sample.second, sample.cores)).collect();
    let rss: Vec<_> =
        row.samples.iter().map(|sample| (sample.second, sample.rss_bytes as f64 / 1e6)).collect();
    for (label, points) in [("cores used", &cores), ("MB resident", &rss)] {
        if !points.is_empty() {
            plot(page, &format!("{label} by second, including setup"), &[Line { class: "one", points }]);
        }
    }
    page.push_str("<ul>");
    for usage in &row.servers {
        let cpu = usage.cpu_seconds;
        let rss = usage.rss_bytes as f64 / 1e6;
        let name = escape(&usage.name);
        let _ =
            write!(page, "<li>{name} ({}): {cpu:.2} s of CPU time, {rss:.0} MB resident</li>", usage.pid.0);
    }
    let _ = write!(page, "<li>load generator: {:.2} s</li></ul>", row.own_cpu_seconds);
}

fn plot(page: &mut String, caption: &str, lines: &[Line<'_>]) {
    let all = || lines.iter().flat_map(|line| line.points);
    let right = all().map(|point| point.0).fold(1.0, f64::max);
    let top = all().map(|point| point.1).fold(f64::MIN_POSITIVE, f64::max);
    let _ = write!(page, "<figure><svg width=\"{}\" height=\"{}\">", WIDTH + MARGIN, HEIGHT + MARGIN);
    for Line { class, points } in lines {
        let _ = write!(page, "<polyline class=\"{class}\" points=\"");
        for (x, y) in *points {
            let x = MARGIN + x / right * (WIDTH - 10.0);
            let y = 10.0 + (1.0 - y / top) * HEIGHT;
            let _ = write!(page, "{x:.1},{y:.1} ");
        }
        page.push_str("\"/>");
    }
    let left = MARGIN - 4.0;
    let bottom = HEIGHT + 14.0;
    let _ = write!(
        page,
        "<text x=\"{left}\" y=\"18\" text-anchor=\"end\">{top:.3}</text>\
         <text x=\"{left}\" y=\"{bottom}\" text-anchor=\"end\">0</text></svg><figcaption>{}</figcaption></figure>",
        escape(caption)
    );
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::schedule::AchievedFraction;

    #[test]
    fn page_is_self_contained_and_escapes_markup() {
        let mut report = Report::begin(vec!["weir".to_owned(), "--x=<script>".to_owned()]);
        let mut row = Row::empty("a<b>", AchievedFraction(0.5));
        row.curve = vec![(0.0, 1.0), (50.0, 2.0), (100.0, 8.0)];
        report.rows.push(row);
        let page = html(&report);
        for loading in ["http:", "https:", "src=", "href=", "<script"] {
            assert!(!page.contains(loading), "{loading}");
        }
        assert!(
            page.contains("a&lt;b&gt;") && page.contains("VOID") && page.contains("40.0,167.5"),
            "{page}"
        );
    }
}
