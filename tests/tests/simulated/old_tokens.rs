//! After a restart of the apiservers, pod-bound tokens are authenticated again, and work until then.

use std::time::Duration;

use tokio::time::sleep;
use weir_proxy::UpstreamAuthorizers;
use weir_sim::{RequestFilter, RequestLine};

use crate::client::Client;
use crate::stream::{Event, WatchStream};
use crate::world::{World, define_rbac};

const LIST: &str = "/api/v1/namespaces/team-0/configmaps?resourceVersion=0";

async fn start() -> World {
    let world = World::with(1_022, |settings| {
        settings.mirrors = vec!["configmaps", "pods"];
        settings.before = define_rbac;
        settings.authorizers = UpstreamAuthorizers::Rbac;
    })
    .await;
    sleep(Duration::from_secs(10)).await;
    world
}

/// Lists twice a second, which keeps the inputs of the local authorizer current.
async fn poll(client: &Client, seconds: u64) {
    for _ in 0..2 * seconds {
        client.get(LIST).await.assert_mirrored();
        sleep(Duration::from_millis(500)).await;
    }
}

/// Lets `/readyz` of both instances show a start, and returns when that ends.
async fn restart(world: &World) {
    let set_check = |check| (0..2).for_each(|index| world.sim.instance(index).set_failing_check(check));
    set_check(Some("poststarthook/start-informers"));
    poll(&world.client, 5).await;
    set_check(None);
}

async fn watch(world: &World, token: &str) -> WatchStream {
    let path = format!("/api/v1/namespaces/team-0/configmaps?watch=1&resourceVersion={}", world.head());
    world.client.with_token(token).watch(&path).await.assert_mirrored()
}

/// The attempts to authenticate pods' tokens.
fn checks_since(world: &World, mark: usize) -> usize {
    let lines = world.since(mark);
    lines.iter().filter(|line| line.uri.ends_with("/selfsubjectreviews") && line.user != "admin").count()
}

#[tokio::test(start_paused = true)]
async fn the_tokens_of_open_watches_are_checked_once_and_within_the_rate() {
    const PODS: usize = 60;
    let world = start().await;
    let tokens: Vec<_> = (0..PODS).map(|number| world.add_pod_with_token(&format!("p{number}"))).collect();
    let mut watches = Vec::new();
    for token in &tokens {
        watches.push(watch(&world, token).await);
    }
    poll(&world.client, 30).await;
    world.sim.with_users(|users| users.revoke(&tokens[0]));
    let start = world.mark();
    restart(&world).await;
    assert_eq!(checks_since(&world, start), 0);
    for _ in 0..20 {
        let mark = world.mark();
        sleep(Duration::from_secs(1)).await;
        assert!(checks_since(&world, mark) <= 12 + 12, "the burst and the rate");
    }
    // The instances may be seen to be back on either side of a round.
    assert!((PODS..2 * PODS).contains(&checks_since(&world, start)), "{}", checks_since(&world, start));
    let mark = world.mark();
    poll(&world.client, 30).await;
    assert_eq!(checks_since(&world, mark), 0);
    let written = world.create("team-0", "after");
    assert_eq!(watches[0].next().await, Event::End);
    for watch in &mut watches[1..] {
        assert_eq!(watch.change().await.version.rv, written);
    }
}

#[tokio::test(start_paused = true)]
async fn a_token_without_a_watch_is_checked_after_its_next_request() {
    let world = start().await;
    let token = world.add_pod_with_token("poller");
    let pod = world.client.with_token(&token);
    poll(&pod, 30).await;
    world.sim.with_users(|users| users.revoke(&token));
    restart(&world).await;
    poll(&world.client, 5).await;
    pod.get(LIST).await.assert_mirrored();
    sleep(Duration::from_millis(100)).await;
    assert_eq!(pod.get(LIST).await.code, 401);
}

#[tokio::test(start_paused = true)]
async fn a_token_works_while_its_check_is_slow_or_rejected() {
    for rejection in [None, Some(429), Some(500), Some(403)] {
        let world = start().await;
        let token = world.add_pod_with_token("agent");
        let pod = world.client.with_token(&token);
        poll(&pod, 30).await;
        let mut open = watch(&world, &token).await;
        restart(&world).await;
        let mark = world.mark();
        match rejection {
            None => world.hold_reviews(true),
            Some(code) => (0..2).for_each(|index| {
                world.sim.instance(index).refuse(RequestFilter::verb("create"), 1, code);
            }),
        }
        poll(&pod, 8).await;
        world.hold_reviews(false);
        let written = world.create("team-0", "after");
        assert_eq!(open.change().await.version.rv, written, "{rejection:?}");
        poll(&pod, 2).await;
        assert!(checks_since(&world, mark) > 0, "{rejection:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn one_probe_without_a_response_is_no_restart() {
    let world = start().await;
    let _open = watch(&world, &world.add_pod_with_token("agent")).await;
    poll(&world.client, 30).await;
    let mark = world.mark();
    // A frozen instance still answers pings. Behind a cut link, the connection would end before the probe times out.
    world.sim.instance(0).freeze();
    world.until("a probe times out", || world.sees_instance_as(0, "not ready")).await;
    world.sim.instance(0).thaw();
    poll(&world.client, 30).await;
    assert!(world.sees_instance_as(0, "ready"));
    assert_eq!(checks_since(&world, mark), 0);
}

#[tokio::test(start_paused = true)]
async fn a_check_that_gets_403_keeps_the_authentication_and_is_repeated() {
    let world = start().await;
    let mut open = watch(&world, &world.add_pod_with_token("agent")).await;
    poll(&world.client, 30).await;
    restart(&world).await;
    let mark = world.mark();
    for index in 0..2 {
        world.sim.instance(index).refuse(RequestFilter::verb("create"), 3, 403);
    }
    sleep(Duration::from_secs(60)).await;
    let is_pods = |line: &RequestLine| line.uri.ends_with("reviews") && line.user != "admin";
    let reviews: Vec<_> = world.since(mark).into_iter().filter(is_pods).collect();
    assert!(reviews.iter().all(|line| line.uri.ends_with("/selfsubjectreviews")), "{reviews:#?}");
    assert_eq!(reviews.iter().map(|line| line.code).collect::<Vec<_>>(), [403, 403, 403, 201]);
    let written = world.create("team-0", "after");
    assert_eq!(open.change().await.version.rv, written);
}
