//! The difference of two scrapes, which must be of one process and in order.

use std::time::Duration;

use super::counts::Counts;
use super::scrape::Scrape;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum IntervalError {
    #[error("the apiserver has restarted between the scrapes, or a new one has replaced it; scrape it again")]
    Restarted,
    #[error(
        "the scrapes are of two different apiservers, since process_start_time_seconds differs; scrape one \
         instance twice, over one connection or at its own address"
    )]
    DifferentApiservers,
    #[error("the scrapes are swapped: the second is older than the first")]
    Swapped,
    #[error("the scrapes are the same, or too close together; take them about a minute apart")]
    Same,
}

/// The work of one apiserver between two scrapes.
#[derive(Debug)]
pub(super) struct Interval {
    pub(super) seconds: f64,
    /// Whether `seconds` comes from the scrapes.
    pub(super) has_own_clock: bool,
    pub(super) cpu_seconds: f64,
    pub(super) minor_release: Option<u32>,
    /// The size of a scrape. The apiserver has produced one in the interval.
    pub(super) scraped_bytes: u64,
    pub(super) counts: Counts,
    /// The watches that are open at the end, and the objects that exist then.
    pub(super) open: Counts,
    /// The counts since the apiserver's start, if it compresses streaming lists.
    pub(super) with_compression: Option<Counts>,
    pub(super) warnings: Vec<String>,
}

impl Interval {
    /// `assumed` is the time between the scrapes if they have no clock.
    pub(super) fn between(before: &Scrape, after: &Scrape, assumed: Duration) -> Result<Self, IntervalError> {
        if after.started_at != before.started_at {
            // A process that already ran at the first scrape cannot be the successor of the first.
            let first_scrape_at = before.started_at + before.uptime.unwrap_or_default();
            let is_successor = after.started_at > first_scrape_at;
            return Err(if is_successor {
                IntervalError::Restarted
            } else {
                IntervalError::DifferentApiservers
            });
        }
        let cpu_seconds = after.cpu_seconds - before.cpu_seconds;
        if cpu_seconds < 0.0 {
            return Err(IntervalError::Swapped);
        }
        if cpu_seconds == 0.0 {
            return Err(IntervalError::Same);
        }
        let elapsed = after.uptime.zip(before.uptime).map(|(after, before)| after - before);
        let elapsed = elapsed.filter(|seconds| *seconds > 0.0);
        Ok(Self {
            seconds: elapsed.unwrap_or(assumed.as_secs_f64()),
            has_own_clock: elapsed.is_some(),
            cpu_seconds,
            minor_release: after.minor_release,
            scraped_bytes: before.bytes,
            counts: after.counts.since(&before.counts).with_plurals(&after.counts),
            open: after.open.clone(),
            with_compression: after.compresses_streaming_lists.then(|| after.counts.clone()),
            warnings: after.warnings(),
        })
    }
}
