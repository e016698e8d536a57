//! A report with its context: the servers, the verdicts, the requirements, and the error that ended the run.

use serde::Serialize;

use super::Report;
use super::advice::invalidity;
use super::conclusion::conclusion;
use super::opening::{checks, quicker_sides};
use super::require::{Finding, Requirement};
use super::subject::Subject;
use super::summary::{answer, cost_cells, verdict_cells};
use super::table::{aligned, table_of_sides};
use super::verdict::{Judged, most_rounds, verdicts};

/// Everything that `weir bench` prints and writes.
#[derive(Debug, Serialize)]
pub struct Document<'a> {
    #[serde(flatten)]
    pub(super) report: &'a Report,
    pub(super) error: Option<String>,
    endpoints: Vec<Subject>,
    verdicts: Vec<Judged>,
    requirements: Vec<Finding>,
}

impl<'a> Document<'a> {
    /// Judges a report.
    pub(crate) fn of_subjects(
        report: &'a Report,
        endpoints: Vec<Subject>,
        requirements: &[Requirement],
        error: Option<String>,
    ) -> Self {
        Self {
            report,
            error,
            endpoints,
            verdicts: verdicts(report),
            requirements: requirements.iter().map(|requirement| requirement.check(&report.rows)).collect(),
        }
    }

    /// The result, followed by the tables and notes, for a terminal.
    pub fn text(&self) -> String {
        let costs = cost_cells(&self.report.rows);
        // The ratios of a single round would only repeat the table of the costs.
        let has_ratios = !self.verdicts.is_empty() && (costs.is_empty() || most_rounds(self.report) > 1);
        let ratios = if has_ratios { verdict_cells(self.report) } else { Vec::new() };
        let lines =
            |paragraphs: Vec<String>| paragraphs.into_iter().map(|text| text + "\n").collect::<String>();
        let parts = [
            lines(self.fault().into_iter().chain(self.result()).collect()),
            lines(self.answers()),
            table_of_sides(&self.report.rows),
            aligned(&ratios),
            aligned(&costs),
            lines(self.notes()),
        ];
        let parts: Vec<_> = parts.into_iter().filter(|part| !part.is_empty()).collect();
        parts.join("\n").trim_end().to_owned()
    }

    /// The paragraph with which the report opens if the run has ended early, or if its results are not valid.
    pub(super) fn fault(&self) -> Option<String> {
        match &self.error {
            Some(error) => Some(format!("The run ended early: {error}")),
            None => self.invalidity().map(|reason| format!("The results are not valid: {reason}.")),
        }
    }

    /// The paragraphs of the result. A run that has ended early has none.
    pub(super) fn result(&self) -> Vec<String> {
        if self.error.is_some() {
            return Vec::new();
        }
        let mut paragraphs = quicker_sides(self.report, &self.endpoints);
        paragraphs.push(checks(&self.report.rows, &self.endpoints));
        paragraphs.extend(self.comparison());
        paragraphs
    }

    /// A sentence for each row that misses a requirement.
    pub fn misses(&self) -> Vec<String> {
        let misses = self.requirements.iter().flat_map(|finding| {
            finding.misses.iter().map(|miss| format!("{} is not met: {miss}", finding.requirement))
        });
        misses.collect()
    }

    /// The reason why the results are not valid, with its remedy; `None` if they are.
    pub fn invalidity(&self) -> Option<String> {
        invalidity(&self.report.rows)
    }

    /// A paragraph for each endpoint.
    pub(super) fn answers(&self) -> Vec<String> {
        let paragraph = |subject: &Subject| {
            Some(format!("{}, {}", self.title(&subject.name), answer(&self.report.rows, &subject.name)?))
        };
        self.endpoints.iter().filter_map(paragraph).collect()
    }

    fn comparison(&self) -> Option<String> {
        let [a, b] = &*self.endpoints else { return None };
        conclusion(self.report, a, b)
    }

    /// The name of an endpoint, and whether it is a weir if that is known.
    pub(super) fn title(&self, endpoint: &str) -> String {
        match self.endpoints.iter().find(|subject| subject.name == endpoint) {
            Some(subject) if subject.through_weir => format!("Through weir ({endpoint})"),
            Some(_) => format!("Directly ({endpoint})"),
            None => endpoint.to_owned(),
        }
    }

    pub(super) fn notes(&self) -> Vec<String> {
        let notes = self
            .endpoints
            .iter()
            .flat_map(|subject| subject.notes.iter().map(|note| format!("Note: {}: {note}.", subject.name)));
        notes.collect()
    }

