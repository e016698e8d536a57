//! The heap size metric. Unlike RSS, it excludes freed memory that the allocator briefly retains.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Unit;
use tikv_jemalloc_ctl::{epoch, stats};

/// The bytes that are allocated on the heap.
pub(super) fn allocated() -> Option<usize> {
    epoch::advance().and_then(|_| stats::allocated::read()).ok()
}

/// Collector that reads the allocated bytes from the allocator on each scrape.
#[derive(Debug)]
pub(crate) struct HeapMetric;

impl Collector for HeapMetric {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        // Omit the metric on error, because a zero would look like a measurement.

        let Some(bytes) = allocated().and_then(|bytes| i64::try_from(bytes).ok()) else { return Ok(()) };
        let heap = ConstGauge::new(bytes);
        let help = "Bytes allocated on the heap";
        heap.encode(encoder.encode_descriptor("heap", help, Some(&Unit::Bytes), heap.metric_type())?)
    }
}
