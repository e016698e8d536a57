//! What operators do to a full etcd: they delete all Events at once, or replace the etcd that holds them.

use std::time::Duration;

use tokio::time::sleep;

use super::{EVENTS, MANY, fill, items, loads, report_to, start, write};
use crate::world::{Topology, World};

const SECOND: Duration = Duration::from_secs(1);

/// The Events of a list at `resourceVersion=0`, which a mirror has to serve.
async fn mirrored(world: &World) -> serde_json::Value {
    world.client.get(&format!("{EVENTS}?resourceVersion=0")).await.assert_mirrored().json()["items"].take()
}

async fn stored(world: &World) -> serde_json::Value {
    world.upstream(0).get(EVENTS).await.json()["items"].take()
}

#[tokio::test(start_paused = true)]
async fn a_revision_that_deletes_over_32_mib_takes_one_list() {
    let world = start(1331, Topology::OneProcess, |settings| settings.sim.cluster.instances = 1).await;
    let events = world.collection("events");
    world.sim.with(|cluster| (0..40).for_each(|_| _ = write(cluster, "team-0", 1, 1 << 20)));
    world.wait_for_sync(&events).await;
    let mark = world.mark();
    world.sim.with(|cluster| cluster.expire(cluster.resource("events").unwrap(), MANY + 39));
    sleep(20 * SECOND).await;
    assert_eq!(items(&world.client.get(&format!("{EVENTS}?resourceVersion=0")).await.assert_mirrored()), 1);
    assert_eq!(loads(&world, mark), 1);
}

#[tokio::test(start_paused = true)]
async fn a_feed_whose_watches_keep_failing_lists_again_and_ever_more_seldom() {
    for name in ["events", "configmaps"] {
        let world = start(1332, Topology::OneProcess, |settings| settings.mirrors.push("configmaps")).await;
        let (resource, mark) = (world.sim.resource(name).unwrap(), world.mark());
        for instance in (0..2).map(|index| world.sim.instance(index)) {
            instance.fail_watches(resource, u32::MAX, 500, 0);
            instance.end_streams();
        }
        let whole = format!("/api/v1/{name}?limit=500");
        let lists = || world.since(mark).iter().filter(|line| line.uri == whole).count();
        sleep(15 * SECOND).await;
        assert_eq!(lists(), 0, "{name}: a short fault costs no list");
        sleep(25 * SECOND).await;
        assert_eq!(lists(), 1, "{name}");
        sleep(80 * SECOND).await;
        assert_eq!(lists(), 2, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_etcd_that_overtakes_the_old_one_is_noticed_within_a_minute() {
    for (topology, quiet_seconds) in
        [(Topology::OneProcess, 5), (Topology::OneProcess, 200), (Topology::Nodes, 5)]
    {
        let world = start(1333, topology, |settings| settings.before = |sim| sim.back_up()).await;
        fill(&world.sim, "team-0", 30);
        sleep(quiet_seconds * SECOND).await;
        // The mirror gets the last ten, and then has as many Events as upstream.
        world.sim.with(|cluster| {
            cluster.rewind();
            (0..40).for_each(|_| _ = write(cluster, "team-0", 2, 0));
        });
        sleep(65 * SECOND).await;
        assert_eq!(mirrored(&world).await, stored(&world).await);
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_wipe_open_watches_get_410_and_a_new_list_can_be_watched() {
    let world = start(1334, Topology::OneProcess, |settings| settings.before = |sim| sim.back_up()).await;
    fill(&world.sim, "team-0", 30);
    sleep(5 * SECOND).await;
    let watch = async |after| world.client.watch(&format!("{EVENTS}?watch=1&resourceVersion={after}")).await;
    let old = world.head();
    let mut open = watch(old).await;
    world.sim.with(weir_sim::Cluster::rewind);
    let listed = report_to(&world.sim, 1);
    sleep(65 * SECOND).await;
    assert!(open.next().await.is_expired());
    assert_eq!(mirrored(&world).await, stored(&world).await);
    let mut new = watch(listed).await.assert_mirrored();
    let written = report_to(&world.sim, 2);
    assert_eq!(new.change().await.version.rv, written);
    assert!(watch(old).await.next().await.is_expired());
}
