//! Consistent lists while the probed feed and the shards are on different sides of a restore.

use std::time::Duration;

use weir_core::History;
use weir_shard_node::FollowTimeouts;
use weir_sim::{RequestFilter, RequestLine};

use crate::oracle::Selection;
use crate::restores::{delay_comparisons, restore_and_overtake, with_lost_nodes};
use crate::world::{Settings, Topology, World};

/// Keeps every node at its feed, however far that lags.
fn without_failover(settings: &mut Settings) {
    let long = Duration::from_secs(600);
    settings.fleet.limits = FollowTimeouts { silent: long, behind: long, ..FollowTimeouts::default() };
    settings.fleet.replica_bytes = Some(0);
}

fn is_catch_up(line: &RequestLine) -> bool {
    line.uri.ends_with("timeoutSeconds=3")
}

/// The instances at which two feeds have opened their watches since `mark`.
async fn feed_instances(world: &World, mark: usize) -> Vec<usize> {
    let instances = || -> Vec<usize> {
        let is_watch = |line: &&RequestLine| {
            line.verb == "watch" && line.code == 200 && line.uri.contains("/nodes?") && !is_catch_up(line)
        };
        world.since(mark).iter().filter(is_watch).map(|line| line.instance.0).collect()
    };
    world.until("both feeds watch", || instances().len() >= 2).await;
    instances()
}

#[tokio::test(start_paused = true)]
async fn a_feed_that_has_not_noticed_a_restore_does_not_vouch_for_the_events_of_another() {
    let world = with_lost_nodes(241, |settings| {
        settings.topology = Topology::Nodes;
        without_failover(settings);
        settings.shards = 1;
        settings.fleet.views = Some(|node| vec![node]);
    })
    .await;
    let nodes = world.collection("nodes");
    let path = Selection::all(&nodes).path("");
    let instances = feed_instances(&world, 0).await;
    if instances[0] == instances[1] {
        // Both try the other instance, which takes only one of them.
        let mark = world.mark();
        world.sim.instance(1 - instances[0]).refuse(RequestFilter::both("watch", nodes.id), 1, 500);
        world.sim.instance(instances[0]).cut_streams();
        let instances = feed_instances(&world, mark).await;
        assert_ne!(instances[0], instances[1]);
    }
    world.get_when_mirrored(&path).await;
    world.create("team-0", "elsewhere");
    let mark = world.mark();
    let restore = async {
        let catch_up = || world.since(mark).into_iter().find(is_catch_up);
        world.until("the catch-up starts", || catch_up().is_some()).await;
        // The probed feed's watch stays open and silent, and its instance serves nothing else.
        let lost = world.sim.instance(catch_up().unwrap().instance.0);
        lost.mute(nodes.id);
        lost.refuse(RequestFilter::resource(nodes.id), u32::MAX, 500);
        delay_comparisons(&world);
        restore_and_overtake(&world);
    };
    let (list, ()) = tokio::join!(world.client.open(&path), restore);
    if list.headers["weir-answered-by"] != "passed; freshness" {
        // Only a slow machine gets here, when the bookmark has come before the restore.
        let list = list.buffer().await.assert_mirrored();
        assert!(!list.text().contains(r#""name":"new-3""#), "a mixed list by {}", list.answered_by());
    }
}

#[tokio::test(start_paused = true)]
async fn a_probe_of_the_new_history_does_not_vouch_for_a_node_that_has_the_old_one() {
    let world = World::over_nodes(242, |settings| {
        settings.direct_reads = 0;
        without_failover(settings);
        settings.mirrors = vec!["configmaps"];
        settings.shards = 1;
        settings.fleet.relayed = Some(0);
        settings.fleet.views = Some(|_| vec![1]);
    })
    .await;
    let maps = world.collection("configmaps");
    let mirror = world.mirror(&maps);
    world.sim.back_up();
    let lost = world.create("team-0", "lost");
    let statuses = || -> Vec<_> {
        mirror.shards().links().iter().filter_map(|(node, link)| Some((*node, link.status()?))).collect()
    };
    let synced = || statuses().iter().filter(|(_, status)| status.window.frontier >= lost).count();
    world.until("both nodes have the write", || synced() == 2).await;
    world.fleet().relays.cut();
    world.sim.restore();
    let relisted = || statuses().into_iter().find(|(_, status)| status.history > History::FIRST);
    world.until("the feed's node has the new history", || relisted().is_some()).await;
    // The proxy is left with the replica that lags, as if the feed's node had not reported its own yet.
    mirror.shards().remove(relisted().unwrap().0);
    let list = world.client.get(&Selection::all(&maps).path("")).await;
    assert_eq!(list.code, 200);
    assert!(!list.text().contains(r#""name":"lost""#), "the old history, by {}", list.answered_by());
}
