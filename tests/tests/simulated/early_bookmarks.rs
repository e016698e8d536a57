//! An upstream that announces a revision before its event, as kine could.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::world::{Topology, World};

const MAPS: &str = "/api/v1/namespaces/team-0/configmaps";

/// Deletes a config map so long after a catch-up has got a bookmark with the revision of that deletion. Returns how long
/// the mirror is away.
async fn delete_behind_a_bookmark(world: &World, name: &str, delay: Duration) -> Duration {
    let set_early = |is_early| {
        (0..2).for_each(|instance| world.sim.instance(instance).send_early_bookmarks(is_early));
    };
    let maps = world.collection("configmaps");
    let created = world.create("team-0", name);
    let mut watch =
        world.client.watch(&format!("{MAPS}?watch=1&resourceVersion={created}")).await.assert_mirrored();
    let announced = world.touch_node().next();
    set_early(true);
    world.get_when_mirrored(&format!("{MAPS}?resourceVersion={}", world.head())).await;
    world.mirror(&maps).reached(announced).await;
    set_early(false);
    sleep(delay).await;

    assert_eq!(world.delete("team-0", name), announced);
    let deleted = Instant::now();
    assert!(watch.next().await.is_expired(), "its client has to list again");
    let list = world.get_when_mirrored(MAPS).await;
    assert!(!list.text().contains(name), "a consistent list has the deleted object");
    deleted.elapsed()
}

async fn start(seed: u64, topology: Topology) -> World {
    World::proving(seed, |settings| (settings.mirrors, settings.topology) = (vec!["configmaps"], topology))
        .await
}

#[tokio::test(start_paused = true)]
async fn an_event_behind_a_bookmark_starts_a_new_history() {
    for topology in Topology::BOTH {
        delete_behind_a_bookmark(&start(911, topology).await, "overtaken", Duration::ZERO).await;
    }
}

/// The catch-up has ended by then, so the event is in order for the only watch that gets it.
#[tokio::test(start_paused = true)]
async fn each_late_event_of_the_main_watch_starts_a_new_history_after_a_longer_backoff() {
    let world = start(912, Topology::OneProcess).await;
    for (round, least_millis) in [500, 1_000, 2_000, 4_000].into_iter().enumerate() {
        let away =
            delete_behind_a_bookmark(&world, &format!("overtaken-{round}"), Duration::from_secs(4)).await;
        assert!(away.as_millis() >= least_millis, "{away:?} in round {round}");
    }
}
