//! Metrics of watch grants and their reauthorization.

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

use super::{RevocationCause, WatchGrants};
use crate::auth::decisions::ReviewOutcome;

/// Reauthorization metrics. Clones share the values.
#[derive(Clone, Debug, Default)]
pub(in crate::auth) struct RecheckMetrics {
    reviews: Family<[(&'static str, &'static str); 1], Counter>,
    revoked: Family<[(&'static str, &'static str); 1], Counter>,
    /// The number of RBAC resources being watched.
    pub(in crate::auth) watched_resources: Gauge,
    /// Reviews per second. 0 while reauthorization is not running.
    rate: Arc<AtomicU32>,
}

/// Collects watch grant gauges at scrape time.
#[derive(Debug)]
struct GrantCollector {
    grants: Arc<WatchGrants>,
    rate: Arc<AtomicU32>,
}

impl RecheckMetrics {
    /// Registers the metrics.
    pub(in crate::auth) fn register(&self, grants: &Arc<WatchGrants>, registry: &mut Registry) {
        let help = "Access reviews repeated for open watches, by outcome";
        registry.register("rechecks", help, self.reviews.clone());
        let help = "Watches ended because their authorization was revoked or expired, by cause";
        registry.register("rights_lost", help, self.revoked.clone());
        let help = "RBAC resources being watched, out of 4";
        registry.register("recheck_kinds_watched", help, self.watched_resources.clone());
        let grants = grants.clone();
        let rate = self.rate.clone();
        registry.register_collector(Box::new(GrantCollector { grants, rate }));
    }

    pub(in crate::auth) fn set_rate(&self, rate: NonZeroU32) {
        self.rate.store(rate.get(), Ordering::Relaxed);
    }

    pub(in crate::auth) fn count_review(&self, outcome: ReviewOutcome) {
        let label = match outcome {
            ReviewOutcome::Allowed => "allowed",
            ReviewOutcome::Denied | ReviewOutcome::DeniedNow => "denied",
            ReviewOutcome::Undecided => "undecided",
            ReviewOutcome::Unreachable => "unreachable",
        };
        self.reviews.get_or_create(&[("answer", label)]).inc();
    }

    pub(in crate::auth) fn count_revoked(&self, watches: usize, cause: RevocationCause) {
        let label = match cause {
            RevocationCause::Denied => "denied",
            RevocationCause::Expired => "unanswered",
        };
        self.revoked.get_or_create(&[("why", label)]).inc_by(watches as u64);
    }
}

impl GrantCollector {
    /// The seconds needed to reauthorize all grants, but at least the interval.
    fn period(&self, reviews: usize) -> f64 {
        let rate = self.rate.load(Ordering::Relaxed).max(1);
        let round = Duration::from_secs(reviews as u64) / rate;
        round.max(self.grants.limits.interval).as_secs_f64()
    }
}

impl Collector for GrantCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let counts = self.grants.counts();
        let round = self.grants.round_requests();
        let number = |count: usize| f64::from(u32::try_from(count).unwrap_or(u32::MAX));
        let mut gauge = |name: &str, help: &str, value: f64| {
            let metric = ConstGauge::new(value);
            metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
        };
        gauge("standing_watches", "Open watches that are reauthorized periodically", number(counts.watches))?;
        gauge("recheck_questions", "Distinct access reviews needed by open watches", number(counts.reviews))?;
        gauge("recheck_callers", "Distinct credentials with open watches", number(counts.callers))?;
        gauge("recheck_urgent", "Access reviews prioritized after an RBAC change", number(counts.urgent))?;
        gauge("recheck_period_seconds", "Time to reauthorize all open watches", self.period(round))?;
        let oldest = self.grants.oldest(Instant::now()).as_secs_f64();
        gauge("recheck_oldest_seconds", "Age of the oldest authorization of an open watch", oldest)
    }
}
