//! Requests and feeds leave an apiserver whose `/readyz` fails, but only for one that is ready.

use std::collections::BTreeSet;

use tokio::time::{Duration, Instant, interval};
use weir_sim::RequestLine;

use crate::client::{TIMEOUT, header};
use crate::faults::{assert_no_disruption, finish, watchers};
use crate::upgrades::wait_for_feed_instance;
use crate::world::{Topology, World};

async fn start(topology: Topology) -> World {
    let world = World::with(801, |settings| {
        settings.topology = topology;
        settings.mirrors = vec!["pods"];
        settings.add_readers(16);
    });
    world.await
}

/// The instances that get the passed requests of many clients.
async fn instances_in_use(world: &World) -> [bool; 2] {
    let mark = world.mark();
    for number in 0..16 {
        assert_eq!(world.client.with_token(&format!("reader-{number}")).get("/api").await.code, 200);
    }
    let requests = world.since(mark);
    [0, 1].map(|instance| requests.iter().any(|line| line.uri == "/api" && line.instance.0 == instance))
}

#[tokio::test(start_paused = true)]
async fn requests_and_feeds_leave_an_instance_that_is_not_ready() {
    for topology in Topology::BOTH {
        let world = start(topology).await;
        let pods = world.collection("pods");
        let sick = world.feed_instance(&pods).await;
        let watchers = watchers(&world, &pods).await;
        let mark = world.mark();
        world.sim.instance(sick).set_failing_check(Some("kms-providers"));
        wait_for_feed_instance(&world, &pods, 1 - sick).await;
        world.churn(50);
        let observed = finish(&world, &pods, watchers).await;
        assert_no_disruption(&world, &pods, &observed, mark);

        assert!(world.sees_instance_as(sick, "not ready") && world.sees_instance_as(1 - sick, "ready"));
        assert_eq!(instances_in_use(&world).await, [sick != 0, sick != 1], "{topology:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn without_etcd_nothing_moves_and_responses_say_that_they_may_be_old() {
    let world = start(Topology::OneProcess).await;
    let feed = world.feed_instance(&world.collection("pods")).await;
    for instance in [0, 1] {
        world.sim.instance(instance).set_failing_check(Some("etcd"));
    }
    until_warning(&world, "cannot reach etcd").await;
    let is_pod_watch = |line: &RequestLine| line.verb == "watch" && line.uri.starts_with("/api/v1/pods?");
    let watched: BTreeSet<_> =
        world.requests().into_iter().filter(is_pod_watch).map(|line| line.instance.0).collect();
    assert_eq!(watched, BTreeSet::from([feed]));

    world.sim.instance(feed).set_failing_check(None);
    world.until("an instance is ready", || world.sees_instance_as(feed, "ready")).await;
    let list = world.client.get("/api/v1/pods?resourceVersion=0").await.assert_mirrored();
    assert_eq!(header(&list.headers, "warning"), "");
}

async fn until_warning(world: &World, text: &str) {
    let deadline = Instant::now() + TIMEOUT;
    let mut ticks = interval(Duration::from_millis(200));
    loop {
        ticks.tick().await;
        let list = world
            .client
            .get("/api/v1/pods?resourceVersion=0&limit=1&labelSelector=none")
            .await
            .assert_mirrored();
        if header(&list.headers, "warning").contains(text) {
            return;
        }
        assert!(Instant::now() < deadline, "no warning");
    }
}
