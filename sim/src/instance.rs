//! One simulated apiserver instance: its position in the log and the extent of its watch history.
//!
//! An instance lags only when a fault makes it. A resource's revision may be older still: as in
//! kube-apiserver, the revision of an idle resource advances only on a consistent read or a progress
//! notification.

use std::collections::{BTreeSet, HashMap};

use weir_core::ResourceVersion;

use crate::catalog::ResourceId;
use crate::log::Log;
use crate::release::Release;

/// How an instance follows the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InstanceLag {
    /// Applies every event immediately.
    Current,
    /// Lags by this many revisions.
    Behind(u64),
    /// Applies no further events.
    Held,
}

/// How a watch ends early.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StreamEnd {
    /// Cleanly, as at its timeout.
    Clean,
    /// With a transport error.
    Broken,
}

/// State of one instance. A restart resets its caches but keeps its pace and release.
#[derive(Debug, Clone)]
pub(crate) struct Instance {
    applied: ResourceVersion,
    started: ResourceVersion,
    notified: ResourceVersion,
    notified_by_resource: HashMap<ResourceId, ResourceVersion>,
    floors: HashMap<ResourceId, ResourceVersion>,
    ends: HashMap<ResourceId, u64>,
    lost: BTreeSet<ResourceVersion>,
    pace: InstanceLag,
    release: Release,
    epoch: u64,
    last_end: StreamEnd,
}

impl Instance {
    /// Creates an instance whose watch history begins at the log's current revision.
    pub(crate) fn starting_on(log: &Log) -> Self {
        Self {
            applied: log.head(),
            started: log.head(),
            notified: log.head(),
            notified_by_resource: HashMap::new(),
            floors: HashMap::new(),
            ends: HashMap::new(),
            lost: BTreeSet::new(),
            pace: InstanceLag::Current,
            release: Release::default(),
            epoch: 0,
            last_end: StreamEnd::Clean,
        }
    }

    /// The revision up to which it has read the log.
    pub(crate) fn applied(&self) -> ResourceVersion {
        self.applied
    }

    /// The revision at which its watch caches were initialized.
    pub(crate) fn started(&self) -> ResourceVersion {
        self.started
    }

    /// How it follows the log.
    #[cfg(test)]
    pub(crate) fn pace(&self) -> InstanceLag {
        self.pace
    }

    /// The Kubernetes release that it simulates.
    pub(crate) fn release(&self) -> Release {
        self.release
    }

    /// The revision that its watch cache reports for a resource.
    pub(crate) fn cache_revision(&self, log: &Log, resource: ResourceId) -> ResourceVersion {
        let notified =
            self.notified_by_resource.get(&resource).copied().unwrap_or(self.notified).max(self.notified);
        log.newest(resource, notified, self.applied).unwrap_or(notified)
    }

    /// The lowest revision after which its watch history of a resource is complete, given `capacity` events
    /// per resource.
    pub(crate) fn floor(&self, log: &Log, resource: ResourceId, capacity: usize) -> ResourceVersion {
        let raised = self.floors.get(&resource).copied().unwrap_or(ResourceVersion::ZERO);
        let base = self.started.max(raised).max(log.first_kept());
        let overwritten = log.events(resource, base, self.applied).rev().nth(capacity);
        overwritten.map_or(base, |event| event.rv)
    }

    /// The watch epoch of a resource. A watch ends when the epoch changes from the one in which it opened.
    pub(crate) fn epoch_of(&self, resource: ResourceId) -> u64 {
        self.epoch + self.ends.get(&resource).copied().unwrap_or(0)
    }

    /// How the most recently terminated watches ended.
    pub(crate) fn last_end(&self) -> StreamEnd {
        self.last_end
    }

    /// Whether an injected fault drops the event at `rv` from its watches.
    pub(crate) fn has_lost(&self, rv: ResourceVersion) -> bool {
        self.lost.contains(&rv)
    }

    /// Advances through the log as far as its pace allows. Never moves backward.
    pub(crate) fn follow(&mut self, log: &Log) {
        let to = match self.pace {
            InstanceLag::Current => log.head(),
            InstanceLag::Behind(revisions) => {
                ResourceVersion::new(log.head().get().saturating_sub(revisions))
            }
            InstanceLag::Held => self.applied,
        };
        self.applied = self.applied.max(to);
    }

    /// Sets the pace and advances accordingly.
    pub(crate) fn set_pace(&mut self, pace: InstanceLag, log: &Log) {
        self.pace = pace;
        self.follow(log);
    }

    /// Applies a progress notification for one resource, as requested by a consistent read.
    pub(crate) fn notify(&mut self, resource: ResourceId) {
        self.notified_by_resource.insert(resource, self.applied);
    }

    /// Applies a progress notification for all resources, as etcd sends periodically.
    pub(crate) fn notify_all(&mut self) {
        self.notified = self.applied;
        self.notified_by_resource.clear();
    }

    /// Ends all open watches.
    pub(crate) fn end_streams(&mut self, end: StreamEnd) {
        self.epoch += 1;
        self.last_end = end;
    }

    /// Cleanly ends all open watches of a resource.
    pub(crate) fn end_streams_of(&mut self, resource: ResourceId) {
        self.last_end = StreamEnd::Clean;
        *self.ends.entry(resource).or_default() += 1;
    }

    /// Discards the watch history of a resource.
    pub(crate) fn forget_history(&mut self, resource: ResourceId) {
        self.floors.insert(resource, self.applied);
    }

    /// Drops the event at `rv` from all its watches.
    pub(crate) fn lose(&mut self, rv: ResourceVersion) {
        self.lost.insert(rv);
    }

    /// Restarts as another release.
    pub(crate) fn become_release(&mut self, release: Release, log: &Log) {
        self.release = release;
        self.restart(log);
    }

    /// Restarts at the log's current revision, aborting all watches and discarding the watch history.
    pub(crate) fn restart(&mut self, log: &Log) {
        let Self { pace, release, epoch, .. } = *self;
        let ends = std::mem::take(&mut self.ends);
        let last_end = StreamEnd::Broken;
        *self = Self { pace, release, epoch: epoch + 1, ends, last_end, ..Self::starting_on(log) };
    }
}
