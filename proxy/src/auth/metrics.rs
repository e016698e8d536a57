//! Metrics of authorization decisions and of watch reauthorization.

use std::fmt;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;
use tokio::time::Instant;

use super::decisions::ReviewOutcome;
use super::grants::{Lost, Standings};

/// The source of a request's decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum How {
    /// A new access review.
    Asked,
    /// The cache.
    Remembered,
    /// A concurrent request's review.
    Shared,
    /// An expired decision, used because upstream is unreachable.
    Grace,
    /// None: upstream is unreachable and nothing usable is cached.
    Unreachable,
    /// None: the review was inconclusive.
    Undecided,
    /// None: the review limiter timed out.
    Crowded,
}

/// Decision counters. Clones share the values.
#[derive(Clone, Debug)]
pub struct DecisionMetrics {
    family: Family<[(&'static str, &'static str); 1], Counter>,
    /// The family's counters, indexed by [`How`] to avoid a lookup per request.
    counters: [Counter; 7],
}

/// Reauthorization metrics. Clones share the values.
#[derive(Clone, Debug, Default)]
pub(super) struct RecheckMetrics {
    asked: Family<[(&'static str, &'static str); 1], Counter>,
    ended: Family<[(&'static str, &'static str); 1], Counter>,
    /// The number of RBAC resources being watched.
    pub(super) kinds: Gauge,
    /// Reviews per second. 0 while reauthorization is not running.
    rate: Arc<AtomicU32>,
}

/// Collects watch grant gauges at scrape time.
#[derive(Debug)]
struct StandingMetrics {
    standings: Arc<Standings>,
    rate: Arc<AtomicU32>,
}

// === impl How ===

impl How {
    const ALL: [Self; 7] = [
        Self::Asked,
        Self::Remembered,
        Self::Shared,
        Self::Grace,
        Self::Unreachable,
        Self::Undecided,
        Self::Crowded,
    ];

    fn word(self) -> &'static str {
        match self {
            Self::Asked => "asked",
            Self::Remembered => "remembered",
            Self::Shared => "shared",
            Self::Grace => "grace",
            Self::Unreachable => "unreachable",
            Self::Undecided => "undecided",
            Self::Crowded => "crowded",
        }
    }
}

// === impl DecisionMetrics ===

impl DecisionMetrics {
    /// Registers the metrics.
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register(
            "decisions",
            "Authorization decisions by source; grace, unreachable and undecided are counted in addition to asked or shared",
            self.family.clone(),
        );
    }

    pub(super) fn count(&self, how: How) {
        self.counters[how as usize].inc();
    }

    #[cfg(test)]
    pub(super) fn get(&self, how: How) -> u64 {
        self.counters[how as usize].get()
    }
}

impl Default for DecisionMetrics {
    fn default() -> Self {
        let family = Family::<[(&'static str, &'static str); 1], Counter>::default();
        let counters = How::ALL.map(|how| family.get_or_create(&[("how", how.word())]).clone());
        Self { family, counters }
    }
}

// === impl RecheckMetrics ===

impl RecheckMetrics {
    /// Registers the metrics.
    pub(super) fn register(&self, standings: &Arc<Standings>, registry: &mut Registry) {
        let asked = "Reviews that were asked again for open watches, by what upstream said";
        registry.register("rechecks", asked, self.asked.clone());
        let ended = "Watches that were ended because their clients may not have more of them, by why";
        registry.register("rights_lost", ended, self.ended.clone());
        let kinds = "RBAC resources being watched, out of 4";
        registry.register("recheck_kinds_watched", kinds, self.kinds.clone());
        let (standings, rate) = (standings.clone(), self.rate.clone());
        registry.register_collector(Box::new(StandingMetrics { standings, rate }));
    }

    pub(super) fn set_rate(&self, rate: NonZeroU32) {
        self.rate.store(rate.get(), Ordering::Relaxed);
    }

    pub(super) fn asked(&self, reviewed: ReviewOutcome) {
        let word = match reviewed {
            ReviewOutcome::Allowed => "allowed",
            ReviewOutcome::Denied | ReviewOutcome::DeniedNow => "denied",
            ReviewOutcome::Undecided => "undecided",
            ReviewOutcome::Unreachable => "unreachable",
        };
        self.asked.get_or_create(&[("answer", word)]).inc();
    }

    pub(super) fn ended(&self, streams: usize, lost: Lost) {
        let word = match lost {
            Lost::Denied => "denied",
            Lost::Unanswered => "unanswered",
        };
        self.ended.get_or_create(&[("why", word)]).inc_by(streams as u64);
    }
}

// === impl StandingMetrics ===

impl StandingMetrics {
    /// The seconds needed to reauthorize all grants, but at least the minimum interval.
    fn period(&self, questions: usize) -> f64 {
        let rate = self.rate.load(Ordering::Relaxed).max(1);
        let round = Duration::from_secs(questions as u64) / rate;
        round.max(self.standings.limits().soonest).as_secs_f64()
    }
}

impl Collector for StandingMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let counts = self.standings.counts();
        let number = |count: usize| f64::from(u32::try_from(count).unwrap_or(u32::MAX));
        let mut gauge = |(name, help): (&str, &str), value: f64| {
            let metric = ConstGauge::new(value);
            metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
        };
        let streams = ("standing_watches", "Open watches that are reauthorized periodically");
        gauge(streams, number(counts.streams))?;
        gauge(
            ("recheck_questions", "Distinct access reviews needed by open watches"),
            number(counts.questions),
        )?;
        gauge(("recheck_callers", "Distinct credentials with open watches"), number(counts.callers))?;
        let urgent = "Access reviews prioritized after an RBAC change";
        gauge(("recheck_urgent", urgent), number(counts.urgent))?;
        let period = "Time to reauthorize all open watches";
        gauge(("recheck_period_seconds", period), self.period(counts.questions))?;
        let oldest = "Age of the oldest authorization of an open watch";
        gauge(("recheck_oldest_seconds", oldest), self.standings.oldest(Instant::now()).as_secs_f64())
    }
}
