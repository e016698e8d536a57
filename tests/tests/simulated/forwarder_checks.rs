//! weir answers the forwarders' health check itself, in paused time.

use std::time::Duration;

use tokio::time::sleep;
use weir_sim::{RequestFilter, Users};

use crate::client::Client;
use crate::world::{ADMIN, World};

const CHECK: &str = "/livez?exclude=etcd";

async fn start(seed: u64) -> World {
    World::with(seed, |settings| {
        settings.mirrors = vec!["configmaps"];
        settings.has_certificates = true;
        settings.has_relays = true;
    })
    .await
}

fn forwarder(world: &World) -> Client {
    world.client.anonymous().without_header("user-agent")
}

/// The statuses for a forwarder of tokens, of certificates, and of the last release, after checking for so many seconds.
async fn statuses_after(world: &World, seconds: u64) -> [u16; 3] {
    let released = forwarder(world);
    let [tokens, certificates] =
        ["tokens", "certificates"].map(|clients| released.with_header("weir-forwarder-clients", clients));
    for _ in 0..seconds {
        released.get(CHECK).await;
        sleep(Duration::from_secs(1)).await;
    }
    [tokens.get(CHECK).await.code, certificates.get(CHECK).await.code, released.get(CHECK).await.code]
}

#[tokio::test(start_paused = true)]
async fn a_check_does_not_reach_the_apiserver_and_any_other_request_for_its_path_does() {
    let world = start(891).await;
    let mark = world.mark();
    assert_eq!(statuses_after(&world, 60).await, [200; 3]);
    let requests = world.since(mark);
    assert!(requests.iter().all(|line| !line.uri.starts_with("/livez")), "{requests:#?}");
    let reviews = requests.iter().filter(|line| line.uri.ends_with("selfsubjectreviews")).count();
    assert!(reviews <= 2 * 7, "each instance is asked about the certificate once in 10 s: {reviews}");

    let forwarder = forwarder(&world);
    for (client, path) in [
        (world.client.anonymous(), CHECK),
        (forwarder.with_token(ADMIN), CHECK),
        (forwarder.with_certificate(world.pki().client("bob", &[])), CHECK),
        (forwarder.clone(), "/livez"),
        (forwarder.clone(), "/livez?exclude=etcd&verbose"),
    ] {
        assert!(client.get(path).await.answered_by().starts_with("passed"), "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_check_fails_once_no_apiserver_has_responded_for_ten_seconds_and_not_for_errors() {
    let world = start(892).await;
    for instance in [0, 1] {
        world.sim.instance(instance).refuse(RequestFilter::default(), u32::MAX, 429);
        world.sim.instance(instance).set_failing_check(Some("etcd"));
    }
    assert_eq!(statuses_after(&world, 30).await, [200; 3]);
    world.cut(0);
    assert_eq!(statuses_after(&world, 30).await, [200; 3]);
    world.cut(1);
    assert_eq!(statuses_after(&world, 2).await, [200; 3]);
    assert_eq!(statuses_after(&world, 9).await, [503; 3]);
    assert_eq!(statuses_after(&world, 200).await, [503; 3]);
    world.heal(1);
    assert_eq!(statuses_after(&world, 2).await, [200; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_rejected_certificate_fails_the_checks_of_its_clients_until_it_is_accepted_again() {
    let world = start(893).await;
    assert_eq!(statuses_after(&world, 2).await, [200; 3]);
    world.sim.with_users(Users::distrust_front_proxies);
    assert_eq!(statuses_after(&world, 12).await, [200, 502, 503]);

    // Three checks of four attempts each.
    for instance in [0, 1] {
        world.sim.instance(instance).refuse(RequestFilter::verb("create"), 12, 429);
    }
    world.sim.with_users(|users| users.trust_front_proxy(&world.pki().front));
    assert_eq!(statuses_after(&world, 22).await, [200, 502, 503], "a 429 keeps the verdict");
    assert_eq!(statuses_after(&world, 22).await, [200; 3]);
}
