//! Metrics of the local authorizer.

use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use tokio::time::Instant;

use super::LocalAuthorizer;

type ByResult = Family<[(&'static str, &'static str); 1], Counter>;

/// The counters of local decisions and cross-checks.
#[derive(Debug)]
pub(in crate::auth) struct LocalMetrics {
    decisions: ByResult,
    cross_checks: ByResult,
    pub(in crate::auth) allowed: Counter,
    pub(in crate::auth) not_allowed: Counter,
    /// Requests for which the inputs were not current, or the caller could not be authenticated.
    pub(in crate::auth) unavailable: Counter,
    pub(in crate::auth) agreed: Counter,
    pub(in crate::auth) denied: Counter,
    pub(in crate::auth) inconclusive: Counter,
}

/// Collects the gauges at scrape time.
#[derive(Debug)]
struct StateCollector(Arc<LocalAuthorizer>);

impl Default for LocalMetrics {
    fn default() -> Self {
        let decisions = ByResult::default();
        let cross_checks = ByResult::default();
        let counter = |family: &ByResult, result| family.get_or_create(&[("result", result)]).clone();
        Self {
            allowed: counter(&decisions, "allowed"),
            not_allowed: counter(&decisions, "not_allowed"),
            unavailable: counter(&decisions, "unavailable"),
            agreed: counter(&cross_checks, "agreed"),
            denied: counter(&cross_checks, "denied"),
            inconclusive: counter(&cross_checks, "inconclusive"),
            decisions,
            cross_checks,
        }
    }
}

impl LocalAuthorizer {
    /// Registers the metrics.
    pub(in crate::auth) fn register(self: &Arc<Self>, registry: &mut Registry) {
        let help =
            "Requests put to the local authorizer, by result; all but allowed go on to an access review";
        registry.register("local_decisions", help, self.metrics.decisions.clone());
        let help =
            "Local decisions that were also reviewed, by result; denied turns the local authorizer off";
        registry.register("local_cross_checks", help, self.metrics.cross_checks.clone());
        registry.register_collector(Box::new(StateCollector(self.clone())));
    }
}

impl Collector for StateCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let chain = self.0.chain();
        let labels = [("authorizers", chain.label()), ("reason", chain.reason.label())];
        let help = "The authorizers that weir evaluates itself, and the reason";
        let mut info = encoder.encode_descriptor("local_authorizer_info", help, None, MetricType::Gauge)?;
        ConstGauge::new(1_i64).encode(info.encode_family(&labels)?)?;
        let help = "1 while the local authorizer is on and its inputs are listed and watched";
        let ready = encoder.encode_descriptor("local_authorizer_ready", help, None, MetricType::Gauge)?;
        ConstGauge::new(i64::from(self.0.is_ready(Instant::now()))).encode(ready)
    }
}
