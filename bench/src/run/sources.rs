//! Counts successful responses by their `weir-answered-by` header.

use crate::report::Figure;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sources {
    /// Responses without the header.
    pub(crate) direct: u64,
    mirrored: u64,
    /// The part of `mirrored` whose initial events the apiserver listed.
    listed: u64,
    pub(crate) passed: u64,
    /// The parts of `passed`, in the order of [`Figure::PASSED_FOR`].
    passed_for: [u64; Figure::PASSED_FOR.len()],
    /// The part of the reads passed for freshness that are gets without a resourceVersion.
    consistent_gets: u64,
    /// The writes of a profile. All other counts are of reads.
    pub(crate) writes: u64,
}

impl Sources {
    pub(crate) fn record(&mut self, answered_by: &str) {
        match answered_by {
            "" => self.direct += 1,
            _ if answered_by.starts_with("mirror") => self.mirrored += 1,
            _ => self.passed += 1,
        }
        self.listed += u64::from(answered_by == "mirror; list");
        if let Some(reason) = answered_by.strip_prefix("passed; ")
            && let Some(index) =
                Figure::PASSED_FOR.iter().position(|name| Figure::pass_reason(name) == reason)
        {
            self.passed_for[index] += 1;
        }
    }

    /// Like [`Self::record`], for a get without a resourceVersion.
    pub(crate) fn record_consistent_get(&mut self, answered_by: &str) {
        self.record(answered_by);
        self.consistent_gets += u64::from(answered_by == "passed; freshness");
    }

    pub(crate) fn total(self) -> u64 {
        self.direct + self.mirrored + self.passed
    }

    /// The responses that came from an apiserver.
    pub(crate) fn answered_by_apiserver(self) -> u64 {
        self.direct + self.passed + self.writes
    }

    /// The counts that are not zero.
    pub(crate) fn figures(self) -> impl Iterator<Item = Figure> {
        let counts = [
            (Figure::RESPONSES, self.total()),
            (Figure::MIRRORED, self.mirrored),
            (Figure::LISTED, self.listed),
            (Figure::PASSED, self.passed),
        ];
        counts
            .into_iter()
            .chain(Figure::PASSED_FOR.into_iter().zip(self.passed_for))
            .chain([(Figure::CONSISTENT_GETS, self.consistent_gets)])
            .filter(|(_, count)| *count > 0)
            .map(|(what, count)| Figure { what, value: count as f64 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passed_reads_are_counted_by_their_reason() {
        let mut sources = Sources::default();
        for header in
            ["mirror; list", "passed; lone request", "passed; lone request", "passed; a later reason"]
        {
            sources.record(header);
        }
        let figures: Vec<_> = sources.figures().map(|figure| (figure.what, figure.value)).collect();
        let expected = [
            (Figure::RESPONSES, 4.0),
            (Figure::MIRRORED, 1.0),
            (Figure::LISTED, 1.0),
            (Figure::PASSED, 3.0),
            ("of them for lone request", 2.0),
        ];
        assert_eq!(figures, expected);
    }

    #[test]
    fn only_a_get_that_was_passed_for_freshness_is_a_passed_consistent_get() {
        let mut sources = Sources::default();
        sources.record("passed; freshness");
        for header in ["passed; freshness", "passed; not mirrored", "mirror; revision", ""] {
            sources.record_consistent_get(header);
        }
        let count = |name| sources.figures().find(|figure| figure.what == name).unwrap().value;
        assert_eq!(
            [Figure::PASSED, Figure::FOR_FRESHNESS, Figure::CONSISTENT_GETS].map(count),
            [3.0, 2.0, 1.0]
        );
    }
}
