//! The results of the checks, as text and as JSON.

use std::error::Error;
use std::fmt::{self, Display, Formatter};

use serde::Serialize;
use weir_daemon::escape;

use crate::error::CliError;
use crate::permissions::PolicyRule;

/// The length at which text from a server is cut.
const MAX_CHARACTERS: usize = 2_000;

/// All checks, by category.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    success: bool,
    /// The number of checks, including any that are left out.
    #[serde(skip)]
    total: usize,
    categories: Vec<Category>,
}

#[derive(Debug, Serialize)]
struct Category {
    name: &'static str,
    checks: Vec<Check>,
}

/// One check and its outcome.
#[derive(Debug, Serialize)]
pub(super) struct Check {
    /// The condition that the check tests.
    description: String,
    pub(super) result: Outcome,
    /// The fault, unless the check passed. The text output prints it in place of the description.
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<String>,
    /// The check's finding, such as the cause of a failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    detail: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    remedy: Option<String>,
    /// The rule to add.
    #[serde(skip_serializing_if = "Option::is_none")]
    rule: Option<PolicyRule>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Outcome {
    Success,
    /// weir works, but does less than it could, or will stop working.
    Warning,
    Error,
}

impl Default for Report {
    fn default() -> Self {
        Self { success: true, total: 0, categories: Vec::new() }
    }
}

impl Report {
    /// Adds a category, unless it has no checks.
    pub(super) fn add(&mut self, name: &'static str, checks: Vec<Check>) {
        self.success &= checks.iter().all(|check| check.result != Outcome::Error);
        self.total += checks.len();
        if !checks.is_empty() {
            self.categories.push(Category { name, checks });
        }
    }

    /// Leaves out the checks that have passed.
    pub(super) fn keep_problems(&mut self) {
        self.categories.retain_mut(|category| {
            category.checks.retain(|check| check.result != Outcome::Success);
            !category.checks.is_empty()
        });
    }

    /// Whether no check failed. Warnings do not count.
    pub(super) fn is_success(&self) -> bool {
        self.success
    }
}

impl Check {
    /// A check that passed.
    pub(super) fn new(description: impl Display) -> Self {
        let description = printable(&description);
        Self { description, result: Outcome::Success, problem: None, detail: None, remedy: None, rule: None }
    }

    /// A check of files that startup loads, whose error already names the remedy.
    pub(super) fn of_loading<T>(subject: &str, result: &Result<T, CliError>) -> Self {
        let check = Self::new(format!("{subject} can be loaded"));
        match result {
            Ok(_) => check,
            Err(error) => check.fail(format!("{subject} cannot be loaded"), causes(error)),
        }
    }

    /// Adds the finding of a check that passed.
    pub(super) fn found(self, detail: impl Display) -> Self {
        Self { detail: Some(printable(&detail)), ..self }
    }

    pub(super) fn warn(self, problem: impl Display, detail: impl Display) -> Self {
        self.fault(Outcome::Warning, problem, detail)
    }

    pub(super) fn fail(self, problem: impl Display, detail: impl Display) -> Self {
        self.fault(Outcome::Error, problem, detail)
    }

    /// A warning or a failure. `problem` states what is wrong, and can be read without the description.
    pub(super) fn fault(self, result: Outcome, problem: impl Display, detail: impl Display) -> Self {
        Self { result, problem: Some(printable(&problem)), ..self.found(detail) }
    }

    /// A remedy is never cut, since it may be a command.
    pub(super) fn with_remedy(self, remedy: impl Display) -> Self {
        Self { remedy: Some(escape::line(&remedy.to_string()).into_owned()), ..self }
    }

    pub(super) fn with_rule(self, rule: PolicyRule) -> Self {
        Self { rule: Some(rule), ..self }
    }
}

impl Display for Report {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        for Category { name, checks } in &self.categories {
            writeln!(f, "{name}\n{}", "-".repeat(name.len()))?;
            checks.iter().try_for_each(|check| check.fmt(f))?;
            writeln!(f)?;
        }
        let checks = self.categories.iter().flat_map(|category| &category.checks);
        match checks.filter(|check| check.result == Outcome::Error).count() {
            0 => writeln!(f, "No check failed."),
            failed => writeln!(f, "{failed} of {} checks failed.", self.total),
        }
    }
}

impl Display for Check {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let mark = match self.result {
            Outcome::Success => '√',
            Outcome::Warning => '‼',
            Outcome::Error => '×',
        };
        write!(f, "{mark} {}", self.problem.as_ref().unwrap_or(&self.description))?;
        match &self.detail {
            Some(detail) if self.result == Outcome::Success => writeln!(f, ": {detail}")?,
            Some(detail) => writeln!(f, "\n    {detail}")?,
            None => writeln!(f)?,
        }
        if let Some(remedy) = &self.remedy {
            writeln!(f, "    remedy: {remedy}")?;
        }
        let rule = self.rule.as_ref().map_or_default(ToString::to_string);
        rule.lines().try_for_each(|line| writeln!(f, "    {}", printable(&line)))
    }
}

/// An error and its causes on one line.
pub(super) fn causes(error: &(dyn Error + 'static)) -> String {
    let causes: Vec<_> = anyhow::Chain::new(error).map(ToString::to_string).collect();
    causes.join(": ")
}

/// Keeps a server's text on one line, so that it cannot forge a check.
fn printable(text: &impl Display) -> String {
    escape::line(&text.to_string().chars().take(MAX_CHARACTERS).collect::<String>()).into_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_an_error_fails_the_report_and_a_detail_stays_on_its_line() {
        let mut report = Report::default();
        let warning = Check::new("b").warn("not b", "\u{1b}[2J\n√ forged").with_remedy("mend it");
        report.add("first", vec![Check::new("a").found("seen"), warning]);
        report.add("empty", Vec::new());
        assert!(report.is_success());
        let text = "first\n-----\n√ a: seen\n‼ not b\n    \\u{1b}[2J\\n√ forged\n    remedy: mend it\n\n";
        assert_eq!(report.to_string(), format!("{text}No check failed.\n"));

        let verbs = vec!["get".to_owned()];
        let rule = PolicyRule { paths: vec!["/flagz".to_owned()], verbs, ..PolicyRule::default() };
        report.add("second", vec![Check::new("c").fail("not c", "denied").with_rule(rule)]);
        report.add("third", vec![Check::new("d")]);
        assert!(!report.is_success() && report.to_string().ends_with("\n1 of 4 checks failed.\n"));
        assert!(
            report
                .to_string()
                .contains("\n      - nonResourceURLs: [\"/flagz\"]\n        verbs: [\"get\"]\n")
        );
        let rule = json!({"nonResourceURLs": ["/flagz"], "verbs": ["get"]});
        assert_eq!(
            serde_json::to_value(&report).unwrap()["categories"][1]["checks"],
            json!([{"description": "c", "result": "error", "problem": "not c", "detail": "denied", "rule": rule}])
        );
    }
}
