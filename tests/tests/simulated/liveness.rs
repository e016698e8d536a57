//! The liveness rule as clients see it, in paused time: feeds that fail for ever, and an unreachable apiserver.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use weir_proxy::Pass;
use weir_shard_node::MirrorPhase;
use weir_sim::{InstanceHandle, RequestFilter, Sim, User};

use crate::client::header;
use crate::stream::{Event, WatchStream};
use crate::world::{WEIR, World};

const MAPS: &str = "/api/v1/configmaps?resourceVersion=0";
const HALF: &str = "shardSelector=shardRange(object.metadata.uid,%270x0%27,%270x8000000000000000%27)";

fn instances(sim: &Sim) -> [InstanceHandle; 2] {
    [0, 1].map(|index| sim.instance(index))
}

async fn start(seed: u64) -> World {
    let world = World::with(seed, |settings| {
        settings.mirrors = vec!["configmaps"];
        settings.has_relays = true;
    })
    .await;
    world.create("team-0", "before");
    world.wait_for_sync(&world.collection("configmaps")).await;
    world
}

/// Checks the state that the only mirror reports, and its whole seconds since contact.
#[track_caller]
fn assert_status(world: &World, phase: MirrorPhase, seconds: std::ops::Range<u64>) {
    let mirrors = world.mirrors.status();
    let [status] = &mirrors[..] else { panic!("{mirrors:?}") };
    assert!(
        status.phase == phase && seconds.contains(&status.since_contact.unwrap().as_secs()),
        "{status:?}"
    );
}

/// Breaks the feed with `fault`, and checks that an open watch ends cleanly in time and that reads pass through.
async fn assert_becomes_stale(world: &World, fault: impl Fn(&InstanceHandle)) {
    let path = format!("/api/v1/configmaps?watch=1&resourceVersion={}", world.head());
    let watch = world.client.watch(&path).await.assert_mirrored();
    for instance in instances(&world.sim) {
        fault(&instance);
        instance.cut_streams();
    }
    let broken = Instant::now();
    world.create("team-0", "missed");
    assert_eq!(watch.read_to_end().await, [Event::End]);
    assert!((10..15).contains(&broken.elapsed().as_secs()), "ended after {:?}", broken.elapsed());
    assert_eq!(world.mirrors.stale(), 1);
    assert_status(world, MirrorPhase::Stale, 10..15);
    let list = world.client.get(MAPS).await;
    assert_eq!(list.answered_by(), "passed; freshness");
    assert!(world.passed_for(Pass::StaleMirror) > 0);
    assert!(list.text().contains("\"missed\""));
    for query in ["", "&watch=1"] {
        world.client.get(&format!("{MAPS}{query}&{HALF}")).await.assert_status(429, "TooManyRequests");
    }
}

#[tokio::test(start_paused = true)]
async fn a_mirror_whose_credentials_are_rejected_passes_through_and_returns_by_itself() {
    let world = start(451).await;
    let resume = format!("/api/v1/configmaps?watch=1&resourceVersion={}", world.head());
    assert_becomes_stale(&world, |_| world.sim.with_users(|users| users.revoke(WEIR))).await;
    let mut resumed = world.client.watch(&resume).await;
    assert_eq!(resumed.answered_by(), "passed; freshness");
    assert_eq!(resumed.change().await.version.rv, world.head());
    world.sim.with_users(|users| users.set(WEIR, User::admin("weir")));
    sleep(Duration::from_secs(40)).await;
    let list = world.client.get(MAPS).await.assert_mirrored();
    assert!(list.text().contains("\"missed\"") && !list.headers.contains_key("warning"));
    assert_eq!(world.mirrors.stale(), 0);
    assert_status(&world, MirrorPhase::Ready, 0..1);
    assert_has_moved(&world, &mut resumed).await;
}

/// Checks that a watch which was passed through outlives upstream's watches, and has no pending event.
async fn assert_has_moved(world: &World, watch: &mut WatchStream) {
    for instance in instances(&world.sim) {
        instance.cut_streams();
    }
    let written = world.create("team-0", "moved");
    assert_eq!(watch.change().await.version.rv, written);
}

