//! Only the apiserver can say that a resource or a permission is gone.

use std::time::Duration;

use http::StatusCode;
use tokio::time::sleep;

use crate::world::{Topology, World};

/// Loses the route for so long. The open watch must go on afterwards, without a list.
async fn lose_the_route(topology: Topology, status: StatusCode, outage: Duration) {
    let world =
        World::with(921, |settings| (settings.mirrors, settings.topology) = (vec!["configmaps"], topology))
            .await;
    let path = format!("/api/v1/configmaps?watch=1&resourceVersion={}", world.head());
    let mut watch = world.client.watch(&path).await.assert_mirrored();
    let mark = world.mark();
    for instance in 0..2 {
        world.sim.instance(instance).set_gateway_status(Some(status));
        world.sim.instance(instance).cut_streams();
    }
    sleep(outage).await;
    (0..2).for_each(|instance| world.sim.instance(instance).set_gateway_status(None));
    let written = world.create("team-0", "later");
    assert_eq!(watch.change().await.version.rv, written, "{topology:?} {status}");
    assert_eq!(world.feed_lists(&world.collection("configmaps"), mark), [], "{topology:?} {status}");
}

#[tokio::test(start_paused = true)]
async fn a_gateways_refusal_removes_no_mirror() {
    // A 403 shows no outage, so the mirror would be stale after 10 s.
    for (status, seconds) in [(StatusCode::NOT_FOUND, 20), (StatusCode::FORBIDDEN, 7), (StatusCode::GONE, 3)]
    {
        lose_the_route(Topology::OneProcess, status, Duration::from_secs(seconds)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_gateways_404_removes_no_mirror_of_shard_nodes() {
    lose_the_route(Topology::Nodes, StatusCode::NOT_FOUND, Duration::from_secs(2)).await;
}
