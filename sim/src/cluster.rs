//! The simulated cluster's state: a log, the apiserver instances that read it, and injected faults.
//!
//! It is synchronous and has no clock: a read that must block returns [`Step::Wait`], and the caller retries.
//! Tests drive it directly; the HTTP server holds it behind a lock.

mod inject;

use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::Arc;

use weir_core::{GroupResource, ResourceVersion, Status};

use crate::catalog::{Catalog, ResourceId, ResourceInfo};
use crate::clock::Clock;
use crate::fault::{FaultPlan, InstanceId, LogDisruption, Rules};
use crate::instance::{Instance, StreamEnd};
use crate::json::{Node, object};
use crate::log::{EventType, Log, LogEvent};
use crate::object::{Object, StoreKey};
use crate::read::{InstanceReader, ListQuery, ListVersion, Page, Step, WaitState};
use crate::seed::Seed;
use crate::watch::{Watch, WatchItem, WatchQuery, WatchState};
use crate::write::{LogWriter, Op, WriteOutcome};

/// Configuration of a [`Cluster`].
#[derive(Debug, Clone)]
pub struct ClusterConfig {
    /// Seed for UIDs, generated names and all other randomness.
    pub seed: u64,
    /// Number of apiserver instances.
    pub instances: usize,
    /// The revision before the first write.
    pub first_revision: u64,
    /// Events per resource that an instance keeps for watches.
    pub watch_history: usize,
    /// Events that the log keeps; older ones are compacted. `None` keeps all, as a checker needs.
    pub kept_events: Option<usize>,
    /// Number of events between progress notifications to all instances; 0 disables them.
    pub progress_every: u64,
    /// Resources besides the built-in ones.
    pub resources: Vec<ResourceInfo>,
}

/// An entry in the ordered record of changes to the log, from which tests derive the expected state.
#[derive(Debug, Clone)]
pub enum Record {
    /// An event was written.
    Event(Arc<LogEvent>),
    /// The log was compacted, restored or rewritten.
    Upheaval(LogDisruption),
}

/// A simulated cluster.
#[derive(Debug)]
pub struct Cluster {
    config: ClusterConfig,
    catalog: Catalog,
    log: Log,
    record: VecDeque<Record>,
    written: u64,
    /// See [`Cluster::scanned`].
    scanned: Cell<usize>,
    backup: Option<Log>,
    instances: Vec<Instance>,
    rules: Vec<Rules>,
    plan: FaultPlan,
    seed: Seed,
    pub(crate) clock: Clock,
}

const NAMESPACES: [&str; 4] = ["default", "kube-node-lease", "kube-public", "kube-system"];

impl Default for ClusterConfig {
    fn default() -> Self {
        Self {
            seed: 1,
            instances: 2,
            first_revision: 1_000,
            watch_history: 10_000,
            kept_events: None,
            progress_every: 100,
            resources: Vec::new(),
        }
    }
}

impl Cluster {
    /// Creates a cluster with the default namespaces.
    pub fn new(config: ClusterConfig) -> Self {
        let mut catalog = Catalog::built_in();
        for info in &config.resources {
            catalog.add(info.clone());
        }
        let log = Log::starting_at(ResourceVersion::new(config.first_revision));
        let mut cluster = Self {
            instances: Vec::new(),
            rules: vec![Rules::default(); config.instances],
            seed: Seed::new(config.seed),
            catalog,
            log,
            record: VecDeque::new(),
            written: 0,
            scanned: Cell::new(0),
            backup: None,
            plan: FaultPlan::default(),
            clock: Clock::Revisions,
            config,
        };
        cluster.create_namespaces();
        cluster.instances = vec![Instance::starting_on(&cluster.log); cluster.config.instances];
        cluster
    }

    /// Stamps later writes with the machine's time. A seed then no longer reproduces the timestamps.
    pub fn use_wall_clock(&mut self) {
        self.clock = Clock::Wall;
    }

