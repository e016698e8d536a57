//! The difference between the two scrapes of each apiserver, added up over the apiservers.

use std::ptr;
use std::time::Duration;

use super::counts::{Counter, Counts};
use super::names::RUNTIME_CLASSES;
use super::scrape::Scrape;

/// If the apiservers have fewer kubelets than this share of the nodes, there probably are more apiservers.
const LEAST_SHARE_OF_NODES: f64 = 0.8;
/// The controller manager and the scheduler.
const CONTROLLERS: f64 = 2.0;
/// A clock that has advanced less is taken to be stuck. The bound keeps all rates finite.
const MIN_SECONDS: f64 = 0.001;

/// The reason why two scrapes cannot be compared.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum IntervalError {
    /// The second scrape is of a newer process.
    #[error("the apiserver has restarted between the scrapes, or a new one has replaced it; scrape it again")]
    Restarted,
    /// The scrapes are of unrelated processes.
    #[error(
        "the scrapes are of two different apiservers, since process_start_time_seconds differs; scrape one \
         instance twice at its own address, or use --from-cluster"
    )]
    DifferentApiservers,
    /// The second scrape is the older one.
    #[error("the scrapes are swapped: the second is older than the first")]
    Swapped,
    /// No time has passed between the scrapes.
    #[error("the scrapes are the same, or too close together; take them about a minute apart")]
    Same,
}

/// The work of all apiservers that have been scraped twice.
#[derive(Debug, Default)]
pub(super) struct Interval {
    pub(super) apiservers: usize,
    /// The mean time between an apiserver's scrapes. The work of each apiserver is scaled to this time.
    pub(super) seconds: f64,
    /// Whether `seconds` comes from the scrapes.
    pub(super) has_own_clock: bool,
    pub(super) cpu_seconds: f64,
    pub(super) minor_release: Option<u32>,
    /// The size of one scrape of each apiserver, which has produced it in the interval.
    pub(super) scraped_bytes: u64,
    pub(super) counts: Counts,
    pub(super) counts_consistent_lists: bool,
    /// Whether any of the apiservers has a watch cache for Events.
    pub(super) caches_events: bool,
    /// The watches that are open at the end, and the objects that exist then.
    pub(super) open: Counts,
    /// The counts since their start, of the apiservers that compress streaming lists.
    pub(super) with_compression: Counts,
    pub(super) warnings: Vec<String>,
}

/// Two scrapes of one process.
pub(super) struct Pair<'a> {
    before: &'a Scrape,
    after: &'a Scrape,
}

/// Finds the processes that both lists have.
pub(super) fn pairs<'a>(before: &'a [Scrape], after: &'a [Scrape]) -> Vec<Pair<'a>> {
    let mut pairs = Vec::new();
    let mut unpaired: Vec<_> = before.iter().collect();
    let mut candidates: Vec<_> = after.iter().collect();
    // Equal starts come first, since two apiservers may have started exactly a second apart.
    for allows_step in [false, true] {
        unpaired.retain(|&before| {
            let is_same =
                |after: &&Scrape| before.clock_step(after).is_some_and(|step| allows_step || step == 0.0);
            let Some(index) = candidates.iter().position(is_same) else { return true };
            pairs.push(Pair { before, after: candidates.remove(index) });
            false
        });
    }
    pairs
}

impl Pair<'_> {
    fn cpu_seconds(&self) -> f64 {
        self.after.cpu_seconds - self.before.cpu_seconds
    }

    fn seconds(&self) -> Option<f64> {
        let elapsed = |clock: fn(&Scrape) -> Option<f64>| {
            let seconds = clock(self.after)? - clock(self.before)?;
            (seconds >= MIN_SECONDS).then_some(seconds)
        };
        elapsed(|scrape| scrape.uptime).or_else(|| elapsed(|scrape| scrape.taken_at))
    }
}

