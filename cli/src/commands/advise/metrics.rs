//! Forecasts from two scrapes of each apiserver's `/metrics` how much of their CPU time weir would save.
//!
//! 1. [`export`] reads a [`scrape`] of each apiserver, and [`interval`] adds up the differences of two scrapes.
//! 2. [`work`] multiplies each count by a measured [weight](weights). [`events`] adds the reads of Events from etcd.
//! 3. [`setup`] estimates which part of that work would move to weir, and what weir would add.
//! 4. [`forecast`] turns those sums into shares.
//!
//! Only the ratios of the weights matter for a share, so the speed of the apiserver's machine cancels. Work
//! that no metric counts, such as TLS handshakes, is thereby spread over the counted work.

mod cluster;
mod counts;
mod event_costs;
mod events;
mod export;
mod forecast;
mod interval;
mod lists;
mod names;
#[cfg(test)]
mod recorded_runs;
mod round;
mod sample;
mod scrape;
mod setup;
#[cfg(test)]
mod tests;
mod text;
mod weights;
mod work;

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use weir_upstream::Origin;

use self::export::ScrapeError;
use self::forecast::Forecast;
use self::interval::Interval;
use self::scrape::Scrape;
use self::weights::Weights;
use crate::error::CliError;
use crate::output::{self, OutputFormat};

/// Prints the forecast for two saved scrapes. `duration` counts only if the scrapes do not tell the time.
pub(super) fn from_files(
    before: &Path,
    after: &Path,
    duration: Duration,
    format: OutputFormat,
) -> Result<(), CliError> {
    let interval = Interval::between(&read_file(before)?, &read_file(after)?, duration);
    let mut interval = interval.map_err(|error| CliError::usage("--metrics", error))?;
    if !interval.has_own_clock {
        let seconds = interval.seconds;
        interval.warnings.push(format!(
            "The scrapes do not tell how far apart they are, so {seconds:.0} s is assumed. Set --duration."
        ));
    }
    print(&interval, format)
}

/// Scrapes the cluster twice, and prints the forecast.
pub(super) async fn from_cluster(
    origin: Origin,
    duration: Duration,
    format: OutputFormat,
) -> Result<(), CliError> {
    let interval = Box::pin(cluster::observe(origin, duration)).await?;
    print(&interval, format)
}

fn read_file(path: &Path) -> Result<Vec<Scrape>, CliError> {
    let scrape = File::open(path).map_err(ScrapeError::Read).and_then(export::read);
    scrape.map_err(|error| CliError::usage(&format!("--metrics {}", path.display()), error))
}

fn print(interval: &Interval, format: OutputFormat) -> Result<(), CliError> {
    let forecast = Forecast::new(interval, &Weights::nearest_to(interval.minor_release));
    let printed = match format {
        OutputFormat::Text => text::render(&forecast),
        OutputFormat::Json => output::json(&forecast),
    };
    output::print(&printed).map(drop)
}
