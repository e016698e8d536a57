//! A rolling upgrade and rollback of upstream. The newer release adds a default to pods at unchanged
//! resourceVersions. Pods are relisted once, and watchers of other resources are unaffected.

use std::time::Duration;

use tokio::time::{Instant, interval};
use weir_sim::{Cluster, Release, Sim};

use crate::client::TIMEOUT;
use crate::faults::{assert_no_disruption, finish, wait_for_working_watch, watchers};
use crate::oracle::{Collection, NEW_DEFAULT, Selection};
use crate::watcher::{ResumePolicy, SyncMode, Watcher};
use crate::world::{Settings, World};

/// Watchers of pods, which the upgrade changes, and of ConfigMaps, which it does not.
struct WatcherSets {
    pods: Collection,
    maps: Collection,
    pod_watchers: Vec<Watcher>,
    map_watchers: Vec<Watcher>,
}

fn become_older(sim: &Sim) {
    for instance in [0, 1] {
        sim.instance(instance).become_release(Release::V1_36);
    }
}

/// Selects the older release and frequent bookmarks.
pub(crate) fn before_upgrade(settings: &mut Settings) {
    settings.sim.timing.bookmark_period = Duration::from_millis(100);
    settings.before = become_older;
}

pub(crate) async fn start(seed: u64) -> World {
    World::with(seed, before_upgrade).await
}

/// Waits until a collection's feed reads from `instance`.
pub(crate) async fn wait_for_feed_instance(world: &World, collection: &Collection, instance: usize) {
    let deadline = Instant::now() + TIMEOUT;
    let mut tick = interval(Duration::from_millis(5));
    while world.feed_instance(collection).await != instance {
        assert!(Instant::now() < deadline, "the feed of {} does not move", collection.gvr());
        tick.tick().await;
    }
}

/// Waits until the feeds reach upstream's latest revision. A restarted instance has no earlier history, so a
/// feed that is behind would have to relist anyway.
pub(crate) async fn wait_for_head(world: &World, collections: [&Collection; 2]) {
    let head = world.head();
    world.sim.with(Cluster::notify_progress);
    for collection in collections {
        let mirror = world.mirror(collection);
        let is_at_head = || mirror.window().is_some_and(|window| window.frontier >= head);
        world.until("the feed reaches upstream's latest revision", is_at_head).await;
    }
}

/// Waits until the mirror's list equals that of both instances byte for byte.
async fn wait_until_equal_to_upstream(world: &World, collection: &Collection) -> String {
    let (all, deadline) = (Selection::all(collection), Instant::now() + TIMEOUT);
    loop {
        let list = world.get_when_mirrored(&all.path("resourceVersion=0")).await;
        let at = collection.items(&list).0.at();
        let exact = all.path(&format!("resourceVersion={at}&resourceVersionMatch=Exact"));
        let [one, other] = [0, 1].map(|instance| world.upstream(instance));
        let upstream_lists = [one.get(&exact).await, other.get(&exact).await];
        if upstream_lists.iter().all(|upstream_lists| upstream_lists.text() == list.text()) {
            return list.text().to_owned();
        }
        assert!(Instant::now() < deadline, "{} is not what upstream has", collection.gvr());
    }
}

impl WatcherSets {
    async fn start(world: &World) -> Self {
        let pods = world.collection("pods").ignoring_release();
        let maps = world.collection("configmaps");
        wait_for_working_watch(world, &pods).await;
        wait_for_working_watch(world, &maps).await;
        let pod_watchers = watchers(world, &pods).await;
        let mut map_watchers = Vec::new();
        for selection in [Selection::all(&maps), Selection::all(&maps).in_namespace("team-0")] {
            map_watchers
                .push(Watcher::start(world, selection, SyncMode::List, ResumePolicy::WhenEnded, 7).await);
        }
        Self { pods, maps, pod_watchers, map_watchers }
    }

    /// How many times each pod watcher has synced.
    fn rounds(&self) -> Vec<usize> {
        self.pod_watchers.iter().map(|watcher| watcher.observed().rounds.len()).collect()
    }

