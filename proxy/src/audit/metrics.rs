//! The metrics of the audit sinks.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

use super::sink::Sinks;

#[derive(Debug)]
pub(super) struct SinkMetrics(pub(super) Sinks);

impl Collector for SinkMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Self(Sinks(sinks)) = self;
        let help = "Audit events accepted by the sink's queue.";
        let mut family = encoder.encode_descriptor("audit_events", help, None, MetricType::Counter)?;
        for sink in sinks.iter() {
            sink.counts().events.encode(family.encode_family(&[("sink", sink.name())])?)?;
        }
        let help = "Audit events dropped because the sink's queue was full. The default audit's events for resources \
                    other than Secrets are counted apart, with the further label policy.";
        let mut family = encoder.encode_descriptor("audit_lost", help, None, MetricType::Counter)?;
        for sink in sinks.iter() {
            sink.counts().dropped.encode(family.encode_family(&[("sink", sink.name())])?)?;
            let labels = [("sink", sink.name()), ("policy", "default")];
            sink.counts().dropped_by_default.encode(family.encode_family(&labels)?)?;
        }
        let help = "1 while the sink accepts events; at 0, reads of Secrets and of the resources in --audit are passed \
                    through.";
        let mut family = encoder.encode_descriptor("audit_up", help, None, MetricType::Gauge)?;
        for sink in sinks.iter() {
            ConstGauge::new(i64::from(sink.is_up()))
                .encode(family.encode_family(&[("sink", sink.name())])?)?;
        }
        Ok(())
    }
}
