//! What the program itself holds. The memory that the system counts has what the allocator keeps for a second besides.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Unit;
use tikv_jemalloc_ctl::{epoch, stats};

/// The bytes that are allocated, asked of the allocator when somebody looks.
#[derive(Debug)]
pub(crate) struct HeapMetric;

impl Collector for HeapMetric {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        // A figure that is not to be had is left out, for a zero would look like a measurement.
        let allocated = epoch::advance().and_then(|_| stats::allocated::read());
        let Some(bytes) = allocated.ok().and_then(|bytes| i64::try_from(bytes).ok()) else { return Ok(()) };
        let heap = ConstGauge::new(bytes);
        let help = "Bytes allocated on the heap";
        heap.encode(encoder.encode_descriptor("heap", help, Some(&Unit::Bytes), heap.metric_type())?)
    }
}
