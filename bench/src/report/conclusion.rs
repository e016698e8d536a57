//! The paragraph on the cost in a comparison: the apiserver's at one endpoint as a share of that at the other, and weir's own.
//! It claims no difference that the table of the verdicts does not show.

use super::subject::Subject;
use super::summary::of_endpoint;
use super::verdict::{DECISIVE_ROUNDS, Verdict, most_rounds, verdicts};
use super::{Figure, Report};

const NOT_MEASURABLE: &str = "is too small to measure on at least one side, and gets no ratio; use more load";

pub(super) fn conclusion(report: &Report, a: &Subject, b: &Subject) -> Option<String> {
    let own = [(a, 'a'), (b, 'b')].map(|(subject, side)| weirs_cost(report, subject, side));
    let sentences: Vec<_> = [apiservers_cost(report, a, b)].into_iter().chain(own).flatten().collect();
    (!sentences.is_empty()).then(|| sentences.join(" "))
}

/// weir's CPU time, or the way to measure it. `None` unless the endpoint is a weir.
fn weirs_cost(report: &Report, subject: &Subject, side: char) -> Option<String> {
    let rounds = of_endpoint(&report.rows, &subject.name).filter(|_| subject.through_weir)?;
    let name = &subject.name;
    Some(match rounds.process_cpu() {
        Some(seconds) => format!("weir itself ({name}) used {seconds:.2} s of CPU time."),
        None => format!(
            "weir's own CPU time ({name}) is not counted: pass --pid {side}:PID for each of its processes on this \
             machine, or read process_cpu_seconds_total at their admin ports."
        ),
    })
}

/// `None` if a cost is unknown, or if an endpoint did not get its whole load.
fn apiservers_cost(report: &Report, a: &Subject, b: &Subject) -> Option<String> {
    let at_a = of_endpoint(&report.rows, &a.name)?;
    let at_b = of_endpoint(&report.rows, &b.name)?;
    if !at_a.has_same_load(&at_b) {
        return None;
    }
    let (judged, judged_name, baseline, baseline_name) = match (a.through_weir, b.through_weir) {
        (true, false) => (&at_a, "Through weir", &at_b, "directly"),
        (false, true) => (&at_b, "Through weir", &at_a, "directly"),
        _ => (&at_a, "At A", &at_b, "at B"),
    };
    let has_verdicts = most_rounds(report) >= DECISIVE_ROUNDS as usize;
    let is_cpu_noise = at_a.is_cpu_within_noise() || at_b.is_cpu_within_noise();
    let has_no_requests = baseline.sum(Figure::SERVER_REQUESTS)? < 1.0;
    let mut shares = Vec::new();
    let mut sentences = Vec::new();
    for (figure, unit, subject, is_noise) in [
        (Figure::SERVER_CPU, "CPU time", "The apiserver's CPU time", is_cpu_noise),
        (Figure::SERVER_REQUESTS, "requests", "The number of the apiserver's requests", has_no_requests),
    ] {
        let whole = baseline.sum(figure)?;
        let objection = if is_noise {
            Some(NOT_MEASURABLE)
        } else if has_verdicts {
            objection_of_verdicts(report, figure, at_a.sum(figure)? < at_b.sum(figure)?)
        } else {
            None
        };
        match objection {
            Some(objection) => sentences.push(format!("{subject} {objection}.")),
            None => shares.push(share(figure, unit, judged.sum(figure)?, whole)),
        }
    }
    if !shares.is_empty() {
        let shares = shares.join(" and ");
        let ratio =
            format!("{judged_name}, the load cost the apiserver {shares} that it cost {baseline_name}.");
        sentences.insert(0, ratio);
    }
    if !has_verdicts {
        sentences
            .push(format!("This is inconclusive; --rounds {DECISIVE_ROUNDS} tells a difference from noise."));
    }
    Some(sentences.join(" "))
}

/// A share of CPU time comes with its seconds, which weir's own can be set against.
fn share(figure: &str, unit: &str, part: f64, whole: f64) -> String {
    let share = format!("{:.0} % of the {unit}", 100.0 * part / whole);
    if figure != Figure::SERVER_CPU {
        return share;
    }
    format!("{share} ({:.2} s {})", (whole - part).abs(), if part <= whole { "less" } else { "more" })
}

