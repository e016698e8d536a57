//! A report with its context: the servers, the verdicts, the requirements, and the error that ended the run.

use serde::Serialize;

use super::Report;
use super::require::{Finding, Requirement};
use super::subject::Subject;
use super::summary::{Verdict, answer, cost_cells, verdict_cells, verdicts};
use super::table::{aligned, table};

/// Everything that `weir bench` prints and writes.
#[derive(Debug, Serialize)]
pub struct Document<'a> {
    #[serde(flatten)]
    pub(super) report: &'a Report,
    pub(super) error: Option<String>,
    endpoints: Vec<Subject>,
    verdicts: Vec<Verdict>,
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

    /// The tables and notes for a terminal, with the answer last.
    pub fn text(&self) -> String {
        let ratios = if self.verdicts.is_empty() { Vec::new() } else { verdict_cells(self.report) };
        let sentences = [self.notes(), self.answers()].concat().join("\n");
        let parts =
            [table(&self.report.rows), aligned(&ratios), aligned(&cost_cells(&self.report.rows)), sentences];
        parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("\n")
    }

    /// A sentence for each row that misses a requirement.
    pub fn misses(&self) -> Vec<String> {
        let misses = self.requirements.iter().flat_map(|finding| {
            finding.misses.iter().map(|miss| format!("{} is not met: {miss}", finding.requirement))
        });
        misses.collect()
    }

    pub(super) fn answers(&self) -> Vec<String> {
        let sentence = |subject: &Subject| {
            let way = if subject.through_weir { "Through weir" } else { "Directly" };
            Some(format!("{way} ({}), {}", subject.name, answer(&self.report.rows, &subject.name)?))
        };
        self.endpoints.iter().filter_map(sentence).collect()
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
            format!(
                "{}: Kubernetes {version}{way}. User: {user}. Clients: {clients}. Data: {}.",
                subject.name,
                objects.join(", ")
            )
        };
        self.endpoints.iter().map(paragraph).collect()
    }
}