impl Interval {
    /// `assumed` is the time between the scrapes if they have no clock.
    pub(super) fn between(
        before: &[Scrape],
        after: &[Scrape],
        assumed: Duration,
    ) -> Result<Self, IntervalError> {
        let mut pairs = pairs(before, after);
        let unpaired = after.iter().filter(|scrape| !pairs.iter().any(|pair| ptr::eq(pair.after, *scrape)));
        let started = unpaired.filter(|scrape| has_started_since(before, scrape)).count();
        let first_seen = after.len() - pairs.len() - started;
        let error = match pairs.first() {
            Some(pair) if pair.cpu_seconds() < 0.0 => IntervalError::Swapped,
            Some(_) => IntervalError::Same,
            None if started > 0 => IntervalError::Restarted,
            None => IntervalError::DifferentApiservers,
        };
        pairs.retain(|pair| pair.cpu_seconds() > 0.0);
        if pairs.is_empty() {
            return Err(error);
        }
        let mut interval = Self::sum(&pairs, assumed);
        interval.warn_of_gaps(started, (before.len() - pairs.len()).saturating_sub(started) + first_seen);
        Ok(interval)
    }

    /// The kubelets that watch at these apiservers.
    pub(super) fn kubelets(&self) -> f64 {
        (self.open.get(RUNTIME_CLASSES, Counter::Watches) - self.apiservers as f64).max(0.0)
    }

    pub(super) fn nodes(&self) -> f64 {
        self.kubelets().max(self.open.get("nodes", Counter::Objects))
    }

    /// The watches of one resource that always stay direct: those of the controllers, and each apiserver's own.
    pub(super) fn control_plane(&self) -> f64 {
        CONTROLLERS + self.apiservers as f64
    }

    fn sum(pairs: &[Pair<'_>], assumed: Duration) -> Self {
        let seconds_of = |pair: &Pair<'_>| pair.seconds().unwrap_or(assumed.as_secs_f64());
        let mut sum = Self {
            apiservers: pairs.len(),
            seconds: pairs.iter().map(seconds_of).sum::<f64>() / pairs.len() as f64,
            has_own_clock: pairs.iter().all(|pair| pair.seconds().is_some()),
            minor_release: pairs.iter().filter_map(|pair| pair.after.minor_release).max(),
            counts_consistent_lists: pairs.iter().all(|pair| pair.after.counts_consistent_lists),
            caches_events: pairs.iter().all(|pair| pair.after.caches_events),
            ..Self::default()
        };
        for pair @ Pair { before, after } in pairs {
            let factor = sum.seconds / seconds_of(pair);
            sum.cpu_seconds += pair.cpu_seconds() * factor;
            sum.scraped_bytes += before.bytes;
            sum.counts.merge(&after.counts.since(&before.counts).with_plurals(&after.counts), factor);
            sum.open.merge(&after.open, 1.0);
            if after.compresses_streaming_lists {
                sum.with_compression.merge(&after.counts, 1.0);
            }
            sum.warnings.extend(after.warnings());
        }
        sum.warnings.sort();
        sum.warnings.dedup();
        sum
    }

    /// Warns of each sign that the apiservers of the sum are not the whole cluster.
    fn warn_of_gaps(&mut self, started: usize, seen_once: usize) {
        if started > 0 {
            self.warnings.push(format!(
                "Apiservers that have started or restarted in the interval, and are left out: {started}. The \
                 others may have had more work than usual."
            ));
        }
        if seen_once > 0 {
            self.warnings
                .push(format!("Apiservers that were seen only once, and are left out: {seen_once}."));
        }
        let kubelets = self.kubelets();
        let nodes = self.open.get("nodes", Counter::Objects);
        if kubelets < LEAST_SHARE_OF_NODES * nodes {
            self.warnings.push(format!(
                "The apiservers that were counted hold the watches of only {kubelets:.0} of {nodes:.0} nodes. If \
                 the other nodes use other apiservers, this is not the forecast for the cluster. Then give \
                 --metrics an export of all apiservers; see docs/guides/advise.md."
            ));
        }
    }
}

/// Whether a process is younger than the first scrapes. Any other already ran then, and so has replaced none.
fn has_started_since(before: &[Scrape], process: &Scrape) -> bool {
    // The scrapes of several apiservers are not of one moment, so the earliest counts.
    before.iter().any(|scrape| process.started_at > scrape.started_at + scrape.uptime.unwrap_or_default())
}