#[tokio::test(start_paused = true)]
async fn a_quiet_watch_moves_at_a_hidden_bookmark_and_keeps_its_timeout() {
    let world = World::with(471, |settings| settings.mirrors = Vec::new()).await;
    // The mirror cannot tell that the selector excludes this change from before its first list.
    let query = "watch=1&timeoutSeconds=200&fieldSelector=metadata.name!%3Dexcluded";
    let path = format!("/api/v1/configmaps?{query}&resourceVersion={}", world.head());
    world.create("team-0", "excluded");
    world.touch_node();
    // A consistent list advances the instance's watch cache, and so its bookmarks.
    for instance in [0, 1] {
        world.upstream(instance).get("/api/v1/configmaps").await;
    }
    let started = Instant::now();
    let mut watch = world.client.watch(&path).await;
    assert_eq!(watch.answered_by(), "passed; too old");
    sleep(Duration::from_secs(140)).await;
    assert_has_moved(&world, &mut watch).await;
    assert_eq!(watch.next_without_timeout().await, Event::End);
    assert!((200..205).contains(&started.elapsed().as_secs()), "ended after {:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn watches_that_are_accepted_and_then_fail_do_not_keep_a_mirror_live() {
    let world = start(452).await;
    let maps = world.sim.resource("configmaps").unwrap();
    assert_becomes_stale(&world, |instance| instance.fail_watches(maps, u32::MAX, 500, 0)).await;
}

#[tokio::test(start_paused = true)]
async fn an_apiserver_that_fails_its_health_checks_is_not_taken_for_down() {
    let world = start(459).await;
    let maps = world.sim.resource("configmaps").unwrap();
    assert_becomes_stale(&world, |instance| {
        instance.refuse(RequestFilter { verb: Some("get"), resource: None }, u32::MAX, 500);
        instance.fail_watches(maps, u32::MAX, 500, 0);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_long_retry_after_does_not_keep_a_mirror_live() {
    let world = start(453).await;
    let maps = world.sim.resource("configmaps").unwrap();
    assert_becomes_stale(&world, |instance| instance.fail_watches(maps, u32::MAX, 429, 30)).await;
}

#[tokio::test(start_paused = true)]
async fn while_the_apiserver_is_down_reads_go_on_with_their_age() {
    assert_warns_with_the_age(World::kill).await;
}

#[tokio::test(start_paused = true)]
async fn the_age_counts_from_the_last_sign_of_life_if_packets_are_dropped() {
    assert_warns_with_the_age(World::cut).await;
}

#[tokio::test(start_paused = true)]
async fn a_feed_leaves_a_silent_instance_before_its_mirror_is_stale() {
    let world = start(457).await;
    let path = format!("/api/v1/configmaps?watch=1&resourceVersion={}", world.head());
    let mut watch = world.client.watch(&path).await.assert_mirrored();
    world.cut(world.feed_instance(&world.collection("configmaps")).await);
    sleep(Duration::from_secs(30)).await;
    let written = world.create("team-0", "after");
    assert_eq!(watch.change().await.version.rv, written);
}

#[tokio::test(start_paused = true)]
async fn after_an_outage_a_new_informer_stays_upstream_until_the_feed_works() {
    let world = World::with(459, |settings| {
        settings.mirrors = vec!["configmaps"];
    })
    .await;
    world.sim.with_users(|users| users.revoke(WEIR));
    for instance in instances(&world.sim) {
        instance.cut_streams();
    }
    sleep(Duration::from_secs(1)).await;
    for instance in instances(&world.sim) {
        instance.freeze();
    }
    sleep(Duration::from_secs(40)).await;
    for instance in instances(&world.sim) {
        instance.thaw();
    }
    sleep(Duration::from_secs(2)).await;
    assert_status(&world, MirrorPhase::Outdated, 35..50);
    let streaming =
        "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
    let mut informer = world.client.watch(&format!("/api/v1/namespaces/team-0/configmaps?{streaming}")).await;
    assert_eq!(informer.answered_by(), "passed; freshness");
    informer.initial_lines().await;
    let written = world.create("team-0", "after");
    assert_eq!(informer.change().await.version.rv, written);
}

async fn assert_warns_with_the_age(remove_instance: fn(&World, usize)) {
    let world = start(454).await;
    assert!(!world.client.get(MAPS).await.assert_mirrored().headers.contains_key("warning"));
    remove_instance(&world, 0);
    remove_instance(&world, 1);
    sleep(Duration::from_secs(40)).await;
    let list = world.client.get(MAPS).await.assert_mirrored();
    let warning = header(&list.headers, "warning");
    let age =
        warning.strip_prefix("299 - ").and_then(|text| text.split(' ').find_map(|word| word.parse().ok()));
    assert!(age.is_some_and(|age: u32| (37..42).contains(&age)), "{warning}");
    assert_status(&world, MirrorPhase::Outdated, 37..42);
    assert_eq!(world.mirrors.stale(), 0);
}

#[tokio::test(start_paused = true)]
async fn watches_that_wait_for_a_first_list_that_fails_pass_through() {
    let world = World::with(455, |settings| settings.mirrors = Vec::new()).await;
    let maps = world.sim.resource("configmaps").unwrap();
    for instance in instances(&world.sim) {
        instance.refuse(RequestFilter::both("list", maps), u32::MAX, 500);
    }
    let mut watch = world.client.watch(&format!("{MAPS}&watch=1")).await;
    assert_eq!(watch.answered_by(), "passed; mirror is loading");
    watch.change().await;
    world.client.get(&format!("{MAPS}&watch=1&{HALF}")).await.assert_status(429, "TooManyRequests");
}

#[tokio::test(start_paused = true)]
async fn a_resource_that_a_client_invents_has_no_status() {
    let world = World::with(458, |settings| settings.mirrors = Vec::new()).await;
    world.client.get("/apis/invented.test/v1/things?watch=1").await;
    assert!(world.mirrors.state(&weir_core::MirrorId::json("invented.test", "v1", "things")).is_some());
    let _watch = world.client.watch(&format!("{MAPS}&watch=1")).await.assert_mirrored();
    assert_status(&world, MirrorPhase::Ready, 0..7);
}

#[tokio::test(start_paused = true)]
async fn a_shard_selector_gets_429_while_the_feed_cannot_start() {
    let world = World::with(456, |settings| settings.mirrors = Vec::new()).await;
    world.sim.with_users(|users| users.revoke(WEIR));
    world.client.get(&format!("{MAPS}&{HALF}")).await.assert_status(429, "TooManyRequests");
    assert_eq!(world.client.watch(&format!("{MAPS}&watch=1")).await.answered_by(), "passed; not mirrored");
}