    /// The resources that it serves.
    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// Starts serving another resource.
    pub fn register(&mut self, info: ResourceInfo) -> ResourceId {
        self.catalog.add(info)
    }

    /// Stops or resumes serving a resource, as when its CRD is deleted and recreated. Its objects are kept.
    /// All watches end, including those of other resources.
    pub fn set_served(&mut self, resource: ResourceId, is_served: bool) {
        self.catalog.set_served(resource, is_served);
        for instance in &mut self.instances {
            instance.end_streams(StreamEnd::Clean);
        }
    }

    /// Looks up a resource by a name such as `pods` or `deployments.apps`.
    pub fn resource(&self, name: &str) -> Option<ResourceId> {
        self.catalog.find(&GroupResource::parse(name))
    }

    /// The log.
    pub fn log(&self) -> &Log {
        &self.log
    }

    /// The retained changes to the log, oldest first.
    pub fn record(&self) -> impl Iterator<Item = &Record> {
        self.record.iter()
    }

    /// Total number of events written.
    pub fn written(&self) -> u64 {
        self.written
    }

    /// One instance.
    ///
    /// # Panics
    /// When there is no such instance.
    pub(crate) fn instance(&self, id: InstanceId) -> &Instance {
        &self.instances[id.0]
    }

    /// Number of instances.
    pub fn instances(&self) -> usize {
        self.instances.len()
    }

    /// Applies a write, then any planned faults that are due.
    ///
    /// # Errors
    ///
    /// 404, 409 or 422, with kube-apiserver's messages.
    pub fn apply(&mut self, op: Op) -> Result<WriteOutcome, Status> {
        self.check_namespace(&op)?;
        let resource = op.resource();
        let Self { log, seed, catalog, .. } = self;
        let written =
            LogWriter { log, seed, clock: self.clock, resource, info: catalog.info(resource) }.write(op)?;
        if let Some(event) = &written.event {
            self.publish(event);
        }
        Ok(written)
    }

    /// Deletes the `count` objects of a resource that were written first, in one revision and in the order of their keys,
    /// as etcd does when their lease expires.
    pub fn expire(&mut self, resource: ResourceId, count: usize) {
        let mut expired: Vec<_> = self.log.objects_at(resource, "", "", self.log.head()).cloned().collect();
        expired.sort_by_key(|object| object.rv());
        expired.truncate(count);
        expired.sort_by(|a, b| a.key().cmp(b.key()));
        let (info, rv) = (self.catalog.info(resource), self.log.head().next());
        let delete =
            |object: &Arc<Object>| self.log.append(resource, EventType::Deleted, object.at(info, rv));
        let events: Vec<_> = expired.iter().map(delete).collect();
        events.iter().for_each(|event| self.publish(event));
    }

    /// The objects that lists and the starts of watches have read from the log, of the resources without a watch cache.
    pub fn scanned(&self) -> usize {
        self.scanned.get()
    }

    /// Sends a progress notification to all instances, as etcd does.
    pub fn notify_progress(&mut self) {
        self.instances.iter_mut().for_each(Instance::notify_all);
    }

    /// Serves a list from an instance.
    ///
    /// # Errors
    ///
    /// 410 for a compacted revision, 504 for one that the instance has not reached.
    pub fn list(&mut self, id: InstanceId, query: &ListQuery, wait: WaitState) -> Result<Step<Page>, Status> {
        self.reader(id, query.resource).list(query, wait)
    }

    /// Serves a get from an instance.
    ///
    /// # Errors
    ///
    /// 404 for a missing object, 504 for a revision that the instance has not reached.
    pub(crate) fn get_object(
        &mut self,
        id: InstanceId,
        resource: ResourceId,
        key: &StoreKey,
        version: ListVersion,
        wait: WaitState,
    ) -> Result<Step<Arc<Object>>, Status> {
        self.reader(id, resource).get(resource, key, version, wait)
    }

