//! Freshness proof metrics: the method, the latency, and whether the mirror was busy. Busy and quiet mirrors
//! are counted separately, because a busy one reaches a revision unaided and a quiet one needs further
//! probes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::{counter::Counter, family::Family, histogram::Histogram};
use prometheus_client::registry::Registry;
use tokio::time::Instant;
use weir_core::GroupResource;

use crate::hub::activity::Activity;

/// Latency histogram buckets in seconds. The last is upstream's own timeout for reaching a revision.
const LATENCY_BUCKETS: [f64; 12] = [0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 3.0];

/// The default proof timeout, which is how long kube-apiserver waits for its own cache. Proofs are slowest under
/// load, when a fallback would add most to that load.
pub(crate) const PROOF_TIMEOUT: Duration = Duration::from_secs(3);

/// The shortest time between two comparisons of a large collection for lone reads. Each costs upstream most of a list
/// of whole objects, and a catch-up nearly nothing.
const LARGE_COMPARISON_INTERVAL: Duration = Duration::from_secs(10);

/// At most 14 series per resource.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Label {
    resource: String,
    proof: &'static str,
    pace: &'static str,
}

/// The method that proved freshness.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Proof {
    /// The mirror reached, unaided, a revision that upstream returned after the request arrived.
    Revision,
    /// The mirror's content of the scope matched upstream's.
    Comparison,
    /// The mirror reached the revision after a catch-up was requested.
    CatchUp,
    /// The mirror reached the revision after a tick was requested.
    Tick,
    /// A watch's initial events came from an upstream list, and it continues in the mirror.
    List,
}

/// The outcome of a request that needed a proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ProofOutcome {
    /// The mirror serves the request.
    Proved(Proof),
    /// The proof timed out and the request is passed through.
    Passed,
    /// The proof timed out and the request fails.
    Refused,
}

/// Proof metrics by resource. Clones share the values.
#[derive(Clone, Debug)]
pub(crate) struct ProofMetrics {
    proofs: Family<Label, Counter>,
    seconds: Family<Label, Histogram, fn() -> Histogram>,
}

/// The proof metrics and timeout of one mirror.
#[derive(Clone, Debug)]
pub(crate) struct Proofs {
    metrics: ProofMetrics,
    resource: String,
    timeout: Duration,
    /// The number of reads that are being proved.
    in_progress: Arc<AtomicUsize>,
    last_large_comparison: Arc<Mutex<Option<Instant>>>,
}

/// Counts a read as being proved until dropped.
pub(crate) struct ProofGuard(Arc<AtomicUsize>);

impl Proof {
    /// The value in metric labels and in the `Weir-Answered-By` header.
    pub(crate) fn label(self) -> &'static str {
        self.answered_by().trim_start_matches("mirror; ")
    }

    /// The value of the header `Weir-Answered-By`.
    pub(crate) fn answered_by(self) -> &'static str {
        match self {
            Self::Revision => "mirror; revision",
            Self::Comparison => "mirror; comparison",
            Self::CatchUp => "mirror; catch-up",
            Self::List => "mirror; list",
            Self::Tick => "mirror; tick",
        }
    }
}

impl ProofOutcome {
    fn label(self) -> &'static str {
        match self {
            Self::Proved(proof) => proof.label(),
            Self::Passed => "passed",
            Self::Refused => "refused",
        }
    }
}

impl Default for ProofMetrics {
    fn default() -> Self {
        Self {
            proofs: Family::default(),
            seconds: Family::new_with_constructor(|| Histogram::new(LATENCY_BUCKETS)),
        }
    }
}

impl ProofMetrics {
    /// Registers the metrics.
    pub(crate) fn register(&self, registry: &mut Registry) {
        let Self { proofs, seconds } = self;
        registry.register("proofs", "Requests that needed a proof of freshness, by outcome", proofs.clone());
        registry.register(
            "proof_seconds",
            "Time that requests waited for a proof of freshness, including timeouts",
            seconds.clone(),
        );
    }

    /// The metrics for `resource`, and the `timeout` of its proofs.
    pub(crate) fn of(&self, resource: &GroupResource, timeout: Duration) -> Proofs {
        Proofs {
            metrics: self.clone(),
            resource: resource.to_string(),
            timeout,
            in_progress: Arc::default(),
            last_large_comparison: Arc::default(),
        }
    }
}

impl Proofs {
    /// The proof timeout, after which the request is passed through.
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Registers a read that is being proved.
    pub(crate) fn start(&self) -> ProofGuard {
        self.in_progress.fetch_add(1, Ordering::Relaxed);
        ProofGuard(self.in_progress.clone())
    }

    /// Whether a lone read may compare a large collection now. If so, the next one has to wait for the interval.
    pub(crate) fn admit_large_comparison(&self) -> bool {
        let mut last = self.last_large_comparison.lock();
        let is_due = last.is_none_or(|last| last.elapsed() >= LARGE_COMPARISON_INTERVAL);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }

    /// Records a request's outcome and how long it waited for a proof.
    pub(crate) fn record(&self, outcome: ProofOutcome, activity: Activity, waited: Duration) {
        let label = Label { resource: self.resource.clone(), proof: outcome.label(), pace: activity.label() };
        self.metrics.proofs.get_or_create(&label).inc();
        self.metrics.seconds.get_or_create(&label).observe(waited.as_secs_f64());
    }
}

impl ProofGuard {
    /// Whether another read of the mirror is being proved.
    pub(crate) fn has_concurrent_reads(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 1
    }
}

impl Drop for ProofGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proofs_are_counted_by_kind_outcome_and_pace() {
        let metrics = ProofMetrics::default();
        let mut registry = Registry::default();
        metrics.register(&mut registry);
        let proofs = metrics.of(&GroupResource::parse("gauges.metering.test"), PROOF_TIMEOUT);
        proofs.record(ProofOutcome::Proved(Proof::CatchUp), Activity::Quiet, Duration::from_millis(300));
        proofs.record(ProofOutcome::Passed, Activity::Busy, Duration::from_millis(500));
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        let caught_up = r#"{resource="gauges.metering.test",proof="catch-up",pace="quiet"}"#;
        let passed = r#"{resource="gauges.metering.test",proof="passed",pace="busy"}"#;
        for line in [
            format!("proofs_total{caught_up} 1"),
            format!("proofs_total{passed} 1"),
            format!("proof_seconds_sum{caught_up} 0.3"),
            format!("proof_seconds_count{passed} 1"),
        ] {
            assert!(text.lines().any(|found| found == line), "{line} in {text}");
        }
    }
}
