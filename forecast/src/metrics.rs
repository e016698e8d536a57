//! Forecasts from two scrapes of each apiserver's `/metrics` how much of their CPU time weir would save.
//!
//! 1. `export` reads a scrape of each apiserver, and `interval` adds up the differences of two scrapes.
//! 2. `work` multiplies each count by a measured weight. `events` adds the reads of Events from etcd.
//! 3. `setup` tells which clients would move. `estimate` sums the work that mirrors could take over, and that weir adds.
//! 4. `outcome` turns those sums into a range and a verdict, `next_step` names the clients, and `forecast` has it all.
//!
//! No figure is fitted to a run. Each comes from the metrics, from weir's rules, or from `make bench-weights`.
//! `validation` compares the result with other benchmarks, and must stay a test: a miss is published, not tuned away.

mod cluster;
mod counts;
mod estimate;
mod events;
mod export;
mod forecast;
mod interval;
mod lists;
mod names;
mod next_step;
mod outcome;
mod round;
mod sample;
mod scrape;
mod setup;
#[cfg(test)]
mod tests;
mod text;
#[cfg(test)]
mod validation;
mod weights;
mod work;

use std::fs::File;
use std::path::Path;
use std::time::Duration;

pub use self::cluster::{FetchError, scrape_round};
pub use self::export::ScrapeError;
pub use self::forecast::Forecast;
use self::interval::Interval;
pub use self::interval::IntervalError;
pub use self::scrape::Scrape;
pub use self::text::render;
use self::weights::Weights;

/// Reads a saved scrape of one apiserver, or an export of several.
pub fn read_file(path: &Path) -> Result<Vec<Scrape>, ScrapeError> {
    File::open(path).map_err(ScrapeError::Read).and_then(export::read)
}

/// The forecast for the time between two scrapes. `duration` counts only if the scrapes do not tell the time.
pub fn between(before: &[Scrape], after: &[Scrape], duration: Duration) -> Result<Forecast, IntervalError> {
    let mut interval = Interval::between(before, after, duration)?;
    if !interval.has_own_clock {
        let seconds = interval.seconds;
        interval.warnings.push(format!(
            "The scrapes do not tell how far apart they are, so {seconds:.0} s is assumed. Set --duration."
        ));
    }
    Ok(Forecast::new(&interval, &Weights::nearest_to(interval.minor_release)))
}
