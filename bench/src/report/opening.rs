//! The first lines of a report: which side was quicker, how many responses were checked, and against what.

use super::compare::{Comparison, MEDIAN_WAIT, Ratio, TAIL_WAIT};
use super::subject::Subject;
use super::summary::compared_rounds;
use super::table::milliseconds;
use super::verdict::{DECISIVE_ROUNDS, Verdict};
use super::{Report, Row};

/// A paragraph for each compared scenario. The breakdown of a profile's phase is left to the tables.
pub(super) fn quicker_sides(report: &Report, subjects: &[Subject]) -> Vec<String> {
    let whole = report.comparisons.iter().filter(|comparison| {
        let [a, _] = compared_rounds(report, comparison);
        !a.is_breakdown()
    });
    whole.map(|comparison| format!("{}: {}", comparison.what, quicker_side(comparison, subjects))).collect()
}

fn quicker_side(comparison: &Comparison, subjects: &[Subject]) -> String {
    if comparison.void {
        return "the comparison is void, and has no winner.".to_owned();
    }
    let ratio = |figure| comparison.ratios.iter().find(|ratio| ratio.figure == figure);
    let (Some(median), Some(tail)) = (ratio(MEDIAN_WAIT), ratio(TAIL_WAIT)) else {
        return "no wait was measured on at least one side.".to_owned();
    };
    let is_a_quicker = median.ratio < 1.0;
    let [quicker, slower] =
        if is_a_quicker { [&comparison.a, &comparison.b] } else { [&comparison.b, &comparison.a] }
            .map(|name| side(name, subjects));
    let against = |ratio: &Ratio| {
        let [first, second] = if is_a_quicker { [ratio.a, ratio.b] } else { [ratio.b, ratio.a] };
        format!("{} ms against {} ms", milliseconds(first), milliseconds(second))
    };
    let claim = if median.is_even() {
        format!("{quicker} was as quick as {slower}")
    } else {
        let factor = median.ratio.max(1.0 / median.ratio);
        format!("{quicker} was {factor:.*} times as quick as {slower}", if factor < 2.0 { 2 } else { 1 })
    };
    let waits =
        format!("The median wait was {}, and the 99th percentile {}.", against(median), against(tail));
    let Ratio { rounds, agreeing, .. } = *median;
    match Verdict::of(comparison, median) {
        Verdict::Inconclusive if rounds < DECISIVE_ROUNDS as usize => {
            format!(
                "{claim}, which is inconclusive with {rounds} of the {DECISIVE_ROUNDS} rounds needed. {waits}"
            )
        }
        Verdict::Inconclusive => format!(
            "{claim}, which is inconclusive since only {agreeing} of {rounds} rounds agree; use more --rounds. {waits}"
        ),
        _ => format!("{claim}. {waits}"),
    }
}

fn side(name: &str, subjects: &[Subject]) -> String {
    let is_weir = subjects.iter().any(|subject| subject.name == name && subject.through_weir);
    if is_weir { format!("{name} (weir)") } else { name.to_owned() }
}

