//! Self-checks compare a mirror with upstream's lists. They detect and count lost events and silent changes,
//! and rebuild the mirror.

mod defaults;

use std::time::Duration;

use tokio::time::Instant;
use weir_core::ResourceVersion;
use weir_sim::{Node, Op};

use super::restores::create_nodes;
use crate::client::{BufferedResponse, TIMEOUT};
use crate::oracle::{Collection, Selection};
use crate::stream::{Event, WatchStream};
use crate::world::{Topology, World};

/// Starts a world with frequent bookmarks and the given self-check interval.
async fn start(seed: u64, check_interval: Duration) -> World {
    let world = World::proving(seed, |settings| {
        settings.sim.timing.last_bookmark = Duration::from_millis(2_900);
        settings.sim.timing.bookmark_period = Duration::from_millis(100);
        settings.check_interval = check_interval;
    });
    world.await
}

/// Reads a per-resource counter.
fn count(world: &World, name: &str, resource: &str) -> u64 {
    let mut registry = prometheus_client::registry::Registry::default();
    world.mirrors.register(&mut registry);
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
    let start = format!(r#"{name}_total{{resource="{resource}"}} "#);
    text.lines().find_map(|line| line.strip_prefix(&start)).map_or(0, |count| count.parse().unwrap())
}

fn failures(world: &World, resource: &str) -> u64 {
    count(world, "self_check_failures", resource)
}

/// Creates a ConfigMap whose event upstream drops, then advances the revision with a Node update.
async fn drop_next_event(world: &World, maps: &Collection) -> ResourceVersion {
    world.sim.instance(world.feed_instance(maps).await).lose_next(maps.id);
    let lost = world.create("team-0", "lost");
    world.touch_node();
    lost
}

/// Asserts that the watch ends with 410 and that the rebuilt mirror equals upstream. Returns its list.
async fn assert_rebuilt(world: &World, collection: &Collection, watch: WatchStream) -> BufferedResponse {
    let events = watch.read_to_end().await;
    assert!(events[events.len() - 2].is_expired(), "{:?}", events.last());
    let all = Selection::all(collection);
    let list = world.get_when_mirrored(&all.path("resourceVersion=0")).await;
    let at = collection.items(&list).0.at();
    let exact = all.path(&format!("resourceVersion={at}&resourceVersionMatch=Exact"));
    assert_eq!(list.text(), world.upstream(0).get(&exact).await.text());
    list
}

#[tokio::test(start_paused = true)]
async fn a_consistent_list_detects_a_lost_event_and_the_mirror_is_rebuilt() {
    let world = start(95, Duration::from_secs(3_600)).await;
    let maps = world.collection("configmaps");
    let all = Selection::all(&maps);
    let watch = world.client.watch(&all.path("watch=1&resourceVersion=0")).await.assert_mirrored();
    let lost = drop_next_event(&world, &maps).await;
    let mark = world.mark();
    let deadline = Instant::now() + TIMEOUT;
    while failures(&world, "configmaps") == 0 {
        assert!(Instant::now() < deadline, "not found in time");
        // A mirror at upstream's latest revision needs no comparison.
        world.touch_node();
        let list = world.client.get(&all.path("")).await;
        if list.answered_by() == "passed; mirror is loading" {
            // The rebuild overtook this list.
            world.until("the loss is counted", || failures(&world, "configmaps") > 0).await;
        } else {
            list.assert_consistent();
        }
    }
    assert!(assert_rebuilt(&world, &maps, watch).await.text().contains(r#""name":"lost""#));
    assert_eq!(world.feed_lists(&maps, mark).len(), 1);
    // A client that missed the event has a later position, and must not resume from it.
    let resumed = world.client.watch(&all.path(&format!("watch=1&resourceVersion={lost}"))).await;
    assert!(matches!(&resumed.read_to_end().await[..], [error, Event::End] if error.is_expired()));
    let mut stream = world.client.watch(&all.path("watch=1&resourceVersion=0")).await.assert_mirrored();
    let next = world.create("team-0", "next");
    while stream.change().await.version.rv != next {}
    assert_eq!(failures(&world, "configmaps"), 1);
}

#[tokio::test(start_paused = true)]
async fn the_periodic_check_detects_a_lost_event() {
    let world = start(96, Duration::from_millis(200)).await;
    let maps = world.collection("configmaps");
    let watch =
        world.client.watch(&Selection::all(&maps).path("watch=1&resourceVersion=0")).await.assert_mirrored();
    drop_next_event(&world, &maps).await;
    world.until("the loss is found", || failures(&world, "configmaps") == 1).await;
    assert!(assert_rebuilt(&world, &maps, watch).await.text().contains(r#""name":"lost""#));
    for other in ["pods", "nodes"] {
        let path =
            Selection::all(&world.collection(other)).path("watch=1&resourceVersion=0&timeoutSeconds=1");
        let events = world.client.watch(&path).await.assert_mirrored().read_to_end().await;
        assert_eq!(events.last(), Some(&Event::End), "{other}: an unaffected watch must end cleanly");
        assert_eq!(failures(&world, other), 0);
    }
}

/// Starts a world whose mirror of config maps has failed two checks. Returns a revision that a client with the second
/// wrong state may hold.
async fn fail_twice(topology: Topology, min_suspension: Duration) -> (World, ResourceVersion) {
    let world = World::proving(94, |settings| {
        settings.topology = topology;
        settings.mirrors = vec!["configmaps"];
        settings.sim.cluster.instances = 1;
        settings.sim.timing.last_bookmark = Duration::from_millis(2_900);
        settings.check_interval = Duration::from_millis(200);
        settings.min_suspension = min_suspension;
    });
    let world = world.await;
    let maps = world.collection("configmaps");
    let mut wrong = ResourceVersion::ZERO;
    for (failure, ghost) in [(1, "first"), (2, "second")] {
        // The event shows that the feed's watch is open.
        world.get_when_mirrored(&Selection::all(&maps).path("resourceVersion=0")).await;
        world.create("team-0", ghost);
        world.wait_for_sync(&maps).await;
        world.sim.instance(0).lose_next(maps.id);
        world.delete("team-0", ghost);
        wrong = world.create("team-0", &format!("after-{ghost}"));
        world.until("the loss is found", || failures(&world, "configmaps") == failure).await;
    }
    (world, wrong)
}

#[tokio::test(start_paused = true)]
async fn a_mirror_that_fails_twice_is_passed_through_and_its_clients_list_again() {
    for topology in Topology::BOTH {
        let (world, wrong) = fail_twice(topology, Duration::from_secs(3_600)).await;
        let all = Selection::all(&world.collection("configmaps"));
        for query in ["", "resourceVersion=0"] {
            assert!(
                !world.client.get(&all.path(query)).await.text().contains(r#""name":"second""#),
                "{query}"
            );
        }
        world.until("the mirror is stale", || world.mirrors.stale() == 1).await;
        assert_eq!(world.client.get(&all.path("resourceVersion=0")).await.answered_by(), "passed; freshness");
        let mut resumed = world.client.watch(&all.path(&format!("watch=1&resourceVersion={wrong}"))).await;
        assert!(resumed.next().await.is_expired(), "{topology:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_suspended_mirror_serves_again_once_it_has_passed_a_check() {
    let (world, _) = fail_twice(Topology::OneProcess, Duration::from_secs(2)).await;
    world.until("the mirror is stale", || world.mirrors.stale() == 1).await;
    let checks = count(&world, "self_checks", "configmaps");
    let list = world.get_when_mirrored("/api/v1/configmaps?resourceVersion=0").await;
    assert!(!list.text().contains(r#""name":"second""#));
    assert!(count(&world, "self_checks", "configmaps") > checks.min(2));
}

#[tokio::test(start_paused = true)]
async fn the_periodic_check_detects_a_default_added_without_an_event() {
    let world = start(97, Duration::from_millis(200)).await;
    let gauges = world.collection("gauges.metering.weir.test");
    let all = Selection::all(&gauges);
    let list = world.client.get(&all.path("resourceVersion=0")).await.assert_mirrored();
    let (_, items) = gauges.items(&list);
    let key = &items[0].key;
    let key = weir_sim::StoreKey::new(Some(key.namespace()), key.name());
    let patch = Node::parse(br#"{"metadata":{"labels":{"newest":"of-all"}}}"#).unwrap();
    world.sim.apply(Op::Patch { resource: gauges.id, key, patch }).unwrap();
    let watch = world.client.watch(&all.path("watch=1&resourceVersion=0")).await.assert_mirrored();
    // A feed at upstream's latest revision resumes from there and gets no event for the default.
    world.wait_for_sync(&gauges).await;
    let mark = world.mark();
    world.sim.add_default(gauges.id, &["spec", "colour"], Node::from("green"));
    world.until("the default is found", || failures(&world, "gauges.metering.weir.test") == 1).await;
    let list = assert_rebuilt(&world, &gauges, watch).await;
    assert_eq!(world.feed_lists(&gauges, mark).len(), 1, "only the rebuild may list");
    assert!(list.text().matches(r#""colour":"green""#).count() >= items.len());
}

#[tokio::test(start_paused = true)]
async fn correct_mirrors_pass_their_checks_under_churn_and_restarts() {
    let world = start(98, Duration::from_millis(50)).await;
    let churn = world.start_churn(Duration::from_millis(2));
    let kinds = ["pods", "configmaps", "gauges.metering.weir.test"];
    for instance in [0, 1] {
        world.sim.instance(instance).restart();
        world.sim.instance(instance).delay(5);
        let before = kinds.map(|kind| count(&world, "self_checks", kind));
        let are_checked = || {
            let checks = kinds.map(|kind| count(&world, "self_checks", kind));
            checks.iter().zip(before).all(|(checks, before)| *checks >= before + 5)
        };
        world.until("checks", are_checked).await;
    }
    churn.stop(&world).await;
    assert_eq!(kinds.map(|kind| failures(&world, kind)), [0; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_large_cluster_scoped_mirror_is_checked_as_a_whole() {
    let started_at = Instant::now();
    let world = World::with(99, |settings| {
        settings.check_interval = Duration::from_millis(100);
        settings.mirrors = vec!["nodes"];
        settings.before = |sim| sim.with(|cluster| create_nodes(cluster, "filler", 1_010));
    })
    .await;
    let nodes = world.collection("nodes");
    let path = Selection::all(&nodes).path(&format!("watch=1&resourceVersion={}", world.head()));
    let watch = world.client.watch(&path).await.assert_mirrored();
    world.until("a check", || count(&world, "self_checks", "nodes") > 0).await;
    // The feed reuses that check's result for 100 times its duration.
    let timeout = TIMEOUT + 100 * started_at.elapsed();
    assert_eq!(failures(&world, "nodes"), 0);
    world.sim.instance(world.feed_instance(&nodes).await).lose_next(nodes.id);
    world.sim.with(|cluster| create_nodes(cluster, "lost", 2));
    world.until_within(timeout, "the loss is found", || failures(&world, "nodes") > 0).await;
    assert!(assert_rebuilt(&world, &nodes, watch).await.text().contains(r#""name":"lost-0""#));
}
