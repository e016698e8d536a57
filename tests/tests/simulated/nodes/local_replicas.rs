//! A proxy gains and loses local replicas while clients watch and page. No client notices, and upstream does no
//! work for them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use weir_core::ResourceVersion;
use weir_core::interest::Interest;
use weir_proxy::ReplicaReport;
use weir_tests::checker::ObservedList;

use super::restarts::feed_node;
use crate::faults::{assert_no_disruption, finish, watchers};
use crate::oracle::{Collection, Selection};
use crate::world::{Settings, World};

/// A paged list that is read bit by bit.
struct Pager {
    selection: Selection,
    listing: ObservedList,
    token: String,
}

impl Pager {
    async fn start(world: &World, collection: &Collection) -> Self {
        let selection = Selection::all(collection);
        let query = "limit=2&resourceVersion=1&resourceVersionMatch=NotOlderThan";
        let (meta, items) =
            collection.items(&world.client.get(&selection.path(query)).await.assert_mirrored());
        assert!(!meta.token.is_empty(), "the list has several pages");
        let listing = ObservedList { at: meta.at(), items, ..ObservedList::default() };
        Self { selection, listing, token: meta.token }
    }

    /// Reads the other pages, and checks the whole list against upstream's history.
    async fn finish(mut self, world: &World) {
        while !self.token.is_empty() {
            let path = self.selection.path(&format!("limit=9&continue={}", self.token));
            let (meta, items) =
                self.selection.collection.items(&world.client.get(&path).await.assert_mirrored());
            self.listing.items.extend(items);
            self.token = meta.token;
        }
        self.selection.collection.oracle(&world.sim).check_list(&self.selection, &self.listing);
    }
}

fn with_replicas(settings: &mut Settings) {
    settings.fleet.replica_bytes = Some(64 << 20);
}

fn report(world: &World, collection: &Collection) -> ReplicaReport {
    let mut reports = world.mirrors.replica_status().into_iter();
    reports.find(|report| report.mirror.id == collection.mirror_id()).expect("the mirror is ready")
}

/// Checks a list at `resourceVersion=0` against upstream's current history.
async fn check_list(world: &World, collection: &Collection) -> ResourceVersion {
    let selection = Selection::all(collection);
    let (meta, items) =
        collection.items(&world.get_when_mirrored(&selection.path("resourceVersion=0")).await);
    let listing = ObservedList { at: meta.at(), items, ..ObservedList::default() };
    collection.oracle(&world.sim).check_list(&selection, &listing);
    meta.at()
}

/// Checks lists until one comes from the replica alone. The nodes may be ahead of it for a moment.
async fn check_local_list(world: &World, collection: &Collection) {
    for _ in 0..100 {
        let before = report(world, collection);
        check_list(world, collection).await;
        let after = report(world, collection);
        if after.read_locally > before.read_locally && after.read_from_nodes == before.read_from_nodes {
            return;
        }
    }
    panic!("no list came from the replica");
}

/// Lists a collection, which earns it a replica, and waits for that.
async fn gain_replica(world: &World, collection: &Collection) {
    check_list(world, collection).await;
    world.until("a local replica serves", || report(world, collection).local_bytes.is_some()).await;
}

/// Writes until the open watches receive events from the replica, and none from the nodes.
async fn wait_for_local_events(world: &World, collection: &Collection) {
    for _ in 0..1_000 {
        let before = report(world, collection);
        world.churn(10);
        world.wait_for_sync(collection).await;
        let after = report(world, collection);
        if after.read_locally > before.read_locally && after.read_from_nodes == before.read_from_nodes {
            return;
        }
    }
    panic!("the watches stay on the nodes");
}

#[tokio::test(start_paused = true)]
async fn lists_from_a_replica_share_compressed_segments() {
    let world = World::over_nodes(230, |settings| {
        with_replicas(settings);
        settings.mirrors = vec!["configmaps"];
        settings.shape.config_maps = 1_000;
    })
    .await;
    let maps = world.collection("configmaps");
    gain_replica(&world, &maps).await;
    check_local_list(&world, &maps).await;
    let compressing = world.client.with_header("accept-encoding", "gzip");
    world.get_when_mirrored_as(&compressing, &Selection::all(&maps).path("resourceVersion=0")).await;
    assert!(world.mirrors.segment_cache().bytes() > 0);
}

