//! Decides how often to scrape an address behind which there may be several apiservers.
//!
//! A balancer chooses the apiserver for each connection or request, and no client can ask for a certain one. So the
//! first round scrapes until it has probably seen them all, and the second until it has seen each again. With a
//! balancer that chooses at random, the rounds miss one of two apiservers in 1 % of the runs, and one of three in 3 %.

use super::interval::pairs;
use super::scrape::Scrape;

/// The most scrapes of a round.
const MAX_SCRAPES: usize = 16;
/// The first round has so many scrapes for each apiserver that it has found, and for one more.
const SCRAPES_PER_APISERVER: usize = 4;
/// The first round gives up if so many scrapes fail before any succeeds.
const MAX_FIRST_FAILURES: usize = 3;

/// The scrapes at one end of the interval.
#[derive(Default)]
pub(super) struct Round<'a> {
    /// The result of the first round, if this is the second.
    earlier: Option<&'a [Scrape]>,
    attempts: usize,
    /// One scrape of each process.
    pub(super) found: Vec<Scrape>,
}

impl<'a> Round<'a> {
    pub(super) fn after(earlier: &'a [Scrape]) -> Self {
        Self { earlier: Some(earlier), ..Self::default() }
    }

    pub(super) fn is_complete(&self) -> bool {
        let is_enough = match self.earlier {
            Some(earlier) => pairs(earlier, &self.found).len() == earlier.len(),
            None if self.found.is_empty() => self.attempts >= MAX_FIRST_FAILURES,
            None => self.attempts >= SCRAPES_PER_APISERVER * (self.found.len() + 1),
        };
        is_enough || self.attempts >= MAX_SCRAPES
    }

    /// Counts an attempt, which has no scrape if it failed. Of each process, the first round keeps the last scrape
    /// and the second round the first, so that the other scrapes are no work of the interval.
    pub(super) fn record(&mut self, scrapes: Vec<Scrape>) {
        self.attempts += 1;
        for scrape in scrapes {
            match self.found.iter().position(|known| known.clock_step(&scrape) == Some(0.0)) {
                Some(index) if self.earlier.is_none() => self.found[index] = scrape,
                Some(_) => {}
                None => self.found.push(scrape),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of scrapes. The balancer names the apiserver of each, and a scrape's CPU time is its number.
    fn run(round: &mut Round<'_>, balancer: fn(u32) -> Option<u32>) -> u32 {
        let mut number = 0;
        while !round.is_complete() {
            let scrape = balancer(number).map(|apiserver| {
                let mut scrape = Scrape::default();
                scrape.started_at = f64::from(apiserver * 100);
                scrape.cpu_seconds = f64::from(number);
                scrape
            });
            round.record(scrape.into_iter().collect());
            number += 1;
        }
        number
    }

    #[test]
    fn one_apiserver_has_no_further_scrape_within_its_interval() {
        let mut first = Round::default();
        assert_eq!(run(&mut first, |_| Some(1)), 8);
        assert_eq!(first.found[0].cpu_seconds, 7.0);
        assert_eq!(run(&mut Round::after(&first.found), |_| Some(1)), 1);
    }

    #[test]
    fn the_second_round_ends_when_it_has_seen_all_again_or_at_the_limit() {
        let mut first = Round::default();
        assert_eq!((run(&mut first, |number| Some(number % 2)), first.found.len()), (12, 2));
        let mut second = Round::after(&first.found);
        assert_eq!(run(&mut second, |number| Some(number / 5)), 6);
        assert_eq!(second.found[0].cpu_seconds, 0.0);
        assert_eq!(run(&mut Round::after(&first.found), |number| (number > 4).then_some(0)), 16);
    }

    #[test]
    fn the_first_round_is_bounded_and_survives_failures() {
        assert_eq!(run(&mut Round::default(), Some), 16);
        assert_eq!(run(&mut Round::default(), |_| None), 3);
        assert_eq!(run(&mut Round::default(), |number| (number % 3 == 2).then_some(1)), 8);
    }
}
