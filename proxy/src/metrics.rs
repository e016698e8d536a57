//! Metrics of the proxy's shard nodes and mirrors, collected at scrape time.

use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use crate::mirror::registry::Mirrors;
use crate::mirror::status::ReplicaReport;
use crate::peers::Peers;

/// Collects the metrics of shard node sessions.
#[derive(Debug)]
pub struct PeerMetrics(pub Arc<Peers>);

/// Collects the metrics of mirrors.
#[derive(Debug)]
pub struct MirrorMetrics(pub Arc<Mirrors>);

/// Collects the metrics of a proxy's local replicas.
#[derive(Debug)]
pub struct ReplicaMetrics(pub Arc<Mirrors>);

impl Collector for PeerMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Self(peers) = self;
        gauge(&mut encoder, "sessions_up", "Open sessions with shard nodes", peers.sessions_up())?;
        let unavailable = peers.unavailable_shards().len();
        gauge(&mut encoder, "holes", "Shards that no connected node holds", unavailable)?;
        let help = "Sessions with shard nodes that broke or were abandoned";
        counter(&mut encoder, "sessions_lost", help, peers.sessions_lost())
    }
}

impl Collector for MirrorMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let ready = self.0.ready();
        gauge(&mut encoder, "mirrors_ready", "Mirrors that are ready to serve", ready.len())?;
        let help = "Mirrors whose reads pass through because they have no working watch or lack a shard";
        gauge(&mut encoder, "mirrors_stale", help, self.0.stale())?;
        let interests = ready.iter().map(|mirror| mirror.fanout().interests()).sum();
        gauge(&mut encoder, "interests", "Distinct interests that clients watch", interests)?;
        let failovers = ready.iter().map(|mirror| mirror.fanout().failovers()).sum();
        counter(&mut encoder, "failovers", "Failovers of a mirror's shard to another replica", failovers)
    }
}

impl Collector for ReplicaMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let reports = self.0.replica_status();
        if reports.is_empty() {
            return Ok(());
        }
        let help = "1 while a local replica of the mirror serves in this proxy, and otherwise 0";
        mirror_gauges(&mut encoder, "local_replica", help, &reports, |report| {
            report.local_bytes.map_or(0, |_| 1)
        })?;
        let help = "Bytes of a mirror's local replica, which count against --local-replica-memory";
        mirror_gauges(&mut encoder, "local_replica_bytes", help, &reports, |report| {
            report.local_bytes.unwrap_or(0)
        })?;
        let help =
            "Bytes of objects that lists, gets and watches read from the local replica or from a shard node";
        let mut family = encoder.encode_descriptor("replica_read_bytes", help, None, MetricType::Counter)?;
        for report in &reports {
            for (replica, bytes) in [("local", report.read_locally), ("node", report.read_from_nodes)] {
                let mut labels = report.mirror.labels();
                labels.push(("replica", replica.to_owned()));
                ConstCounter::new(bytes).encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}

fn mirror_gauges(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    reports: &[ReplicaReport],
    value: fn(&ReplicaReport) -> usize,
) -> fmt::Result {
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for report in reports {
        let labels = report.mirror.labels();
        let metric = ConstGauge::new(i64::try_from(value(report)).unwrap_or(i64::MAX));
        metric.encode(family.encode_family(&labels)?)?;
    }
    Ok(())
}

fn gauge(encoder: &mut DescriptorEncoder<'_>, name: &str, help: &str, value: usize) -> fmt::Result {
    let metric = ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
    metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
}

fn counter(encoder: &mut DescriptorEncoder<'_>, name: &str, help: &str, value: u64) -> fmt::Result {
    let metric = ConstCounter::new(value);
    metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
}