#[tokio::test(start_paused = true)]
async fn over_mutual_tls_a_replica_takes_over_reads_without_a_request_to_upstream() {
    let world = World::over_nodes(231, |settings| {
        settings.direct_reads = 0;
        with_replicas(settings);
        settings.fleet.has_peer_tls = true;
    })
    .await;
    let pods = world.collection("pods");
    world.feed_instance(&pods).await;
    let mark = world.mark();
    let pager = Pager::start(&world, &pods).await;
    let watchers = watchers(&world, &pods).await;
    world.churn(30);
    let churn = world.start_churn(Duration::from_millis(20));
    gain_replica(&world, &pods).await;
    churn.stop(&world).await;
    wait_for_local_events(&world, &pods).await;
    // The replica's log does not reach back to this list.
    pager.finish(&world).await;
    assert_no_disruption(&world, &pods, &finish(&world, &pods, watchers).await, mark);

    check_local_list(&world, &pods).await;
    let head = world.head();
    let list = world.client.get(&Selection::all(&pods).path("")).await.assert_consistent();
    let (meta, items) = pods.items(&list);
    let listing = ObservedList { at: meta.at(), items, not_older_than: head, ..ObservedList::default() };
    pods.oracle(&world.sim).check_list(&Selection::all(&pods), &listing);

    let hosts = (0..world.fleet().len()).map(|index| world.fleet().host(index));
    let feeds: Vec<_> = hosts.filter_map(|host| host.feeds().running(&pods.mirror_id())).collect();
    let subscribers = || feeds.iter().map(|feed| feed.handle.subscribers()).sum::<usize>();
    world.until("only the nodes are subscribers", || subscribers() == world.fleet().len()).await;
    assert!(report(&world, &pods).local_bytes.is_some());
    assert_eq!(report(&world, &world.collection("nodes")).local_bytes, None, "no client has read nodes");
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_loses_its_feed_is_copied_again() {
    let world = World::over_nodes(232, with_replicas).await;
    let pods = world.collection("pods");
    let mark = world.mark();
    let watchers = watchers(&world, &pods).await;
    gain_replica(&world, &pods).await;
    wait_for_local_events(&world, &pods).await;
    let pager = Pager::start(&world, &pods).await;
    let churn = world.start_churn(Duration::from_millis(20));
    let feed = feed_node(&world, &pods);
    let lost = world.until("the replica is dropped", || report(&world, &pods).local_bytes.is_none());
    tokio::join!(world.fleet().kill(feed), lost);
    world.wait_for_sync(&pods).await;
    pager.finish(&world).await;
    gain_replica(&world, &pods).await;
    churn.stop(&world).await;
    wait_for_local_events(&world, &pods).await;
    assert_no_disruption(&world, &pods, &finish(&world, &pods, watchers).await, mark);
}

#[tokio::test(start_paused = true)]
async fn a_replica_neither_feeds_nor_donates_after_all_nodes_crash() {
    let world = World::over_nodes(239, with_replicas).await;
    let pods = world.collection("pods");
    gain_replica(&world, &pods).await;
    let mark = world.mark();
    join_all((0..world.fleet().len()).map(|index| world.fleet().kill(index))).await;
    world.churn(30);
    let holds_replica = || world.mirrors.replica_status().iter().any(|report| report.local_bytes.is_some());
    world.until("the replica is dropped", || !holds_replica()).await;
    for index in 0..world.fleet().len() {
        world.fleet().revive(index).await;
    }
    world.fleet().ready().await;
    world.wait_for_sync(&pods).await;
    check_list(&world, &pods).await;
    assert_eq!(world.feed_lists(&pods, mark).len(), 1, "the nodes must get their objects from upstream");
}

#[tokio::test(start_paused = true)]
async fn a_replica_whose_feed_hangs_is_dropped() {
    let world = World::over_nodes(233, with_replicas).await;
    let pods = world.collection("pods");
    let watchers = watchers(&world, &pods).await;
    gain_replica(&world, &pods).await;
    wait_for_local_events(&world, &pods).await;
    let _hanging = world.fleet().hang(feed_node(&world, &pods));
    world.churn(20);
    world.until("the replica is dropped", || report(&world, &pods).local_bytes.is_none()).await;
    for observed in finish(&world, &pods, watchers).await {
        assert_eq!((observed.rounds.len(), observed.breaks), (1, 0), "a watcher was disrupted");
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_outgrows_the_budget_is_dropped_in_the_middle_of_a_list() {
    let world = World::over_nodes(234, |settings| {
        // The store has more objects than one chunk.
        settings.shards = 1;
        settings.shape.config_maps = 550;
        settings.fleet.replica_bytes = Some(4 << 20);
    })
    .await;
    let maps = world.collection("configmaps");
    let mark = world.mark();
    gain_replica(&world, &maps).await;
    let watched = Selection::all(&maps).in_namespace("team-0");
    let path = watched.path(&format!("watch=1&resourceVersion={}", world.head()));
    let mut watch = world.client.watch(&path).await.assert_mirrored();
    let pager = Pager::start(&world, &maps).await;
    let mirror = world.mirror(&maps);
    let everything = Arc::new(Interest::everything());
    let mut snapshot = mirror.shards().snapshot(&everything, pager.listing.at, None).await.unwrap();

    let patch = format!(r#"{{"data":{{"text":"{}"}}}}"#, "x".repeat(100_000));
    let mut written = Vec::new();
    for number in 0..40 {
        let name = format!("large-{number}");
        written.extend([world.create("team-0", &name), world.patch("team-0", &name, &patch)]);
    }
    world.until("the replica is dropped", || report(&world, &maps).local_bytes.is_none()).await;
    assert!(report(&world, &maps).is_postponed);
    written.push(world.create("team-0", "last"));
    for revision in written {
        assert_eq!(watch.change().await.version.rv, revision);
    }
    let from_nodes = report(&world, &maps).read_from_nodes;
    assert_eq!(snapshot.next(usize::MAX).await.unwrap().len(), 550);
    assert!(report(&world, &maps).read_from_nodes > from_nodes, "the list went on at the nodes");
    pager.finish(&world).await;
    assert_eq!(world.feed_lists(&maps, mark), []);
    world.assert_no_passthrough(mark);
}

#[tokio::test(start_paused = true)]
async fn the_memory_limit_drops_a_replica_before_it_rejects_a_request() {
    let world = World::over_nodes(235, with_replicas).await;
    let pods = world.collection("pods");
    gain_replica(&world, &pods).await;
    let bytes = report(&world, &pods).local_bytes.unwrap();
    world.check_memory(bytes + bytes / 2, 0);
    assert!(!report(&world, &pods).is_postponed, "it fits");
    world.check_memory(bytes / 2, 0);
    assert!(report(&world, &pods).is_postponed);
    world.client.get(&Selection::all(&pods).path("resourceVersion=0")).await.assert_mirrored();
    world.until("the replica is dropped", || report(&world, &pods).local_bytes.is_none()).await;
}

#[tokio::test(start_paused = true)]
async fn cs05_a_restore_ends_a_replica_and_the_next_one_has_the_new_history() {
    let world = World::over_nodes(236, with_replicas).await;
    let pods = world.collection("pods");
    world.churn(20);
    world.sim.back_up();
    world.churn(60);
    world.wait_for_sync(&pods).await;
    gain_replica(&world, &pods).await;
    let old = pods.oracle(&world.sim).current().last();
    let path = Selection::all(&pods).path(&format!("watch=1&resourceVersion={old}"));
    let stream = world.client.watch(&path).await.assert_mirrored();
    world.sim.restore();
    let rest = stream.read_to_end().await;
    assert!(rest[rest.len() - 2].is_expired(), "{rest:?}");
    assert!(check_list(&world, &pods).await < old);
    gain_replica(&world, &pods).await;
    world.churn(10);
    world.wait_for_sync(&pods).await;
    check_local_list(&world, &pods).await;
}

#[tokio::test(start_paused = true)]
async fn a_replica_does_not_keep_an_idle_mirror() {
    let world = World::over_nodes(237, |settings| {
        with_replicas(settings);
        settings.mirrors = Vec::new();
        settings.idle = Duration::from_secs(2);
    })
    .await;
    let pods = world.collection("pods");
    let watch =
        world.client.watch(&Selection::all(&pods).path("watch=1&resourceVersion=0")).await.assert_mirrored();
    gain_replica(&world, &pods).await;
    let mirror = Arc::downgrade(&world.mirror(&pods));
    drop(watch);
    world.until("the mirror and its replica are freed", || mirror.upgrade().is_none()).await;
    for host in (0..world.fleet().len()).map(|index| world.fleet().host(index)) {
        world.until("the node stops the mirror", || !host.is_started(&pods.mirror_id())).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_cannot_subscribe_shows_and_the_nodes_serve() {
    let world = World::over_nodes(238, |settings| {
        with_replicas(settings);
        settings.fleet.has_peer_tls = true;
        settings.fleet.denies_replicas = true;
    })
    .await;
    let pods = world.collection("pods");
    let mark = world.mark();
    let watchers = watchers(&world, &pods).await;
    let subject = report(&world, &pods).mirror.id.to_string();
    world
        .until("the failure shows", || weir_daemon::Retried::LocalReplica.streaks().contains_key(&subject))
        .await;
    world.churn(20);
    check_list(&world, &pods).await;
    assert_no_disruption(&world, &pods, &finish(&world, &pods, watchers).await, mark);
    let report = report(&world, &pods);
    assert_eq!(report.read_locally, 0);
    assert!(report.read_from_nodes > 0);
}
