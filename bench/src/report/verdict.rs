//! Decides whether two endpoints differ in a metric, by a sign test over the rounds.

use std::f64::consts::LN_2;

use serde::{Serialize, Serializer};

use super::Report;
use super::compare::{Comparison, Ratio};

/// The fewest rounds that can show a difference. They must all agree, which by chance happens once in 128.
pub const DECISIVE_ROUNDS: u32 = 8;
/// The highest probability with which equal endpoints get a difference in one metric: just above 1/128.
const MAX_CHANCE: f64 = 0.008;
/// The smallest ratio that counts as a difference.
const MIN_RATIO: f64 = 1.05;

/// Whether two endpoints differ in one metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    AIsHigher,
    AIsLower,
    /// There are enough rounds, and the ratio is close to 1.
    NoDifference,
    /// There are too few rounds, or too few that agree with the ratio.
    Inconclusive,
    /// An endpoint did not get or did not answer its whole load.
    Void,
}

/// A verdict with its scenario and metric.
#[derive(Debug, Serialize)]
pub(super) struct Judged {
    what: String,
    pub(super) figure: &'static str,
    pub(super) verdict: Verdict,
}

/// One verdict for each ratio of the report.
pub(super) fn verdicts(report: &Report) -> Vec<Judged> {
    let of_comparison = |comparison: &Comparison| -> Vec<_> {
        let judged = |ratio: &Ratio| Judged {
            what: comparison.what.clone(),
            figure: ratio.figure,
            verdict: Verdict::of(comparison, ratio),
        };
        comparison.ratios.iter().map(judged).collect()
    };
    report.comparisons.iter().flat_map(of_comparison).collect()
}

/// The most rounds in which any scenario was compared.
pub(super) fn most_rounds(report: &Report) -> usize {
    let ratios = report.comparisons.iter().flat_map(|comparison| &comparison.ratios);
    ratios.map(|ratio| ratio.rounds).max().unwrap_or_default()
}

impl Verdict {
    pub(super) fn of(comparison: &Comparison, ratio: &Ratio) -> Self {
        match ratio {
            _ if comparison.void => Self::Void,
            _ if ratio.rounds < DECISIVE_ROUNDS as usize => Self::Inconclusive,
            _ if ratio.is_even() => Self::NoDifference,
            _ if chance(ratio.agreeing, ratio.rounds) > MAX_CHANCE => Self::Inconclusive,
            _ if ratio.ratio > 1.0 => Self::AIsHigher,
            _ => Self::AIsLower,
        }
    }

    pub(super) fn label(self) -> &'static str {
        match self {
            Self::AIsHigher => "A is higher",
            Self::AIsLower => "A is lower",
            Self::NoDifference => "no difference",
            Self::Inconclusive => "inconclusive",
            Self::Void => "void",
        }
    }
}

impl Serialize for Verdict {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.label())
    }
}

impl Ratio {
    /// Whether the ratio is too close to 1 to count as a difference.
    pub(super) fn is_even(&self) -> bool {
        self.ratio < MIN_RATIO && self.ratio > 1.0 / MIN_RATIO
    }
}

/// The probability that at least `agreeing` of `rounds` fair coins fall on one side, whichever it is.
fn chance(agreeing: usize, rounds: usize) -> f64 {
    // A soak test can have so many rounds that a term underflows, so its logarithm is kept.
    let mut log_term = -LN_2 * rounds as f64;
    let mut tail = 0.0;
    for others in 0..=rounds - agreeing {
        tail += log_term.exp();
        log_term += ((rounds - others) as f64 / (others + 1) as f64).ln();
    }
    2.0 * tail
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;
    use crate::latency::Percentiles;
    use crate::report::{Failure, Row};

    fn row(p50: f64) -> Row {
        Row { latency: Percentiles { p50, ..Percentiles::default() }, ..Row::default() }
    }

    fn verdict(pairs: &[(Row, Row)]) -> Verdict {
        let comparison = Comparison::of(pairs).unwrap();
        Verdict::of(&comparison, &comparison.ratios[0])
    }

    /// In how many of 1,000 runs a metric differs, if A is slower by `factor` and all latencies vary by half.
    fn differences(factor: f64, rounds: u32) -> usize {
        let mut random = SmallRng::seed_from_u64(1);
        let mut noisy = |factor: f64| row(factor * random.random_range(1.0..1.5));
        let differs = |_: &u32| {
            let pairs: Vec<_> = (0..rounds).map(|_| (noisy(factor), noisy(1.0))).collect();
            matches!(verdict(&pairs), Verdict::AIsHigher | Verdict::AIsLower)
        };
        (0..1_000).filter(differs).count()
    }

    #[test]
    fn noise_is_rarely_a_difference_and_a_real_one_is_found() {
        for rounds in [DECISIVE_ROUNDS, 12, 30] {
            assert!(differences(1.0, rounds) < 15, "{rounds}");
        }
        assert_eq!(differences(1.0, 3), 0);
        assert_eq!([0.5, 2.0].map(|factor| differences(factor, DECISIVE_ROUNDS)), [1_000; 2]);
    }

    #[test]
    fn a_large_difference_is_inconclusive_until_enough_rounds_agree() {
        for (agreeing, others, expected) in [
            (7, 0, Verdict::Inconclusive),
            (8, 0, Verdict::AIsHigher),
            (7, 1, Verdict::Inconclusive),
            (10, 1, Verdict::Inconclusive),
            (11, 1, Verdict::AIsHigher),
            (1_001, 999, Verdict::Inconclusive),
        ] {
            let pairs = [vec![(row(10.0), row(1.0)); agreeing], vec![(row(1.0), row(2.0)); others]].concat();
            assert_eq!(verdict(&pairs), expected, "{agreeing} against {others}");
        }
        assert_eq!(verdict(&vec![(row(1.02), row(1.0)); 8]), Verdict::NoDifference);
    }

    #[test]
    fn a_void_round_or_a_failed_request_leaves_no_winner() {
        let failures = vec![Failure { what: "500".to_owned(), count: 1 }];
        for invalid in [Row { void: true, ..row(1.0) }, Row { failures, ..row(1.0) }] {
            let mut pairs = vec![(row(1.0), row(10.0)); 8];
            pairs[3].0 = invalid;
            assert_eq!(verdict(&pairs), Verdict::Void);
        }
    }
}