    /// A paragraph on each endpoint's server, identity and data.
    pub(super) fn subjects(&self) -> Vec<String> {
        let paragraph = |subject: &Subject| {
            let version = subject.server_version.as_deref().unwrap_or("of an unknown version");
            let way = if subject.through_weir { " through weir" } else { "" };
            let user = subject.user.as_ref().map_or_else(
                || "unknown".to_owned(),
                |user| format!("{user} ({})", subject.groups.join(", ")),
            );
            let clients = subject.clients.as_deref().unwrap_or("that user");
            let objects: Vec<_> =
                subject.objects.iter().map(|(resource, count)| format!("{count} {resource}")).collect();
            let data =
                if objects.is_empty() { String::new() } else { format!(" Data: {}.", objects.join(", ")) };
            format!("{}: Kubernetes {version}{way}. User: {user}. Clients: {clients}.{data}", subject.name)
        };
        self.endpoints.iter().map(paragraph).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::latency::Percentiles;
    use crate::report::compare::Comparison;
    use crate::report::{Failure, Figure, Row};
    use crate::schedule::AchievedFraction;
    use crate::servers::{ServerPid, Usage};

    /// One round in which the apiserver has a quarter of the cost at A that it has at B.
    fn report(idle_cpu: f64) -> Report {
        let row = |endpoint: &str, cpu: f64| {
            let figures = [
                (Figure::LATENESS, 0.0),
                (Figure::SERVER_CPU, cpu),
                (Figure::SERVER_IDLE_CPU, idle_cpu),
                (Figure::SERVER_REQUESTS, 100.0 * cpu),
                (Figure::SERVER_REJECTIONS, 0.0),
                (Figure::ETCD_REQUESTS, 0.0),
            ];
            Row {
                what: "<start>".to_owned(),
                count: 5,
                checked: 5,
                latency: Percentiles { p50: cpu, p99: cpu, ..Percentiles::default() },
                figures: figures.map(|(what, value)| Figure { what, value }).into(),
                ..Row::empty(endpoint, AchievedFraction(1.0))
            }
        };
        let a = row("A", 1.0);
        let mut b = row("B", 4.0);
        b.failures.push(Failure { what: "429 Too Many Requests: later (retried)".to_owned(), count: 7 });
        let comparisons = Comparison::of(&[(a.clone(), b.clone())]).into_iter().collect();
        Report { rows: vec![a, b], comparisons, ..Report::begin(Vec::new()) }
    }

    fn document(report: &Report) -> Document<'_> {
        let subject =
            |name: &str| Subject { name: name.to_owned(), through_weir: name == "A", ..Subject::default() };
        Document::of_subjects(report, vec![subject("A"), subject("B")], &[], None)
    }

    #[test]
    fn a_report_opens_with_the_quicker_side_the_checks_and_the_costs() {
        let text = document(&report(1.0)).text();
        let beginnings = [
            "<start>: A (weir) was 4.0 times as quick as B, which is inconclusive",
            "10 responses and events were checked",
            "Through weir, the load cost the apiserver 25 % of the CPU time (3.00 s less) and 25 %",
            "",
            "Through weir (A)",
            "Directly (B)",
        ];
        for (line, beginning) in text.lines().zip(beginnings) {
            assert!(line.starts_with(beginning), "no {beginning:?} in\n{text}");
        }
        assert!(
            text.contains("retried 7 requests, for example after \"429 Too Many Requests\".\n"),
            "{text}"
        );
    }

    #[test]
    fn a_run_that_has_ended_early_has_no_winner() {
        let report = report(1.0);
        let text = Document { error: Some("INCORRECT RESPONSE".to_owned()), ..document(&report) }.text();
        assert!(text.starts_with("The run ended early: INCORRECT RESPONSE\n"), "{text}");
        assert!(!text.contains("as quick") && !text.contains("% of the CPU time"), "{text}");
    }

