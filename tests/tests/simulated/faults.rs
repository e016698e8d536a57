//! Upstream faults cost a client at most a reconnect or a relist. They never cause a gap or a storm of lists.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use weir_sim::{Fault, InstanceId, Node, RequestFilter};
use weir_tests::checker::ObservedList;

use crate::oracle::{Collection, Selection};
use crate::stream::Event;
use crate::watcher::{ResumePolicy, SyncMode, Watcher, WatcherLog};
use crate::world::World;

/// The number of clients that read during a fault.
const READERS: usize = 8;

/// Starts four watchers of pods with different selections.
pub(crate) async fn watchers(world: &World, pods: &Collection) -> Vec<Watcher> {
    let mut watchers = Vec::new();
    let selections = [
        Selection::all(pods),
        Selection::all(pods).tier("front"),
        Selection::all(pods).in_namespace("team-0"),
        Selection::all(pods).on_node("node-3"),
    ];
    for (index, selection) in selections.into_iter().enumerate() {
        let start = if index % 2 == 0 { SyncMode::List } else { SyncMode::Stream };
        let resumes = if index < 2 { ResumePolicy::WhenEnded } else { ResumePolicy::Often };
        watchers.push(Watcher::start(world, selection, start, resumes, index as u64).await);
    }
    watchers
}

/// Waits until the watchers have the last event, checks their logs and returns them.
pub(crate) async fn finish(world: &World, pods: &Collection, watchers: Vec<Watcher>) -> Vec<WatcherLog> {
    let oracle = pods.oracle(&world.sim);
    let mut observed = Vec::new();
    for watcher in watchers {
        observed.push(watcher.finish(world, &oracle).await);
    }
    observed
}

/// Asserts that no watcher was disrupted, no feed relisted and no request passed through.
#[track_caller]
pub(crate) fn assert_no_disruption(world: &World, pods: &Collection, observed: &[WatcherLog], mark: usize) {
    for observed in observed {
        assert_eq!(
            (observed.rounds.len(), observed.breaks, observed.refusals),
            (1, 0, 0),
            "a watcher was disrupted"
        );
    }
    assert_eq!(world.feed_lists(pods, mark), [], "a feed relisted");
    world.assert_no_passthrough(mark);
}

