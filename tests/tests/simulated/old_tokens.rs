//! A pod-bound token is authenticated again once weir has made a new connection, since the apiserver may have restarted.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use weir_proxy::{RECHECK_INTERVAL, UpstreamAuthorizers};
use weir_sim::UserLookups;

use crate::client::Client;
use crate::stream::{Event, WatchStream};
use crate::world::{World, define_rbac};

const LIST: &str = "/api/v1/namespaces/team-0/configmaps?resourceVersion=0";

async fn start() -> World {
    let world = World::with(1_022, |settings| {
        settings.mirrors = vec!["configmaps", "pods"];
        settings.has_relays = true;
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

/// Closes weir's connections to some instances, whose `/readyz` shows no restart, and waits for the new connections.
async fn reconnect(world: &World, instances: &[usize]) {
    instances.iter().for_each(|instance| world.close_connections(*instance));
    poll(&world.client, 20).await;
}

async fn watch(world: &World, token: &str) -> WatchStream {
    let path = format!("/api/v1/namespaces/team-0/configmaps?watch=1&resourceVersion={}", world.head());
    world.client.with_token(token).watch(&path).await.assert_mirrored()
}

/// The reviews of pods' tokens, of both kinds.
fn reviews_since(world: &World, mark: usize) -> Vec<String> {
    let lines = world.since(mark).into_iter().filter(|line| line.user.starts_with("system:serviceaccount:"));
    lines.filter_map(|line| Some(line.uri.rsplit_once('/')?.1.to_owned())).collect()
}

/// Leaves the access reviews out, since one in 100 local decisions is cross-checked.
fn authentications_since(world: &World, mark: usize) -> usize {
    reviews_since(world, mark).iter().filter(|review| *review == "selfsubjectreviews").count()
}

#[tokio::test(start_paused = true)]
async fn a_token_is_authenticated_once_before_its_next_response() {
    // The reader of the RBAC objects is connected to one of the two.
    for instances in [&[0][..], &[1], &[0, 1]] {
        let world = start().await;
        let tokens = ["valid", "old"].map(|name| world.add_pod_with_token(name));
        let [valid, old] = tokens.each_ref().map(|token| world.client.with_token(token));
        poll(&valid, 30).await;
        poll(&old, 6).await;
        let mark = world.mark();
        poll(&old, 6).await;
        assert_eq!(authentications_since(&world, mark), 0, "{instances:?}");
        // No read follows before the reconnection, since a cross-check of it would notice the revocation.
        world.sim.with_users(|users| users.revoke(&tokens[1]));
        let mark = world.mark();
        reconnect(&world, instances).await;
        assert_eq!(reviews_since(&world, mark), [""; 0], "{instances:?}");
        assert_eq!(old.get(LIST).await.code, 401, "{instances:?}");
        poll(&valid, 10).await;
        assert_eq!(authentications_since(&world, mark), 1, "{instances:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_watch_of_a_rejected_token_ends_within_the_interval_and_others_go_on() {
    let world = start().await;
    let tokens = ["valid", "old"].map(|name| world.add_pod_with_token(name));
    poll(&world.client, 30).await;
    let opened_at = Instant::now();
    let mut valid = watch(&world, &tokens[0]).await;
    let mut old = watch(&world, &tokens[1]).await;
    poll(&world.client, 30).await;
    world.sim.with_users(|users| users.revoke(&tokens[1]));
    reconnect(&world, &[0, 1]).await;
    tokio::time::sleep_until(opened_at + RECHECK_INTERVAL + Duration::from_secs(30)).await;
    let written = world.create("team-0", "after");
    assert_eq!(old.next().await, Event::End);
    assert_eq!(valid.change().await.version.rv, written);
}

#[tokio::test(start_paused = true)]
async fn a_token_keeps_its_grace_until_a_new_connection_stands() {
    let world = start().await;
    let pod = world.client.with_token(&world.add_pod_with_token("agent"));
    poll(&pod, 30).await;
    world.refuse_new_connections(true);
    (0..2).for_each(|instance| world.close_connections(instance));
    poll(&pod, 60).await;
}

#[tokio::test(start_paused = true)]
async fn a_read_is_reviewed_or_passed_while_the_authentication_is_slow_or_rejected() {
    for lookups in [429, 500, 403].map(UserLookups::Refused).into_iter().chain([UserLookups::Held]) {
        let world = start().await;
        let pod = world.client.with_token(&world.add_pod_with_token("agent"));
        poll(&pod, 30).await;
        reconnect(&world, &[0, 1]).await;
        world.set_user_lookups(lookups);
        let response = pod.get(LIST).await;
        let expected = if lookups == UserLookups::Held { "passed; no permit" } else { "mirror" };
        assert_eq!((response.code, response.answered_by()), (200, expected), "{lookups:?}");
    }
}