/// The reason why the verdicts do not bear out the sums of a figure. It continues a sentence that names the figure.
fn objection_of_verdicts(report: &Report, figure: &str, is_a_lower: bool) -> Option<&'static str> {
    let verdicts = verdicts(report);
    let has =
        |verdict: Verdict| verdicts.iter().any(|judged| judged.figure == figure && judged.verdict == verdict);
    let [agreeing, opposing] = if is_a_lower {
        [Verdict::AIsLower, Verdict::AIsHigher]
    } else {
        [Verdict::AIsHigher, Verdict::AIsLower]
    };
    if has(opposing) {
        Some("depends on the scenario; see the verdicts")
    } else if has(agreeing) {
        None
    } else if has(Verdict::Inconclusive) {
        Some("is inconclusive, since the rounds disagree; use more --rounds")
    } else if has(Verdict::NoDifference) {
        Some("shows no difference between the endpoints")
    } else {
        Some(NOT_MEASURABLE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Row;
    use crate::report::compare::Comparison;
    use crate::schedule::AchievedFraction;

    fn row(endpoint: &str, scenario: usize, cpu: f64) -> Row {
        let figures = [
            (Figure::LATENESS, 0.0),
            (Figure::SERVER_CPU, cpu),
            (Figure::SERVER_IDLE_CPU, 0.0),
            (Figure::SERVER_REQUESTS, 25.0),
        ];
        Row {
            what: scenario.to_string(),
            figures: figures.map(|(what, value)| Figure { what, value }).into(),
            ..Row::empty(endpoint, AchievedFraction(1.0))
        }
    }

    /// Each scenario has the CPU seconds of its rounds at A. A round at B takes one second.
    fn conclude(weir: &str, scenarios: &[Vec<f64>]) -> String {
        let mut report = Report::begin(Vec::new());
        for (scenario, rounds) in scenarios.iter().enumerate() {
            let pairs: Vec<_> =
                rounds.iter().map(|cpu| (row("A", scenario, *cpu), row("B", scenario, 1.0))).collect();
            report.comparisons.extend(Comparison::of(&pairs));
            report.rows.extend(pairs.into_iter().flat_map(<[Row; 2]>::from));
        }
        let subject =
            |name: &str| Subject { name: name.to_owned(), through_weir: name == weir, ..Subject::default() };
        apiservers_cost(&report, &subject("A"), &subject("B")).unwrap()
    }

    #[test]
    fn a_share_is_given_only_for_a_difference_that_the_verdicts_show() {
        for (weir, scenarios, expected) in [
            ("A", vec![[0.3, 1.1].repeat(4)], "CPU time is inconclusive"),
            ("A", vec![[0.9, 1.1].repeat(4)], "CPU time shows no difference"),
            ("A", vec![vec![0.5; 8]], " 50 % of the CPU time (4.00 s less) that it cost directly."),
            ("B", vec![vec![4.0; 8]], " 25 % of the CPU time (24.00 s less) that it cost directly."),
            ("A", vec![vec![2.0; 8]], " 200 % of the CPU time (8.00 s more)"),
            ("A", vec![vec![0.01; 8]], " 1 % of the CPU time"),
            ("A", vec![vec![0.001; 8]], "CPU time is too small to measure"),
            ("A", vec![vec![0.1; 8], vec![1.5; 8]], "CPU time depends on the scenario"),
        ] {
            let text = conclude(weir, &scenarios);
            assert!(text.contains(expected), "{text}");
            assert_eq!(text.contains('%'), expected.contains('%'), "{text}");
            assert!(text.ends_with("requests shows no difference between the endpoints."), "{text}");
        }
    }

    #[test]
    fn a_share_from_a_few_rounds_is_inconclusive() {
        let text = conclude("A", &[vec![0.5; 3]]);
        assert!(text.contains("50 % of the CPU time") && text.contains("inconclusive"), "{text}");
    }
}
