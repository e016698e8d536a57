//! The time for which a revoked permission lasts: "Authorization" in `docs/design/security.md`.

use std::time::Duration;

use tokio::time::sleep;
use weir_proxy::UpstreamAuthorizers;
use weir_sim::{Op, Preconditions, StoreKey};

use super::{assert_seconds, timed};
use crate::client::Client;
use crate::network::timeout;
use crate::silent_watches::{bind_bob, unbind_bob};
use crate::stream::{Event, WatchStream};
use crate::world::{BOB, Topology, World, define_rbac};

const MAPS: &str = "/api/v1/namespaces/team-0/configmaps";

/// A world in which Bob has just been allowed a list and a watch.
async fn start(topology: Topology, authorizers: UpstreamAuthorizers) -> (World, Client, WatchStream) {
    let world = World::with(922, |settings| {
        (settings.topology, settings.authorizers) = (topology, authorizers);
        (settings.mirrors, settings.before) = (vec!["configmaps"], define_rbac);
    })
    .await;
    bind_bob(&world.sim);
    // The inputs of local authorization load.
    sleep(Duration::from_secs(10)).await;
    let bob = world.client.with_token(BOB);
    let watch =
        bob.watch(&format!("{MAPS}?watch=1&resourceVersion={}", world.head())).await.assert_mirrored();
    bob.get(&format!("{MAPS}?resourceVersion=0")).await.assert_mirrored();
    (world, bob, watch)
}

/// Lists at this interval until the mirror no longer serves the client. Returns the status code that it gets then.
async fn first_refusal(client: &Client, interval: Duration) -> u16 {
    let lists = async {
        loop {
            let response = client.get(&format!("{MAPS}?resourceVersion=0")).await;
            if response.code != 200 {
                return response.code;
            }
            response.assert_mirrored();
            sleep(interval).await;
        }
    };
    timeout(Duration::from_secs(600), lists).await.expect("the permission ends")
}

#[tokio::test(start_paused = true)]
async fn a_change_of_rbac_ends_new_reads_at_once_and_a_watch_after_three() {
    for topology in Topology::BOTH {
        for authorizers in [UpstreamAuthorizers::None, UpstreamAuthorizers::Rbac] {
            let (world, bob, mut watch) = start(topology, authorizers).await;
            unbind_bob(&world.sim);
            let refusal = timed(first_refusal(&bob, Duration::from_millis(100)));
            let ((code, refused), (event, ended)) = tokio::join!(refusal, timed(watch.next()));
            assert_eq!((code, event), (403, Event::End));
            assert_seconds(&format!("{topology:?}, {authorizers:?}: the refusal"), refused, 0.0..0.3);
            assert_seconds(&format!("{topology:?}, {authorizers:?}: the end of the watch"), ended, 3.0..4.5);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn in_an_outage_a_permission_lasts_five_minutes_for_new_reads_and_an_hour_for_a_watch() {
    let (world, bob, _) = start(Topology::OneProcess, UpstreamAuthorizers::None).await;
    let path = format!("{MAPS}?watch=1&resourceVersion={}&timeoutSeconds=7200", world.head());
    let mut watch = bob.watch(&path).await.assert_mirrored();
    world.kill(0);
    world.kill(1);
    let refusal = timed(first_refusal(&bob, Duration::from_secs(1)));
    let ((code, refused), (event, ended)) = tokio::join!(refusal, timed(watch.next_without_timeout()));
    assert_eq!((code, event), (503, Event::End));
    assert_seconds("the refusal", refused, 295.0..301.5);
    assert_seconds("the end of the watch", ended, 3_590.0..3_610.0);
}

/// Opens a watch with a token, and lets 20 s pass. Then the apiserver rejects the token, which weir is not told.
async fn watch_and_revoke(world: &World, token: &str) -> WatchStream {
    let path = format!("{MAPS}?watch=1&resourceVersion={}", world.head());
    let watch = world.client.with_token(token).watch(&path).await.assert_mirrored();
    sleep(Duration::from_secs(20)).await;
    world.sim.with_users(|users| users.revoke(token));
    watch
}

#[tokio::test(start_paused = true)]
async fn a_watch_ends_within_five_seconds_of_its_tokens_expiry() {
    for authorizers in [UpstreamAuthorizers::None, UpstreamAuthorizers::Rbac] {
        let (world, ..) = start(Topology::OneProcess, authorizers).await;
        // Expiry goes by the system's clock, so the token has expired already. The apiserver accepts such a token for a minute.
        let mut watch = watch_and_revoke(&world, &world.add_pod_with_token_until("job", 1)).await;
        let (event, ended) = timed(watch.next_without_timeout()).await;
        assert_eq!(event, Event::End);
        assert_seconds(&format!("{authorizers:?}: the end of the watch"), ended, 0.0..5.5);
    }
}

#[tokio::test(start_paused = true)]
async fn under_local_authorization_a_watch_ends_within_five_seconds_of_its_accounts_deletion() {
    let (world, ..) = start(Topology::OneProcess, UpstreamAuthorizers::Rbac).await;
    let mut watch = watch_and_revoke(&world, &world.add_pod_with_token("job")).await;
    let (resource, key) =
        (world.sim.resource("serviceaccounts").unwrap(), StoreKey::new(Some("team-0"), "job"));
    world.sim.apply(Op::Delete { resource, key, only_if: Preconditions::default() }).unwrap();
    let (event, ended) = timed(watch.next_without_timeout()).await;
    assert_eq!(event, Event::End);
    assert_seconds("the end of the watch", ended, 0.0..5.5);
}