    /// Opens a watch on an instance.
    ///
    /// # Errors
    ///
    /// The status to send as the stream's only ERROR event.
    pub fn watch(
        &mut self,
        id: InstanceId,
        query: &WatchQuery,
        wait: WaitState,
    ) -> Result<Step<Watch>, Status> {
        let capacity = self.config.watch_history;
        self.reader(id, query.resource).open_watch(query, capacity, wait)
    }

    /// Returns up to `max` further items of a watch, and the watch's state after them.
    pub fn poll_watch(
        &mut self,
        id: InstanceId,
        watch: &mut Watch,
        max: usize,
    ) -> (Vec<WatchItem>, WatchState) {
        let capacity = self.config.watch_history;
        self.reader(id, watch.query().resource).poll_watch(watch, max, capacity)
    }

    /// The bookmark that a watch would be sent now, if one is due.
    pub fn bookmark(&mut self, id: InstanceId, watch: &Watch) -> Option<WatchItem> {
        if self.rules(id).has_early_bookmarks {
            return Some(WatchItem::Bookmark { rv: self.log.head().next(), marks_end: crate::EndMark::No });
        }
        self.reader(id, watch.query().resource).bookmark(watch)
    }

    /// The fault rules active on an instance.
    pub(crate) fn rules(&mut self, id: InstanceId) -> &mut Rules {
        &mut self.rules[id.0]
    }

    fn reader(&mut self, id: InstanceId, resource: ResourceId) -> InstanceReader<'_> {
        let Self { log, instances, catalog, scanned, .. } = self;
        InstanceReader { log, instance: &mut instances[id.0], info: catalog.info(resource), scanned }
    }

    fn create_namespaces(&mut self) {
        let Some(resource) = self.resource("namespaces") else { return };
        for name in NAMESPACES {
            let body = object([
                ("metadata", object([("name", Node::from(name))])),
                ("spec", object([("finalizers", Node::Array(vec![Node::from("kubernetes")]))])),
                ("status", object([("phase", Node::from("Active"))])),
            ]);
            self.apply(Op::Create { resource, namespace: None, body })
                .expect("a new cluster has no namespace yet");
        }
    }

    fn check_namespace(&self, op: &Op) -> Result<(), Status> {
        let Op::Create { namespace: Some(namespace), .. } = op else { return Ok(()) };
        let Some(namespaces) = self.resource("namespaces") else { return Ok(()) };
        let found = self.log.get(namespaces, &StoreKey::new(None, namespace), self.log.head());
        let not_found = || crate::errors::not_found(self.catalog.info(namespaces), namespace);
        found.map(|_| ()).ok_or_else(not_found)
    }

    fn publish(&mut self, event: &Arc<LogEvent>) {
        self.written += 1;
        self.record.push_back(Record::Event(Arc::clone(event)));
        for (instance, rules) in self.instances.iter_mut().zip(&mut self.rules) {
            if let Some(index) = rules.lose_next.iter().position(|resource| *resource == event.resource) {
                rules.lose_next.remove(index);
                instance.lose(event.rv);
            }
            instance.follow(&self.log);
        }
        if self.config.progress_every > 0 && self.written.is_multiple_of(self.config.progress_every) {
            self.notify_progress();
        }
        self.trim_old_events();
        self.run_plan();
    }

    /// Trims the record to `kept_events` once it is twice that long, and compacts the log to match.
    fn trim_old_events(&mut self) {
        let Some(kept) = self.config.kept_events.filter(|kept| self.record.len() >= 2 * kept.max(&1)) else {
            return;
        };
        self.record.drain(..self.record.len() - kept);
        let first = self.record.iter().find_map(|entry| match entry {
            Record::Event(event) if event.history == self.log.history() => Some(event.rv),
            Record::Event(_) | Record::Upheaval(_) => None,
        });
        if let Some(first) = first {
            self.compact(first);
            self.log.drop_events(first);
        }
    }
}

#[cfg(test)]
mod tests;
