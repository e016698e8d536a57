//! Responses stay correct when nodes disagree about the membership, and so about which node runs a feed.

use crate::faults::{finish, watchers};
use crate::oracle::Selection;
use crate::world::World;

/// Each node discovers only its neighbor, so each expects the other to run the feed.
fn each_other(index: usize) -> Vec<usize> {
    vec![index ^ 1]
}

#[tokio::test(start_paused = true)]
async fn ds01_nodes_that_pick_each_other_as_feed_do_not_forward_in_a_loop() {
    let world = World::over_nodes(221, |settings| settings.fleet.views = Some(each_other)).await;
    let pods = world.collection("pods");
    assert_eq!(
        world.feed_lists(&pods, 0).len(),
        world.fleet().len(),
        "each node runs a feed for its neighbor"
    );
    let mark = world.mark();
    let watchers = watchers(&world, &pods).await;
    for _ in 0..5 {
        world.churn(30);
        world.wait_for_sync(&pods).await;
        world.client.get(&Selection::all(&pods).path("resourceVersion=0")).await.assert_mirrored();
    }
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
