//! Counts the objects and watch events that weir reads from upstream for itself, by resource.
//!
//! They are the price of the objects that mirrors send. A probe for a revision or for health reads none.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::{MetricType, counter::ConstCounter};
use weir_core::GroupResource;

use crate::sync::lock;

/// The counters of all resources. There is one for each resource whose list or watch has succeeded.
#[derive(Debug, Default)]
pub(crate) struct ObjectCounts(Mutex<BTreeMap<GroupResource, Arc<ObjectCounter>>>);

/// Counts the reads of one resource.
#[derive(Debug, Default)]
pub struct ObjectCounter {
    listed: AtomicU64,
    watched: AtomicU64,
}

/// The reads of one resource since the start.
#[derive(Clone, Debug)]
pub struct ObjectsRead {
    /// The resource.
    pub resource: GroupResource,
    /// The objects of lists, and the changes of watches.
    pub objects: u64,
    /// For Events, the objects of lists. Events have no watch cache, so etcd has scanned them.
    pub scanned_events: Option<u64>,
}

impl ObjectCounter {
    /// Counts the objects of a list, or their metadata.
    pub fn add_listed(&self, objects: usize) {
        self.listed.fetch_add(objects as u64, Ordering::Relaxed);
    }

    /// Counts the changes that a watch has delivered.
    pub fn add_watched(&self, changes: usize) {
        self.watched.fetch_add(changes as u64, Ordering::Relaxed);
    }
}

impl ObjectCounts {
    pub(crate) fn of(&self, resource: GroupResource) -> Arc<ObjectCounter> {
        lock(&self.0).entry(resource).or_default().clone()
    }

    pub(crate) fn totals(&self) -> Vec<ObjectsRead> {
        let total = |(resource, counter): (&GroupResource, &Arc<ObjectCounter>)| {
            let listed = counter.listed.load(Ordering::Relaxed);
            ObjectsRead {
                resource: resource.clone(),
                objects: listed + counter.watched.load(Ordering::Relaxed),
                scanned_events: resource.is_events().then_some(listed),
            }
        };
        lock(&self.0).iter().map(total).collect()
    }

    pub(crate) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let totals = self.totals();
        let mut counter = |name, help, value: fn(&ObjectsRead) -> Option<u64>| {
            if totals.iter().all(|total| value(total).is_none()) {
                return Ok(());
            }
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for (total, count) in totals.iter().filter_map(|total| Some((total, value(total)?))) {
                let labels = [("resource", total.resource.to_string())];
                ConstCounter::new(count).encode(family.encode_family(&labels)?)?;
            }
            Ok(())
        };
        let help = "Objects and watch events that weir has read from the apiserver for itself";
        counter("upstream_objects", help, |total| Some(total.objects))?;
        let help = "Events that etcd has scanned for weir's own lists";
        counter("upstream_scanned_events", help, |total| total.scanned_events)
    }
}
