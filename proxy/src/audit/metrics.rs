//! The metrics of the audit sinks.

use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

use super::Sink;

#[derive(Debug)]
pub(super) struct SinkMetrics(pub(super) Arc<[Sink]>);

impl Collector for SinkMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Self(sinks) = self;
        let help = "Audit events accepted by the sink's queue.";
        let mut family = encoder.encode_descriptor("audit_events", help, None, MetricType::Counter)?;
        for sink in sinks.iter() {
            sink.counts().events.encode(family.encode_family(&[("sink", sink.name())])?)?;
        }
        let help = "Audit events that the sink did not take while weir was stopping.";
        let mut family = encoder.encode_descriptor("audit_lost", help, None, MetricType::Counter)?;
        for sink in sinks.iter() {
            sink.counts().lost.encode(family.encode_family(&[("sink", sink.name())])?)?;
        }
        let help = "1 while the sink accepts events; at 0, audited reads are passed through.";
        let mut family = encoder.encode_descriptor("audit_up", help, None, MetricType::Gauge)?;
        for sink in sinks.iter() {
            ConstGauge::new(i64::from(sink.is_up()))
                .encode(family.encode_family(&[("sink", sink.name())])?)?;
        }
        Ok(())
    }
}