    #[test]
    fn a_void_or_failed_run_opens_with_its_cause() {
        let mut void = report(1.0);
        void.rows[0].set_achieved(AchievedFraction(0.5));
        let mut failed = report(1.0);
        failed.rows[0].failures.push(Failure { what: "404 Not Found: absent".to_owned(), count: 3 });
        for (mut report, cause) in [(void, "1 of 2 rows are void"), (failed, "failed 6 times: 404 Not Found")]
        {
            report.rows.extend_from_within(..);
            let text = document(&report).text();
            let page = document(&report).html();
            let opening = page.split_once(r#"</h1><p class="answer invalid">"#).unwrap().1;
            for first in [text.lines().next().unwrap(), opening.split_once("</p>").unwrap().0] {
                assert!(first.starts_with("The results are not valid: ") && first.contains(cause), "{first}");
            }
        }
    }

    #[test]
    fn a_side_without_a_response_has_no_wait() {
        let mut report = report(1.0);
        report.rows[0] = Row { count: 0, latency: Percentiles::default(), ..report.rows[0].clone() };
        let answers = document(&report).answers();
        assert!(answers[0].contains("No wait was measured.") && !answers[0].contains(" ms"), "{answers:?}");
        let page = document(&report).html();
        for column in ["p50 ms", "p99 ms", "max ms", "wait p50 ms", "wait p99 ms"] {
            assert!(page.contains(&format!(r#"<td data-column="{column}">-</td>"#)), "{column}: {page}");
        }
    }

    #[test]
    fn weirs_own_cpu_time_is_shown_or_the_way_to_it_and_the_generators_is_named() {
        let mut report = report(1.0);
        let text = document(&report).text();
        assert!(text.contains("pass --pid a:PID") && text.contains("| generator CPU s |"), "{text}");
        let usage = |pid| Usage { pid: ServerPid(pid), name: String::new(), cpu_seconds: 0.25, rss_bytes: 1 };
        report.rows[0].servers = vec![usage(1), usage(2)];
        report.rows[1].servers = vec![usage(3)];
        let costs = document(&report).comparison().unwrap();
        assert!(
            costs.contains("3.00 s less") && costs.ends_with("weir itself (A) used 0.50 s of CPU time."),
            "{costs}"
        );
        let json = serde_json::to_value(document(&report)).unwrap();
        assert_eq!(json["rows"][0]["own_cpu_seconds"], 0.0);
        assert_eq!(json["verdicts"][0]["verdict"], "inconclusive");
    }

    #[test]
    fn the_answer_gives_the_share_that_mirrors_served() {
        let mut report = report(1.0);
        for (what, value, expected) in [
            (Figure::PASSED, 200.0, "Mirrors served 0 of 200 reads (0 %)."),
            (Figure::MIRRORED, 600.0, "Mirrors served 600 of 800 reads (75 %)."),
            (Figure::LISTED, 400.0, "200 of 800 reads (25 %). Another 400 were watches whose initial events"),
            ("of them for freshness", 20.0, "is \"freshness\" (20 of 200)."),
            (
                Figure::CONSISTENT_GETS,
                18.0,
                "is consistent gets, which are quicker at the apiserver (18 of 200).",
            ),
            ("of them for lone request", 180.0, "is \"lone request\" (180 of 200)."),
        ] {
            report.rows[0].figures.push(Figure { what, value });
            let answers = document(&report).answers();
            assert!(answers[0].contains(expected) && !answers[1].contains("Mirrors"), "{answers:?}");
        }
    }

    #[test]
    fn noise_and_a_missing_load_get_no_ratio() {
        assert!(document(&report(9.0)).text().contains("CPU time is too small to measure"));
        let mut partial = report(1.0);
        partial.rows[0].set_achieved(AchievedFraction(0.5));
        let mut stalled = report(1.0);
        stalled.rows[0].void = true;
        for void in [partial, stalled] {
            let costs = document(&void).comparison().unwrap();
            assert!(!costs.contains("apiserver"), "{costs}");
        }
    }

    #[test]
    fn a_cost_within_the_noise_is_printed_nowhere_as_a_number() {
        let mut report = report(1.0);
        report.rows[0].figures[1].value = 0.0;
        let pair = (report.rows[0].clone(), report.rows[1].clone());
        report.comparisons = Comparison::of(&[pair.clone(), pair]).into_iter().collect();
        report.rows.extend_from_within(..);
        let text = document(&report).text();
        assert!(!text.contains("0.00 s") && !text.contains("% of the CPU time"), "{text}");
        assert!(text.contains("8.00 s of CPU time"), "{text}");
        // The tables of the ratios and of the costs, the answer for A, and the conclusion.
        assert_eq!(text.matches("too small to measure").count(), 4, "{text}");
        assert!(document(&report).html().contains("too small to measure</text>"));
    }

    #[test]
    fn all_rounds_of_a_side_share_one_row() {
        let mut report = report(1.0);
        report.rows.extend_from_within(..);
        let text = document(&report).text();
        let endpoints = text.lines().filter(|line| line.starts_with("| A ") || line.starts_with("| B "));
        assert_eq!(endpoints.count(), 2, "{text}");
        for output in [text, document(&report).html()] {
            assert_eq!(output.matches(": failed ").count(), 1, "{output}");
            assert!(output.contains("failed 14 times"), "{output}");
        }
    }

    #[test]
    fn the_page_opens_with_the_result_and_bars_of_the_cost() {
        let page = document(&report(1.0)).html();
        assert!(page.contains(r#"</h1><p class="answer">&lt;start&gt;: A (weir) was 4.0 times"#), "{page}");
        let (opening, _) = page.split_once("<table>").unwrap();
        let widths = opening.split(r#"<rect width=""#).skip(1).map(|rest| rest.split('"').next().unwrap());
        assert_eq!(widths.collect::<Vec<_>>(), ["110.0", "440.0", "110.0", "440.0"]);
    }
}