    /// Moves the instances to `release` one by one. Calls `after_comparison` once the previous release is
    /// gone and both collections have been compared.
    async fn upgrade(&self, world: &World, release: Release, after_comparison: impl Fn()) {
        wait_for_head(world, [&self.pods, &self.maps]).await;
        let mark = world.mark();
        world.sim.instance(0).become_release(release);
        wait_for_feed_instance(world, &self.pods, 1).await;
        wait_for_feed_instance(world, &self.maps, 1).await;
        assert_eq!(world.feed_lists(&self.pods, mark), [], "the release that the feed reads still serves");
        wait_for_head(world, [&self.pods, &self.maps]).await;
        world.sim.instance(1).become_release(release);
        world.until("pods are compared", || !world.feed_lists(&self.pods, mark).is_empty()).await;
        world.until("config maps are compared", || !world.feed_lists(&self.maps, mark).is_empty()).await;
        after_comparison();
        let text = wait_until_equal_to_upstream(world, &self.pods).await;
        assert_eq!(text.contains(NEW_DEFAULT), release == Release::V1_37);
        wait_until_equal_to_upstream(world, &self.maps).await;
        // A shard node that subscribes again only after the rebuild's list has begun needs one of its own.
        let late_nodes = world.shard_nodes().saturating_sub(1);
        let lists = world.feed_lists(&self.pods, mark);
        assert!(
            (2..=2 + late_nodes).contains(&lists.len()),
            "one list to compare and one to rebuild: {lists:?}"
        );
        let lists = world.feed_lists(&self.maps, mark);
        assert_eq!(lists.len(), 1, "one list to compare: {lists:?}");
    }

    /// Checks all watchers, and returns how many times each pod watcher has synced.
    async fn finish(self, world: &World) -> Vec<usize> {
        let Self { pods, maps, pod_watchers, map_watchers } = self;
        for observed in finish(world, &maps, map_watchers).await {
            assert_eq!(
                (observed.rounds.len(), observed.breaks, observed.refusals),
                (1, 0, 0),
                "watchers of config maps must be unaffected"
            );
        }
        finish(world, &pods, pod_watchers).await.iter().map(|observed| observed.rounds.len()).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn upgrade_and_rollback_of_an_idle_cluster_rebuild_only_changed_resources() {
    let world = start(110).await;
    let sets = WatcherSets::start(&world).await;
    for (release, syncs) in [(Release::V1_37, 1_usize), (Release::V1_36, 2)] {
        let write_something = || {
            assert_eq!(sets.rounds(), [syncs; 4], "no watcher may relist before the next write");
            world.touch_node();
        };
        sets.upgrade(&world, release, write_something).await;
        world.until("the pod watchers relist", || sets.rounds() == [syncs + 1; 4]).await;
    }
    world.churn(20);
    assert_eq!(sets.finish(&world).await, [3; 4], "once for each change of release");
}

#[tokio::test(start_paused = true)]
async fn upgrade_and_rollback_of_a_busy_cluster_lose_no_event() {
    let world = start(111).await;
    let sets = WatcherSets::start(&world).await;
    let churn = world.start_churn(Duration::from_millis(2));
    for release in [Release::V1_37, Release::V1_36] {
        sets.upgrade(&world, release, || {}).await;
    }
    churn.stop(&world).await;
    // A watcher that resumes during the relist may pass through and avoid the 410.
    let syncs = sets.finish(&world).await;
    assert!(syncs.iter().all(|syncs| *syncs <= 3), "at most once for each change of release: {syncs:?}");
}

#[tokio::test(start_paused = true)]
async fn a_feed_reconnects_to_the_same_release_during_an_upgrade() {
    let world = start(112).await;
    let pods = world.collection("pods").ignoring_release();
    let instance = world.feed_instance(&pods).await;
    let mark = world.mark();
    let watchers = watchers(&world, &pods).await;
    world.sim.instance(1 - instance).become_release(Release::V1_37);
    for _ in 0..6 {
        world.sim.instance(instance).cut_streams();
        world.churn(25);
        world.wait_for_sync(&pods).await;
        assert_eq!(world.feed_instance(&pods).await, instance);
    }
    let observed = finish(&world, &pods, watchers).await;
    assert_no_disruption(&world, &pods, &observed, mark);
}
