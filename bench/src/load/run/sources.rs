//! Counts successful responses by their `weir-answered-by` header.

use crate::load::report::Figure;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sources {
    /// Responses without the header.
    pub(crate) direct: u64,
    mirrored: u64,
    /// The part of `mirrored` whose initial events the apiserver listed.
    listed: u64,
    pub(crate) passed: u64,
    /// The part of `passed` that had no proof of freshness.
    unproven: u64,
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
        self.unproven += u64::from(answered_by == "passed; freshness");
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
            ("of them after a direct list", self.listed),
            (Figure::PASSED, self.passed),
            ("of them for freshness", self.unproven),
        ];
        counts
            .into_iter()
            .filter(|(_, count)| *count > 0)
            .map(|(what, count)| Figure { what, value: count as f64 })
    }
}
