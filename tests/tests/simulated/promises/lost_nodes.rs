//! The stall when a shard node or a zone is lost: "Failures" in `docs/guides/high-availability.md`.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{assert_seconds, timed};
use crate::nodes::restarts::feed_node;
use crate::stream::{Event, WatchStream};
use crate::world::World;

const MAPS: &str = "/api/v1/configmaps";
/// Longer than every timeout of a peer, so that the stalls include what follows the first failover.
const FAULT_TIME: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug)]
enum Loss {
    /// The process dies, and its kernel closes the connections.
    Crash,
    /// The host vanishes without closing its connections.
    Host,
    /// The hosts of one replica of each shard vanish.
    Zone,
}

/// The longest waits of a client.
#[derive(Default)]
struct Stalls {
    event: Duration,
    list: Duration,
    consistent_list: Duration,
}

/// Writes and reads during the fault. The watch must stay open, and the mirror must serve every cached list.
async fn measure(world: &World, watch: &mut WatchStream) -> Stalls {
    let end = Instant::now() + FAULT_TIME;
    let mut stalls = Stalls::default();
    while Instant::now() < end {
        let written = world.create("team-0", &format!("after-{}", world.head()));
        let cached = format!("{MAPS}?resourceVersion=0");
        let ((event, event_time), (list, list_time), (consistent, consistent_time)) = tokio::join!(
            timed(watch.change()),
            timed(world.client.get(&cached)),
            timed(world.client.get(MAPS))
        );
        assert_eq!(event.version.rv, written);
        list.assert_mirrored();
        assert!(consistent.assert_consistent().text().contains(&format!(r#""resourceVersion":"{written}""#)));
        stalls.event = stalls.event.max(event_time);
        stalls.list = stalls.list.max(list_time);
        stalls.consistent_list = stalls.consistent_list.max(consistent_time);
        sleep(Duration::from_secs(1)).await;
    }
    stalls
}

/// A world whose consistent lists take proofs, as large ones do, with an open watch of them.
async fn start(seed: u64) -> (World, WatchStream) {
    let world = World::over_nodes(seed, |settings| {
        settings.mirrors = vec!["configmaps"];
        settings.direct_reads = 0;
        // A local replica would hide the loss.
        settings.fleet.replica_bytes = Some(0);
        settings.shape.config_maps = 12;
    })
    .await;
    let path = format!("{MAPS}?watch=1&resourceVersion={}", world.head());
    let watch = world.client.watch(&path).await.assert_mirrored();
    sleep(Duration::from_secs(5)).await;
    (world, watch)
}

/// Loses each node in turn, in a world of its own.
async fn assert_stalls(loss: Loss) {
    for node in 0..4 {
        let (world, mut watch) = start(920).await;
        let (fleet, maps, mark) = (world.fleet(), world.collection("configmaps"), world.mark());
        let zone = [0, 1].map(|shard| fleet.of_shard(shard)[node % 2]);
        let lost = match loss {
            Loss::Crash | Loss::Host => &[node][..],
            Loss::Zone if node < 2 => &zone[..],
            Loss::Zone => return,
        };
        let has_feed = lost.contains(&feed_node(&world, &maps));
        let mut hangs = Vec::new();
        for &node in lost {
            match loss {
                Loss::Crash => fleet.kill(node).await,
                Loss::Host | Loss::Zone => hangs.push(fleet.hang(node)),
            }
        }
        let stalls = Box::pin(measure(&world, &mut watch)).await;
        let (event, list, consistent_list) = match (loss, has_feed) {
            (Loss::Crash, _) => (1.0, 1.0, 1.0),
            (_, false) => (2.0, 1.0, 2.0),
            (_, true) => (3.0, 1.0, 3.5),
        };
        let case = format!("{loss:?} of {lost:?}, with the feed: {has_feed}");
        assert_seconds(&format!("{case}: an event"), stalls.event, 0.0..event);
        assert_seconds(&format!("{case}: a list"), stalls.list, 0.0..list);
        assert_seconds(&format!("{case}: a consistent list"), stalls.consistent_list, 0.0..consistent_list);
        assert_eq!(world.feed_lists(&maps, mark), [], "{case}: a feed has listed again");
    }
}

#[tokio::test(start_paused = true)]
async fn a_crashed_node_stalls_no_client_for_a_second() {
    assert_stalls(Loss::Crash).await;
}

#[tokio::test(start_paused = true)]
async fn a_vanished_host_stalls_a_watch_for_less_than_three_seconds() {
    assert_stalls(Loss::Host).await;
}

#[tokio::test(start_paused = true)]
async fn a_vanished_zone_stalls_a_watch_for_less_than_three_seconds() {
    assert_stalls(Loss::Zone).await;
}

/// "Stale mirrors" in `docs/design/consistency.md`.
#[tokio::test(start_paused = true)]
async fn watches_end_within_fifteen_seconds_if_all_nodes_of_a_shard_vanish() {
    let (world, watch) = start(921).await;
    let _hangs: Vec<_> = world.fleet().of_shard(0).into_iter().map(|node| world.fleet().hang(node)).collect();
    world.create("team-0", "missed");
    let (events, took) = timed(watch.read_to_end()).await;
    assert_eq!(events, [Event::End]);
    assert_seconds("the end of the watch", took, 5.0..15.0);
    let list = world.client.get(&format!("{MAPS}?resourceVersion=0")).await;
    assert!(list.code == 200 && list.answered_by().starts_with("passed; "), "{}", list.answered_by());
}
