//! weir answers the forwarders' health check itself, in paused time.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::sleep;
use weir_sim::{RequestFilter, Users};

use crate::client::Client;
use crate::world::{ADMIN, World};

const CHECK: &str = "/livez?exclude=etcd";
/// Passed through on the connections for reads.
const READ: &str = "/version";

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
    statuses_during(world, seconds, async || {}).await
}

/// Like [`statuses_after`], with the clients' `requests` in each second.
async fn statuses_during(world: &World, seconds: u64, requests: impl AsyncFn()) -> [u16; 3] {
    let released = forwarder(world);
    let [tokens, certificates] =
        ["tokens", "certificates"].map(|clients| released.with_header("weir-forwarder-clients", clients));
    for _ in 0..seconds {
        requests().await;
        released.get(CHECK).await;
        sleep(Duration::from_secs(1)).await;
    }
    [tokens.get(CHECK).await.code, certificates.get(CHECK).await.code, released.get(CHECK).await.code]
}

fn probes_since(world: &World, mark: usize) -> usize {
    world.since(mark).iter().filter(|line| line.uri.contains("/livez")).count()
}

fn kubelet(world: &World) -> Client {
    world.client.anonymous().with_certificate(world.pki().client("kubelet", &["system:masters"]))
}

/// The status of a write that the apiserver answers with 404.
async fn write(client: &Client) -> u16 {
    client
        .send("DELETE", "/api/v1/namespaces/team-0/configmaps/absent", Bytes::new())
        .await
        .buffer()
        .await
        .code
}

#[tokio::test(start_paused = true)]
async fn a_check_does_not_reach_the_apiserver_and_any_other_request_for_its_path_does() {
    let world = start(891).await;
    let mark = world.mark();
    assert_eq!(statuses_after(&world, 60).await, [200; 3]);
    let requests = world.since(mark);
    assert!(requests.iter().all(|line| !line.uri.ends_with(CHECK)), "{requests:#?}");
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

#[tokio::test(start_paused = true)]
async fn a_check_fails_while_its_clients_get_no_connection_although_open_connections_work() {
    for (has_certificate, expected) in [(true, [200, 503, 503]), (false, [503, 200, 200])] {
        let world = start(894).await;
        let [failing, working] = match has_certificate {
            true => [kubelet(&world), world.client.clone()],
            false => [world.client.clone(), kubelet(&world)],
        };
        // The second request of a token goes to the connections for accepted credentials.
        for _ in 0..2 {
            assert_eq!((failing.get(READ).await.code, write(&working).await), (200, 404));
        }
        world.refuse_new_connections(true);
        let requests = async || {
            assert_eq!((failing.get(READ).await.code, write(&working).await), (200, 404));
            assert_eq!(write(&failing).await, 503);
        };
        assert_eq!(statuses_during(&world, 8, requests).await, [200; 3]);
        assert_eq!(statuses_during(&world, 3, requests).await, expected);
        assert_eq!(statuses_during(&world, 60, requests).await, expected);
        assert_eq!(
            statuses_after(&world, 15).await[usize::from(has_certificate)],
            503,
            "the clients have left"
        );
        assert_eq!(statuses_after(&world, 15).await, [503; 3], "the probes for idle clients fail");
        world.refuse_new_connections(false);
        sleep(Duration::from_secs(2)).await;
        assert_eq!(statuses_after(&world, 0).await, [200; 3], "the probes go on without a check");
    }
}

#[tokio::test(start_paused = true)]
async fn checks_pass_without_probes_while_their_clients_get_responses() {
    let world = start(895).await;
    let kubelet = kubelet(&world);
    let requests = async || assert_eq!([write(&kubelet).await, write(&world.client).await], [404; 2]);
    requests().await;
    let mark = world.mark();
    assert_eq!(statuses_during(&world, 60, requests).await, [200; 3]);
    assert_eq!(probes_since(&world, mark), 0);
    assert!(world.reviews_since(mark) <= 4, "the connection for writes is replaced once in 15 s");
    world.refuse_new_connections(true);
    assert_eq!(statuses_during(&world, 60, requests).await, [200; 3]);
}

#[tokio::test(start_paused = true)]
async fn the_checks_of_idle_clients_share_one_probe_in_ten_seconds() {
    let world = start(896).await;
    let tokens = forwarder(&world).with_header("weir-forwarder-clients", "tokens");
    let mark = world.mark();
    for _ in 0..600 {
        assert_eq!(tokens.get(CHECK).await.code, 200);
        sleep(Duration::from_millis(100)).await;
    }
    let probes = probes_since(&world, mark);
    assert!((2 * 6..=2 * 7).contains(&probes), "{probes}");
}

#[tokio::test(start_paused = true)]
async fn no_check_fails_for_reviews_that_hang_or_for_a_client_that_is_refused() {
    let world = start(897).await;
    let kubelet = kubelet(&world);
    let bad = world.client.with_token("invented");
    world.hold_reviews(true);
    let failing_write = async { assert_eq!(write(&kubelet).await, 503, "no connection can be verified") };
    let checks = async {
        for _ in 0..60 {
            assert_eq!(
                statuses_during(&world, 1, async || assert_eq!(write(&bad).await, 401)).await,
                [200; 3]
            );
        }
    };
    tokio::join!(failing_write, checks);
}
