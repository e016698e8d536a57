//! The liveness rule over shard nodes: feeds that fail for ever, shards without a node, and large objects.

use futures_util::future::join_all;
use weir_sim::User;

use super::restarts::feed_node;
use crate::fleet::token_of;
use crate::stream::{Event, WatchStream};
use crate::world::World;

const MAPS: &str = "/api/v1/configmaps?resourceVersion=0";
const HALF: &str = "shardSelector=shardRange(object.metadata.uid,%270x0%27,%270x8000000000000000%27)";

/// Starts a world with one token per node, and a watch that has received an event.
async fn start(seed: u64) -> (World, WatchStream) {
    let world = World::over_nodes(seed, |settings| {
        settings.mirrors = vec!["configmaps"];
        settings.fleet.has_own_tokens = true;
        settings.sim.users.extend((0..4).map(|node| (token_of(node), User::admin("weir"))));
    })
    .await;
    let path = format!("/api/v1/configmaps?watch=1&resourceVersion={}", world.head());
    let mut watch = world.client.watch(&path).await.assert_mirrored();
    world.create("team-0", "before");
    watch.change().await;
    (world, watch)
}

/// Makes the feeds of these nodes fail until their tokens are valid again.
fn revoke(world: &World, nodes: impl IntoIterator<Item = usize>) {
    world.sim.with_users(|users| nodes.into_iter().for_each(|node| users.revoke(&token_of(node))));
    world.sim.instance(0).cut_streams();
    world.sim.instance(1).cut_streams();
}

async fn assert_passes_through(world: &World, watch: WatchStream, answered_by: &str) {
    world.create("team-0", "missed");
    assert_eq!(watch.read_to_end().await.last(), Some(&Event::End));
    assert_eq!(world.mirrors.stale(), 1);
    let list = world.client.get(MAPS).await;
    assert_eq!(list.answered_by(), answered_by);
    assert!(list.text().contains("\"missed\""));
    world.client.get(&format!("{MAPS}&{HALF}")).await.assert_status(429, "TooManyRequests");
}

#[tokio::test(start_paused = true)]
async fn subscribers_leave_a_failing_feed_without_disrupting_clients() {
    let (world, mut watch) = start(221).await;
    let (maps, mark) = (world.collection("configmaps"), world.mark());
    revoke(&world, [feed_node(&world, &maps)]);
    let written = world.create("team-0", "after");
    assert_eq!(watch.change().await.version.rv, written);
    assert_eq!(world.feed_lists(&maps, mark), []);
}

#[tokio::test(start_paused = true)]
async fn without_a_working_feed_reads_pass_through_until_any_node_has_one() {
    let (world, watch) = start(222).await;
    revoke(&world, 0..world.fleet().len());
    assert_passes_through(&world, watch, "passed; freshness").await;
    let other = (feed_node(&world, &world.collection("configmaps")) + 1) % world.fleet().len();
    world.sim.with_users(|users| users.set(&token_of(other), User::admin("weir")));
    world.until("the mirror serves again", || world.mirrors.stale() == 0).await;
    assert!(world.client.get(MAPS).await.assert_mirrored().text().contains("\"missed\""));
}

#[tokio::test(start_paused = true)]
async fn without_a_node_for_a_shard_watches_end_and_reads_pass_through() {
    let (world, watch) = start(223).await;
    join_all(world.fleet().of_shard(0).into_iter().map(|node| world.fleet().kill(node))).await;
    assert_passes_through(&world, watch, "passed; mirror is loading").await;
    world.sync_informers("passed; mirror is loading").await;
}

#[tokio::test(start_paused = true)]
async fn an_object_of_nine_megabytes_is_carried_in_events_and_lists() {
    let (world, mut watch) = start(224).await;
    let text = "x".repeat(9 << 20);
    let written = world.patch("team-0", "before", &format!(r#"{{"data":{{"n":"{text}"}}}}"#));
    let seen = watch.change().await.version;
    assert!(seen.rv == written && seen.body.len() > text.len());
    world.wait_for_sync(&world.collection("configmaps")).await;
    assert!(world.client.get(MAPS).await.assert_mirrored().text().len() > text.len());
}
