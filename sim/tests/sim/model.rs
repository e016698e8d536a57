//! Model test of the simulator: under any random fault plan, a reflector (list, watch, resume, relist on 410)
//! ends with the log's state and sees every change once, in order. Every test that takes its expected state
//! from the simulator depends on this.

use std::collections::BTreeMap;

use weir_core::ResourceVersion;
use weir_sim::{
    Bookmarks, Churn, ChurnShape, Cluster, ClusterConfig, EventType, Fault, FaultPlan, InstanceId,
    InstanceLag, ListQuery, ListVersion, PlanShape, Record, ResourceId, Seed, Selection, Step, StoreKey,
    WaitState, Watch, WatchFrom, WatchItem, WatchQuery, WatchState,
};

const STEPS: u64 = 400;

/// A reflector for one resource on one instance.
struct Reflector {
    instance: InstanceId,
    resource: ResourceId,
    state: BTreeMap<StoreKey, Vec<u8>>,
    listed: ResourceVersion,
    position: ResourceVersion,
    seen: Vec<ResourceVersion>,
    watch: Option<Watch>,
    lists: usize,
}

impl Reflector {
    fn start(cluster: &mut Cluster, instance: InstanceId, resource: ResourceId) -> Self {
        let mut reflector = Self {
            instance,
            resource,
            state: BTreeMap::new(),
            listed: ResourceVersion::ZERO,
            position: ResourceVersion::ZERO,
            seen: Vec::new(),
            watch: None,
            lists: 0,
        };
        reflector.list(cluster);
        reflector
    }

    fn list(&mut self, cluster: &mut Cluster) {
        let query = ListQuery {
            resource: self.resource,
            namespace: None,
            selection: Selection::everything(),
            version: ListVersion::Any,
            limit: None,
            start: String::new(),
        };
        let Ok(Step::Ready(page)) = cluster.list(self.instance, &query, WaitState::Waits) else {
            panic!("a list at resourceVersion=0 never waits")
        };
        self.state = page.items.iter().map(|item| (item.key().clone(), item.bytes().to_vec())).collect();
        (self.listed, self.position) = (page.rv, page.rv);
        self.seen.clear();
        self.watch = None;
        self.lists += 1;
    }

    fn run(&mut self, cluster: &mut Cluster, max: usize) {
        let Some(watch) = &mut self.watch else { return self.open(cluster) };
        let (items, state) = cluster.poll_watch(self.instance, watch, max);
        for item in items {
            self.apply(item);
        }
        if state == WatchState::Idle
            && let Some(watch) = &self.watch
            && let Some(bookmark) = cluster.bookmark(self.instance, watch)
        {
            self.apply(bookmark);
        }
        if matches!(state, WatchState::Ended | WatchState::Broken) {
            self.watch = None;
        }
    }

    fn open(&mut self, cluster: &mut Cluster) {
        let query = WatchQuery {
            resource: self.resource,
            namespace: None,
            selection: Selection::everything(),
            from: WatchFrom::After(self.position),
            bookmarks: Bookmarks::Plain,
        };
        match cluster.watch(self.instance, &query, WaitState::Waits) {
            Ok(Step::Ready(watch)) => self.watch = Some(watch),
            Ok(Step::Wait(rv)) => panic!("a resume waits for {rv}"),
            Err(status) => {
                assert_eq!((status.code, &*status.reason), (410, "Expired"));
                self.list(cluster);
            }
        }
    }

    fn apply(&mut self, item: WatchItem) {
        match item {
            WatchItem::Bookmark { rv, .. } => {
                assert!(rv >= self.position, "a bookmark at {rv} after {}", self.position);
                self.position = rv;
            }
            WatchItem::Change { event, object } => {
                assert!(object.rv() > self.position, "{} after {}", object.rv(), self.position);
                self.position = object.rv();
                self.seen.push(object.rv());
                match event {
                    EventType::Added | EventType::Modified => {
                        self.state.insert(object.key().clone(), object.bytes().to_vec());
                    }
                    EventType::Deleted => {
                        self.state.remove(object.key());
                    }
                }
            }
        }
    }
}

fn expected_revisions(
    cluster: &Cluster,
    resource: ResourceId,
    after: ResourceVersion,
) -> Vec<ResourceVersion> {
    let own = cluster.record().filter_map(|entry| match entry {
        Record::Event(event) if event.resource == resource && event.rv > after => Some(event.rv),
        Record::Event(_) | Record::Upheaval(_) => None,
    });
    own.collect()
}

/// Runs one seed and returns the reflectors' total number of lists.
fn run(seed: u64) -> usize {
    let config = ClusterConfig { seed, watch_history: 60, ..ClusterConfig::default() };
    let mut cluster = Cluster::new(config);
    let mut churn = Churn::fill(&mut cluster, seed, ChurnShape { pods: 10, ..ChurnShape::default() });
    let names = ["pods", "configmaps", "gauges.metering.weir.test"];
    let resources = names.map(|name| cluster.resource(name).unwrap()).to_vec();
    let mut rng = Seed::new(seed);
    let shape = PlanShape {
        instances: 2,
        resources: resources.clone(),
        events: cluster.written() + STEPS,
        faults: 30,
    };
    cluster.set_plan(FaultPlan::random(&mut rng, &shape));
    let targets = [InstanceId(0), InstanceId(1)]
        .into_iter()
        .flat_map(|instance| resources.iter().map(move |r| (instance, *r)));
    let mut reflectors: Vec<_> =
        targets.map(|(instance, resource)| Reflector::start(&mut cluster, instance, resource)).collect();
    for _ in 0..STEPS {
        churn.step(&mut cluster);
        let index = rng.below(reflectors.len());
        let max = 1 + rng.below(5);
        reflectors[index].run(&mut cluster, max);
    }
    cluster.set_plan(FaultPlan::default());
    for id in [InstanceId(0), InstanceId(1)] {
        cluster.inject(Fault::Pace(id, InstanceLag::Current));
    }
    for reflector in &mut reflectors {
        // At most two terminated watches and one relist can remain.
        for _ in 0..4 {
            reflector.run(&mut cluster, usize::MAX);
        }
        let head = cluster.log().head();
        let current = cluster.log().objects_at(reflector.resource, "", "", head);
        let expected: BTreeMap<_, _> =
            current.map(|object| (object.key().clone(), object.bytes().to_vec())).collect();
        assert_eq!(reflector.state, expected);
        assert_eq!(reflector.seen, expected_revisions(&cluster, reflector.resource, reflector.listed));
    }
    reflectors.iter().map(|reflector| reflector.lists).sum()
}

#[test]
fn every_reflector_converges_to_the_log() {
    let mut lists = 0;
    for seed in 0..15 {
        // Shown on failure, to reproduce the run.
        println!("seed {seed}");
        lists += run(seed);
    }
    assert!(lists > 15 * 6, "no fault plan caused a relist");
}