/// The number of checked responses, and the faults that the checks cannot notice. It is for a run that was completed,
/// since a wrong response ends a run.
pub(super) fn checks(rows: &[Row], subjects: &[Subject]) -> String {
    let checked: u64 = rows.iter().filter(|row| row.has_own_window()).map(|row| row.checked).sum();
    if checked == 0 {
        return "No response was checked.".to_owned();
    }
    let count = format!("{checked} responses and events were checked");
    let Some(first) = subjects.first().and_then(|subject| subject.reference.as_ref()) else {
        return format!(
            "{count}, each only by itself, and none was wrong. A missing or outdated object goes unnoticed."
        );
    };
    let has_one_reference = subjects.iter().all(|subject| subject.reference.as_ref() == Some(first));
    if has_one_reference && subjects.iter().any(|subject| subject.name != *first) {
        return format!("{count} against the objects at {first}, and none was wrong.");
    }
    format!(
        "{count} against a first list from the same endpoint, and none was wrong. An object that it always lacks, or \
         always serves in an old version, goes unnoticed; to notice that, --compare two endpoints of one cluster."
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::latency::Percentiles;
    use crate::report::Figure;

    fn row(endpoint: &str, p50: f64, p99: f64) -> Row {
        Row {
            endpoint: endpoint.to_owned(),
            what: "lists".to_owned(),
            latency: Percentiles { p50, p99, ..Percentiles::default() },
            figures: vec![Figure { what: Figure::LATENESS, value: 0.0 }],
            checked: 10,
            ..Row::default()
        }
    }

    fn subject(name: &str, reference: Option<&str>) -> Subject {
        let reference = reference.map(str::to_owned);
        Subject { name: name.to_owned(), through_weir: name == "A", reference, ..Subject::default() }
    }

    /// A round at B has a median of 10 ms and a 99th percentile of 20 ms.
    fn result(rounds_at_a: Vec<Row>) -> String {
        result_of_pairs(rounds_at_a.into_iter().map(|a| (a, row("B", 10.0, 20.0))).collect())
    }

    fn result_of_pairs(pairs: Vec<(Row, Row)>) -> String {
        let comparisons = Comparison::of(&pairs).into_iter().collect();
        let rows = pairs.into_iter().flat_map(<[Row; 2]>::from).collect();
        let report = Report { rows, comparisons, ..Report::begin(Vec::new()) };
        quicker_sides(&report, &[subject("A", None), subject("B", None)]).concat()
    }

    #[test]
    fn one_stall_does_not_hide_the_quicker_side() {
        let mut rounds = vec![row("A", 1.0, 2.0); 8];
        rounds[5] = row("A", 1.0, 900.0);
        assert_eq!(
            result(rounds),
            "lists: A (weir) was 10.0 times as quick as B. The median wait was 1 ms against 10 ms, and the 99th \
             percentile 2 ms against 20 ms."
        );
    }

    #[test]
    fn the_factor_is_that_of_the_waits_beside_it() {
        for (waits, claim, printed) in [
            // The median of these rounds' ratios is 0.75.
            (vec![(15.0, 20.0), (22.0, 30.0), (40.0, 21.0)], "B was as quick as A", "21 ms against 22 ms"),
            (vec![(15.0, 20.0), (42.0, 56.0), (50.0, 21.0)], "B was 2.0 times", "21 ms against 42 ms"),
            (vec![(10.6, 11.4)], "A (weir) was 1.08 times", "10.6 ms against 11.4 ms"),
            (vec![(0.106, 0.114)], "A (weir) was 1.08 times", "0.106 ms against 0.114 ms"),
        ] {
            let pairs = waits.into_iter().map(|(a, b)| (row("A", a, a), row("B", b, b)));
            let text = result_of_pairs(pairs.collect());
            assert!(text.contains(claim) && text.contains(&format!("median wait was {printed}")), "{text}");
        }
    }

    #[test]
    fn the_result_claims_no_more_than_the_verdict() {
        let quick = || vec![row("A", 1.0, 2.0); 7];
        for (rounds, expected) in [
            (
                vec![row("A", 15.0, 16.0); 8],
                "B was 1.50 times as quick as A (weir). The median wait was 10 ms",
            ),
            (vec![row("A", 9.9, 20.0); 8], "A (weir) was as quick as B."),
            (quick(), "inconclusive with 7 of the 8 rounds needed"),
            ([quick(), vec![row("A", 11.0, 12.0)]].concat(), "inconclusive since only 7 of 8 rounds agree"),
        ] {
            let text = result(rounds);
            assert!(text.contains(expected), "{text}");
        }
        let void = result([quick(), vec![Row { void: true, ..row("A", 1.0, 2.0) }]].concat());
        assert_eq!(void, "lists: the comparison is void, and has no winner.");
    }

    #[test]
    fn the_checks_are_counted_and_their_limits_are_named() {
        let breakdown = Row { figures: Vec::new(), ..row("A", 1.0, 1.0) };
        let rows = [row("A", 1.0, 1.0), row("B", 1.0, 1.0), breakdown];
        for (subjects, expected) in [
            (vec![subject("A", Some("B")), subject("B", Some("B"))], "against the objects at B,"),
            (vec![subject("A", Some("C"))], "against the objects at C,"),
            (vec![subject("A", Some("A"))], "always lacks"),
            (vec![subject("A", Some("A")), subject("B", Some("B"))], "always lacks"),
            (vec![subject("A", None)], "each only by itself"),
        ] {
            let text = checks(&rows, &subjects);
            assert!(
                text.starts_with("20 responses and events were checked") && text.contains(expected),
                "{text}"
            );
            assert!(text.contains(", and none was wrong."), "{text}");
        }
        assert_eq!(checks(&[], &[subject("A", None)]), "No response was checked.");
    }
}
