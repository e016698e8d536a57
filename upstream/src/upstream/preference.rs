//! A load balancer's rule: an apiserver that is not ready is avoided while another one is ready. If none is, nothing
//! moves.
//!
//! New requests follow the rule at once. Moving a feed costs upstream a list, so a connection with watches is left only
//! after several failures, and nothing moves back.
//!
//! An apiserver that has lost etcd keeps its watches open and sends nothing, so only `/readyz` shows the
//! fault. An instance whose address is no longer among the apiservers' addresses is avoided too. A 401, 403
//! or 429 from `/readyz` leaves the instance's state unknown, and moves nothing.
//!
//! Behind one address, each feed and the RBAC watches ask on their own connection, because only that probe
//! reaches the apiserver that serves the watch. They leave after two failures, once a new connection has got
//! 200.
//!
//! A feed also leaves an apiserver that is unready but still serves its resource, as when only the etcd for
//! events is down. For a custom resource, that move can force a relist. An apiserver starts a custom
//! resource's watch cache at the first request for it, so an instance that has never served the resource
//! lacks the earlier events, and responds 410 to the feed.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use tokio::time::{Instant, sleep};

use super::Upstream;
use super::availability::ask_readyz;
use crate::connection::{Connection, Protocol};
use crate::health::readiness::Readiness;
use crate::instance::Instance;

/// How long an instance must have been failing before watches leave it, or a lost etcd is reported.
const PATIENCE: Duration = Duration::from_secs(6);
/// How often a connection looks at the state of the instances, and repeats a failed probe of its own.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often a connection behind a single address asks its own apiserver.
const OWN_PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// The reason to leave a connection.
#[derive(Debug)]
pub enum Departure {
    /// Its apiserver is not ready, or is no longer listed. Behind a single address, this new connection has reached
    /// one that is ready.
    NotReady(Option<Box<Connection>>),
    /// It takes no more requests, as after a GOAWAY, and its address leads to an apiserver that is ready.
    Closed,
}

/// The metric with each instance's state.
#[derive(Debug)]
pub(super) struct ReadinessMetric(pub(super) Upstream);

impl Upstream {
    /// Starts probing the instances, until the process stops.
    pub fn follow_readiness(&self) {
        drop(self.instance_events());
    }

    /// Whether new work should go to an instance other than `instance`.
    pub fn avoids(&self, instance: &Instance) -> bool {
        instance.readiness() == Readiness::NotReady && is_any_ready(self)
    }

    /// How long the apiservers have been without etcd. `None` if one is ready, or it has been only a moment.
    pub fn etcd_lost_for(&self) -> Option<Duration> {
        if is_any_ready(self) {
            return None;
        }
        let instances = self.instances();
        let without_etcd =
            instances.iter().map(|instance| instance.health()).filter(|health| health.lacks_etcd);
        let shortest = without_etcd.map(|health| health.not_ready_for).min();
        shortest.filter(|lost_for| *lost_for >= PATIENCE)
    }

    /// Resolves when the watches on a connection should move to another apiserver.
    pub async fn until_departure(&self, connection: &Connection) -> Departure {
        let own = connection.instance();
        // After an outage of etcd the instances are seen to recover one by one, which is no reason to move.
        let mut none_ready_at = None;
        loop {
            let instances = self.instances();
            // An instance that was removed and added again has a new record.
            let listed = instances.iter().find(|instance| instance.endpoint.target == own.endpoint.target);
            if listed.is_some() && instances.len() == 1 {
                sleep(OWN_PROBE_INTERVAL).await;
                if let Some(departure) = Box::pin(depart_behind_balancer(connection)).await {
                    return departure;
                }
                continue;
            }
            sleep(CHECK_INTERVAL).await;
            if !is_any_ready(self) {
                none_ready_at = Some(Instant::now());
            }
            if listed.is_none_or(|listed| listed.health().not_ready_for >= PATIENCE)
                && none_ready_at.is_none_or(|at| at.elapsed() >= PATIENCE)
            {
                return Departure::NotReady(None);
            }
        }
    }
}

/// Only the connection itself can ask its apiserver. With HTTP/1.1 each request may reach another one.
async fn depart_behind_balancer(connection: &Connection) -> Option<Departure> {
    if connection.protocol() == Protocol::Http1 {
        return None;
    }
    let is_failing = async || Readiness::of(ask_readyz(connection).await.as_ref()) == Readiness::NotReady;
    if !is_failing().await {
        return None;
    }
    sleep(CHECK_INTERVAL).await;
    let other = connection.instance().connect(connection.role()).await.ok()?;
    // Its own apiserver is asked last, since the other connection may show only that the same one has recovered.
    if Readiness::of(ask_readyz(&other).await.as_ref()) != Readiness::Ready || !is_failing().await {
        return None;
    }
    Some(if connection.is_closed() { Departure::Closed } else { Departure::NotReady(Some(Box::new(other))) })
}

fn is_any_ready(upstream: &Upstream) -> bool {
    let is_ready =
        |instance: &Arc<Instance>| instance.readiness() == Readiness::Ready && !instance.is_suspect();
    upstream.instances().iter().any(is_ready)
}

impl Collector for ReadinessMetric {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let help = "1 for the state of each apiserver by its /readyz: ready, not ready or unknown";
        let mut family = encoder.encode_descriptor("apiserver_state", help, None, MetricType::Gauge)?;
        for instance in self.0.instances().iter() {
            for state in Readiness::ALL {
                let labels = [("apiserver", instance.name()), ("state", state.label())];
                ConstGauge::new(i64::from(instance.readiness() == state))
                    .encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}