/// Sends an event through a feed. Until then its new watch does not count as working, and a test's set-up uses
/// up the time after which shard nodes start a second feed.
pub(crate) async fn wait_for_working_watch(world: &World, collection: &Collection) {
    world.feed_instance(collection).await;
    let before = world.head();
    let has_changed = (0..100).any(|_| {
        world.churn(20);
        collection.oracle(&world.sim).current().last() > before
    });
    assert!(has_changed, "no random change touches {}", collection.gvr());
    world.wait_for_sync(collection).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cl04_broken_or_ended_feed_watches_do_not_disrupt_clients() {
    let world = World::start(31).await;
    let pods = world.collection("pods");
    let mark = world.mark();
    let watchers = watchers(&world, &pods).await;
    for round in 0..8 {
        let instance = world.sim.instance(world.feed_instance(&pods).await);
        match round % 4 {
            0 => instance.cut_streams(),
            1 => instance.end_streams(),
            2 => instance.cut_after(pods.id, 3),
            _ => world.sim.instance(0).cut_streams(),
        }
        world.churn(25);
        world.wait_for_sync(&pods).await;
    }
    let observed = finish(&world, &pods, watchers).await;
    assert_no_disruption(&world, &pods, &observed, mark);
}

#[tokio::test(start_paused = true)]
async fn rf03_a_feed_fails_over_from_a_restarted_instance_without_a_relist() {
    let world = World::start(32).await;
    let pods = world.collection("pods");
    world.churn(10);
    world.wait_for_sync(&pods).await;
    let mark = world.mark();
    let watchers = watchers(&world, &pods).await;
    for _ in 0..4 {
        let instance = world.feed_instance(&pods).await;
        world.churn_then_apply(20, |cluster| cluster.inject(Fault::Restart(InstanceId(instance))));
        world.wait_for_sync(&pods).await;
        assert_ne!(
            world.feed_instance(&pods).await,
            instance,
            "the restarted instance lacks the feed's revision"
        );
        // The restarted instance is the failover target of the next round.
        world.churn(10);
        world.wait_for_sync(&pods).await;
    }
    let observed = finish(&world, &pods, watchers).await;
    assert_no_disruption(&world, &pods, &observed, mark);
}

/// Runs passed-through reads before, during and after `fault`, and asserts that all succeed.
async fn read_during(world: &World, fault: impl Future<Output = ()>) {
    let (responses, is_done) = (AtomicUsize::new(0), AtomicBool::new(false));
    let (responses, is_done) = (&responses, &is_done);
    let readers = (0..READERS).map(|number| async move {
        let client = world.client.with_token(&format!("reader-{number}")).with_new_connection();
        while !is_done.load(Ordering::Relaxed) {
            let get = client.get("/api/v1/nodes/node-0").await;
            assert_eq!((get.code, get.is_mirrored()), (200, false), "{}", get.text());
            responses.fetch_add(1, Ordering::Relaxed);
        }
    });
    let wait_for_reads = async || {
        let enough = responses.load(Ordering::Relaxed) + 20 * READERS;
        world.until("many reads", || responses.load(Ordering::Relaxed) >= enough).await;
    };
    let fault = async {
        wait_for_reads().await;
        fault.await;
        wait_for_reads().await;
        is_done.store(true, Ordering::Relaxed);
    };
    tokio::join!(join_all(readers), fault);
}

#[tokio::test(start_paused = true)]
async fn cl05_a_crashed_instance_fails_no_read() {
    let world = World::with(33, |settings| settings.add_readers(READERS)).await;
    let pods = world.collection("pods");
    let mark = world.mark();
    let watchers = watchers(&world, &pods).await;
    let death = async {
        world.kill(world.feed_instance(&pods).await);
        world.churn(40);
        world.wait_for_sync(&pods).await;
    };
    read_during(&world, death).await;
    let observed = finish(&world, &pods, watchers).await;
    for observed in &observed {
        assert_eq!(
            (observed.rounds.len(), observed.breaks, observed.refusals),
            (1, 0, 0),
            "a watcher was disrupted"
        );
    }
    assert_eq!(world.feed_lists(&pods, mark), [], "a feed relisted");
}

#[tokio::test(start_paused = true)]
async fn wr10_lost_history_ends_all_watches_with_410_and_causes_one_relist() {
    let world = World::start(34).await;
    let pods = world.collection("pods");
    wait_for_working_watch(&world, &pods).await;
    for _ in 0..3 {
        let mark = world.mark();
        let watchers = watchers(&world, &pods).await;
        world.churn_then_apply(30, |cluster| {
            cluster.inject(Fault::Restart(InstanceId(0)));
            cluster.inject(Fault::Restart(InstanceId(1)));
        });
        world.churn(5);
        world
            .until("all watchers relist", || watchers.iter().all(|one| one.observed().rounds.len() == 2))
            .await;
        world.churn(20);
        for observed in finish(&world, &pods, watchers).await {
            assert_eq!((observed.rounds.len(), observed.breaks), (2, 0), "one 410, then one list");
        }
        let lists = world.feed_lists(&pods, mark);
        assert_eq!(lists.len(), 1, "expected one relist: {lists:#?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wr05_watches_opened_during_a_relist_miss_no_event() {
    let world = World::start(35).await;
    let pods = world.collection("pods");
    let churn = world.start_churn(Duration::from_millis(2));
    let selection = Selection::all(&pods);
    let mut watches = Vec::new();
    for round in 0..40 {
        if round % 4 == 0 {
            world.churn_then_apply(3, |cluster| {
                cluster.inject(Fault::Restart(InstanceId(0)));
                cluster.inject(Fault::Restart(InstanceId(1)));
            });
        }
        let list = world.client.get(&selection.path("resourceVersion=0")).await;
        let (meta, items) = pods.items(&list);
        let listing = ObservedList { at: meta.at(), items, ..ObservedList::default() };
        let path = selection.path(&format!("watch=1&resourceVersion={}", meta.at()));
        watches.push((listing, world.client.watch(&path).await));
    }
    churn.stop(&world).await;
    let oracle = pods.oracle(&world.sim);
    for (listing, mut stream) in watches {
        oracle.check_list(&selection, &listing);
        let target = oracle.last_event(&selection, listing.at).unwrap_or(listing.at);
        let mut watch = weir_tests::checker::Watch::starting_at(listing.at);
        while watch.position() < target {
            match stream.next().await {
                event @ (Event::Change(_) | Event::Bookmark { .. }) => watch.items.extend(event.item()),
                Event::Error { code: 410, .. } | Event::End => break,
                // A watch from below the new floor passed through, and upstream restarted again.
                Event::Break if !stream.is_mirrored() => break,
                event => panic!("{event:?}"),
            }
        }
        oracle.check_watch(&selection, &watch);
    }
}

#[tokio::test(start_paused = true)]
async fn rf09_temporary_errors_cause_few_retries_and_no_relist() {
    for code in [429, 500, 401, 503] {
        let world = World::with(u64::from(code), |settings| settings.mirrors = vec!["pods"]).await;
        let pods = world.collection("pods");
        wait_for_working_watch(&world, &pods).await;
        let mark = world.mark();
        let watchers = watchers(&world, &pods).await;
        for instance in [0, 1] {
            world.sim.instance(instance).refuse(RequestFilter::both("watch", pods.id), 2, code);
        }
        world.sim.with(|cluster| {
            cluster.inject(Fault::CutStreams(InstanceId(0)));
            cluster.inject(Fault::CutStreams(InstanceId(1)));
        });
        world.churn(20);
        world.wait_for_sync(&pods).await;
        let observed = finish(&world, &pods, watchers).await;
        assert_no_disruption(&world, &pods, &observed, mark);
        let is_feed =
            |line: &&weir_sim::RequestLine| line.user_agent.contains("(feed)") && line.verb == "watch";
        let tries: Vec<_> = world.since(mark).iter().filter(is_feed).map(|line| line.code).collect();
        // A 401 reloads the credentials and is retried immediately.
        assert!((4..=6).contains(&tries.len()), "{tries:?}");
        assert!(tries.iter().filter(|one| **one == code).count() >= 3, "{tries:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn rf09_a_truncated_or_rejected_initial_list_is_retried() {
    let world = World::with(36, |settings| {
        settings.mirrors = vec!["pods"];
        settings.before = |sim| {
            let pods = sim.resource("pods").unwrap();
            for instance in [0, 1] {
                sim.instance(instance).truncate_at(pods, 5_000);
                sim.instance(instance).not_ready(RequestFilter::both("list", pods), 1);
            }
        };
    })
    .await;
    let pods = world.collection("pods");
    let lists: Vec<_> = world.feed_lists(&pods, 0).iter().map(|line| line.code).collect();
    assert!(lists.len() <= 6, "{lists:?}");
    let list = world.client.get(&Selection::all(&pods).path("resourceVersion=0")).await.assert_mirrored();
    let (meta, items) = pods.items(&list);
    let listing = ObservedList { at: meta.at(), items, ..ObservedList::default() };
    pods.oracle(&world.sim).check_list(&Selection::all(&pods), &listing);
}

#[tokio::test(start_paused = true)]
async fn cs02_a_lagging_instance_causes_delay_but_no_wrong_data() {
    let world = World::start(37).await;
    let pods = world.collection("pods");
    let watchers = watchers(&world, &pods).await;
    let instance = world.sim.instance(world.feed_instance(&pods).await);
    for behind in [3, 30, 1] {
        instance.delay(behind);
        world.churn(40);
        let list = world.client.get(&Selection::all(&pods).path("resourceVersion=0")).await.assert_mirrored();
        let (meta, items) = pods.items(&list);
        let listing = ObservedList { at: meta.at(), items, ..ObservedList::default() };
        pods.oracle(&world.sim).check_list(&Selection::all(&pods), &listing);
    }
    instance.catch_up();
    for observed in finish(&world, &pods, watchers).await {
        assert_eq!((observed.rounds.len(), observed.breaks, observed.refusals), (1, 0, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn rl02_a_new_default_of_a_custom_resource_ends_its_watches_and_shows_in_lists() {
    let world = World::start(38).await;
    let gauges = world.collection("gauges.metering.weir.test");
    let all = Selection::all(&gauges);
    let stream = world.client.watch(&all.path("watch=1&resourceVersion=0")).await.assert_mirrored();
    let pods = world.collection("pods");
    let mut untouched = world
        .client
        .watch(&Selection::all(&pods).path(&format!("watch=1&resourceVersion={}", world.head())))
        .await;
    // Changing the CRD advances the revision, so no feed is at upstream's latest.
    let (path, value) = (vec!["spec".to_owned(), "colour".to_owned()], Node::from("green"));
    world.churn_then_apply(3, |cluster| {
        cluster.inject(Fault::AddDefault { resource: gauges.id, path, value });
    });
    let events = stream.read_to_end().await;
    assert!(matches!(events[..], [.., Event::Change(_), Event::End]), "{:?}", events.last());
    // The watch ends when the first shard is invalidated. Reads pass through until all are rebuilt.
    let list = world.get_when_mirrored(&all.path("resourceVersion=0")).await;
    let (meta, items) = gauges.items(&list);
    assert_eq!(items.len(), gauges.oracle(&world.sim).count(&all));
    assert!(items.iter().all(|item| item.body.windows(16).any(|text| text == br#""colour":"green""#)));
    let exact = all.path(&format!("resourceVersion={}&resourceVersionMatch=Exact", meta.at()));
    assert_eq!(list.text(), world.upstream(0).get(&exact).await.text());
    world.churn(20);
    assert!(matches!(untouched.next().await, Event::Change(_)), "watches of pods must be unaffected");
}

#[tokio::test(start_paused = true)]
async fn a_feed_resumes_after_its_watch_ends_cleanly() {
    let world = World::start(39).await;
    let maps = world.collection("configmaps");
    let mark = world.mark();
    let selection = Selection::all(&maps).named("a");
    let path = selection.path(&format!("watch=1&resourceVersion={}", world.head()));
    let mut stream = world.client.watch(&path).await.assert_mirrored();
    for _ in 0..10 {
        let created = world.create("team-1", "a");
        assert_eq!(stream.change().await.version.rv, created);
        world.sim.instance(world.feed_instance(&maps).await).end_streams();
        let deleted = world.delete("team-1", "a");
        assert_eq!(stream.change().await.version.rv, deleted);
    }
    assert_eq!(world.feed_lists(&maps, mark), []);
}
