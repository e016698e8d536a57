//! The reason why results are not valid, with its remedy. A failure that a client retried is no such reason: it is part of
//! the endpoint's behaviour, and its wait is part of the latency.

use super::merge::{merge, sides};
use super::{Failure, Row};
use crate::schedule::AchievedFraction;

/// The reason for the run as a whole; `None` if its results are valid. Its counts are those of the report's table.
pub(super) fn invalidity(rows: &[Row]) -> Option<String> {
    let merged: Vec<_> = sides(rows).iter().map(|rounds| merge(rounds)).collect();
    let failures = merged.iter().flat_map(|row| row.failures.iter().map(move |failure| (row, failure)));
    let most_frequent =
        failures.filter(|(_, failure)| !failure.is_retried()).max_by_key(|(_, failure)| failure.count);
    if let Some((row, failure)) = most_frequent {
        let Failure { what, count } = failure;
        return Some(format!(
            "{}, {}: failed {count} times: {what}; {}",
            row.endpoint,
            row.what,
            remedy(failure)
        ));
    }
    let first = rows.iter().find(|row| row.void)?;
    let void = merged.iter().filter(|row| row.void).count();
    Some(format!(
        "{void} of {} rows are void, first {}, {}: {}",
        merged.len(),
        first.endpoint,
        first.what,
        void_reason(first)
    ))
}

/// The reason why a row is void.
pub(super) fn void_reason(row: &Row) -> String {
    if let Some(stall) = row.generator_stall() {
        return format!(
            "the generator itself did not run for {stall:.0} ms, which the latencies include; give it more CPU"
        );
    }
    let requests = row.count + row.given_up();
    let reason = if requests == 0 && !row.has_own_window() {
        "the phase ended before the first request of this kind; raise its shares or --total"
    } else if row.given_up() > 0 && AchievedFraction(row.count as f64 / requests as f64).is_void() {
        "too many requests failed"
    } else if !row.has_own_window() {
        "its phase is void"
    } else {
        "the planned rate was not achieved, so the results do not apply to it; try less load"
    };
    reason.to_owned()
}

/// The message of a failure begins with its status, if the server sent one.
fn remedy(failure: &Failure) -> &'static str {
    let status = failure.what.split(' ').next().and_then(|code| code.parse::<u16>().ok());
    match status {
        Some(401) => "check the credentials",
        Some(403) => "grant the permission, or use other credentials",
        Some(404) => "create the object, or correct the request's resource, namespace and name",
        Some(429) => "try less load, or let the requests retry",
        Some(400..500) => "the server refuses this request at any load",
        _ => "check that the server is up, or try less load",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Figure;

    fn row(count: u64, achieved: f64, failures: &[(&str, u64)]) -> Row {
        let failures =
            failures.iter().map(|&(what, count)| Failure { what: what.to_owned(), count }).collect();
        let figures = vec![Figure { what: Figure::LATENESS, value: 0.0 }];
        Row { count, failures, figures, ..Row::empty("e", AchievedFraction(achieved)) }
    }

    /// The void row of one kind of request in a phase.
    fn breakdown(count: u64) -> Row {
        Row { count, ..Row::empty("e", AchievedFraction(0.0)) }
    }

    #[test]
    fn the_advice_names_the_cause_and_retried_failures_are_none() {
        let retried = ("429 Too Many Requests: later (retried)", 9);
        assert_eq!(invalidity(&[row(9, 1.0, &[retried]), row(9, 0.96, &[])]), None);
        for (invalid, expected) in [
            (row(9, 0.9, &[retried]), "1 of 2 rows are void, first e, : the planned rate was not achieved"),
            (breakdown(0), "raise its shares"),
            (breakdown(9), "its phase is void"),
            (
                row(0, 0.0, &[retried, ("404 Not Found: absent", 2)]),
                "404 Not Found: absent; create the object",
            ),
            (row(99, 0.99, &[("422 Unprocessable Entity: no", 1)]), "at any load"),
            (row(99, 0.99, &[("no response within 60 s", 1)]), "try less load"),
        ] {
            let advice =
                invalidity(&[Row { what: "other".to_owned(), ..row(9, 1.0, &[]) }, invalid]).unwrap();
            assert!(advice.contains(expected), "{advice}");
        }
        assert_eq!(void_reason(&row(0, 0.0, &[("404 Not Found: absent", 2)])), "too many requests failed");
    }
}
