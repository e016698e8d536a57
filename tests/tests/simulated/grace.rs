//! An earlier allow shows a caller nothing that is much newer, and does not outlive a revocation that weir has seen.

use std::time::Duration;

use tokio::time::sleep;
use weir_proxy::{Pass, UpstreamAuthorizers};
use weir_sim::User;

use crate::client::Client;
use crate::nodes::restarts::feed_node;
use crate::silent_watches::{bind_bob, unbind_bob};
use crate::stream::{Event, WatchStream};
use crate::world::{BOB, Settings, Topology, World, define_rbac};

const MAPS: &str = "/api/v1/namespaces/team-0/configmaps";
const LIST: &str = "/api/v1/namespaces/team-0/configmaps?resourceVersion=0";

async fn wait(seconds: u64) {
    sleep(Duration::from_secs(seconds)).await;
}

async fn start(authorizers: UpstreamAuthorizers, change: impl FnOnce(&mut Settings)) -> World {
    let world = World::with(1_021, |settings| {
        settings.mirrors = vec!["configmaps", "pods"];
        settings.before = define_rbac;
        settings.authorizers = authorizers;
        change(settings);
    })
    .await;
    bind_bob(&world.sim);
    // The inputs of local authorization load.
    wait(10).await;
    world
}

/// A world whose proxy can lose the apiservers while its shard nodes keep them.
async fn start_with_direct_nodes(authorizers: UpstreamAuthorizers) -> World {
    let change = |settings: &mut Settings| {
        settings.topology = Topology::Nodes;
        settings.has_relays = true;
        settings.has_direct_nodes = true;
    };
    start(authorizers, change).await
}

fn cut_off(world: &World) {
    world.cut(0);
    world.cut(1);
}

fn stop_apiservers(world: &World) {
    world.kill(0);
    world.kill(1);
}

async fn create(world: &World, name: &str) {
    world.create("team-0", name);
    world.wait_for_sync(&world.collection("configmaps")).await;
}

fn watch_path(world: &World) -> String {
    let newest = world.mirror(&world.collection("configmaps")).newest().unwrap();
    format!("{MAPS}?watch=1&resourceVersion={newest}")
}

async fn watch(world: &World, client: &Client) -> WatchStream {
    client.watch(&watch_path(world)).await.assert_mirrored()
}

/// Whether weir refuses a read because of the age of its allow.
async fn is_refused(world: &World, client: &Client, path: &str) -> bool {
    let before = world.passed_for(Pass::OldAllow);
    // The request that is passed through may hang.
    let response = tokio::time::timeout(Duration::from_secs(19), client.open(path)).await;
    let has_failed = response.ok().is_none_or(|response| matches!(response.code, 429 | 503 | 504));
    wait(1).await;
    has_failed && world.passed_for(Pass::OldAllow) > before
}

#[tokio::test(start_paused = true)]
async fn a_proxy_that_is_cut_off_shows_changes_for_15_seconds_after_an_allow() {
    for authorizers in [UpstreamAuthorizers::None, UpstreamAuthorizers::Rbac] {
        let world = start_with_direct_nodes(authorizers).await;
        let bob = world.client.with_token(BOB);
        let get = format!("{MAPS}/settings-0?resourceVersion=0");
        bob.get(&get).await.assert_mirrored();
        bob.get(LIST).await.assert_mirrored();
        drop(watch(&world, &bob).await);
        cut_off(&world);
        unbind_bob(&world.sim);
        wait(6).await;
        create(&world, "early").await;
        assert!(bob.get(LIST).await.assert_mirrored().text().contains("early"), "{authorizers:?}");
        wait(10).await;
        create(&world, "late").await;
        for path in [LIST, &get, &watch_path(&world)] {
            assert!(is_refused(&world, &bob, path).await, "{authorizers:?} {path}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_shows_a_revoked_token_nothing_that_was_written_since() {
    for authorizers in [UpstreamAuthorizers::None, UpstreamAuthorizers::Rbac] {
        let world = start(authorizers, |_| {}).await;
        let bob = world.client.with_token(BOB);
        keep_rules_current(&world, &bob, 5).await;
        world.sim.with_users(|users| users.revoke(BOB));
        keep_rules_current(&world, &world.client, 16).await;
        create(&world, "late").await;
        stop_apiservers(&world);
        assert!(is_refused(&world, &bob, LIST).await, "{authorizers:?}");
        world.client.get(LIST).await.assert_mirrored();
    }
}

#[tokio::test(start_paused = true)]
async fn an_open_watch_goes_on_at_a_proxy_that_is_cut_off() {
    let world = start_with_direct_nodes(UpstreamAuthorizers::None).await;
    let bob = world.client.with_token(BOB);
    bob.get(LIST).await.assert_mirrored();
    let mut open = watch(&world, &bob).await;
    cut_off(&world);
    for name in ["first", "second"] {
        wait(60).await;
        let written = world.create("team-0", name);
        assert_eq!(open.change().await.version.rv, written);
        assert!(bob.get(LIST).await.assert_mirrored().text().contains(name), "its watch has shown as much");
    }
}

#[tokio::test(start_paused = true)]
async fn a_revoked_client_cannot_renew_its_way_through_the_grace() {
    for authorizers in [UpstreamAuthorizers::None, UpstreamAuthorizers::Rbac] {
        for closes_first in [true, false] {
            let world = start_with_direct_nodes(authorizers).await;
            let bob = world.client.with_token(BOB);
            let mut open = watch(&world, &bob).await;
            cut_off(&world);
            unbind_bob(&world.sim);
            for _ in 0..6 {
                wait(8).await;
                let previous = (!closes_first).then_some(open);
                open = watch(&world, &bob).await;
                drop(previous);
            }
            create(&world, "late").await;
            assert_eq!(open.next().await, Event::End, "{authorizers:?} {closes_first}");
            assert!(is_refused(&world, &bob, &watch_path(&world)).await, "{authorizers:?} {closes_first}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_from_the_grace_goes_on_after_the_outage_if_its_caller_is_still_allowed() {
    for authorizers in [UpstreamAuthorizers::None, UpstreamAuthorizers::Rbac] {
        let world = start_with_direct_nodes(authorizers).await;
        let clients = [world.client.clone(), world.client.with_token(BOB)];
        for client in &clients {
            drop(watch(&world, client).await);
        }
        cut_off(&world);
        wait(30).await;
        let mut allowed = watch(&world, &clients[0]).await;
        let mut revoked = watch(&world, &clients[1]).await;
        world.sim.with_users(|users| users.revoke(BOB));
        // The mirror has the change before the proxy can send a review.
        let written = world.create("team-0", "first");
        wait(2).await;
        world.heal(0);
        world.heal(1);
        assert_eq!(allowed.change().await.version.rv, written, "{authorizers:?}");
        assert_eq!(revoked.next().await, Event::End, "{authorizers:?}");

        cut_off(&world);
        wait(60).await;
        let written = world.create("team-0", "second");
        assert_eq!(allowed.change().await.version.rv, written, "it is an open watch like any other");
    }
}

/// The selector of the first half of all uids.
const HALF: &str = "shardSelector=shardRange(object.metadata.uid,%270x0%27,%270x8000000000000000%27)";

#[tokio::test(start_paused = true)]
async fn a_watch_of_a_shard_is_renewed_through_an_outage() {
    let world = start_with_direct_nodes(UpstreamAuthorizers::None).await;
    let bob = world.client.with_token(BOB);
    let path = format!("{}&{HALF}&allowWatchBookmarks=true", watch_path(&world));
    let mut open = bob.watch(&path).await.assert_mirrored();
    stop_apiservers(&world);
    for _ in 0..3 {
        wait(20).await;
        drop(open);
        open = bob.watch(&path).await.assert_mirrored();
    }
    wait(60).await;
    assert!(matches!(open.next().await, Event::Bookmark { .. }));
}

#[tokio::test(start_paused = true)]
async fn a_shard_shows_nothing_new_while_another_holds_back_the_mirror() {
    let world = start_with_direct_nodes(UpstreamAuthorizers::None).await;
    let bob = world.client.with_token(BOB);
    let list = format!("{LIST}&{HALF}");
    let path = format!("{}&{HALF}", watch_path(&world));
    let mut allowed = world.client.watch(&path).await.assert_mirrored();
    drop(bob.watch(&path).await.assert_mirrored());
    bob.get(&list).await.assert_mirrored();
    cut_off(&world);
    wait(20).await;
    let mut late = bob.watch(&path).await.assert_mirrored();
    let feed = feed_node(&world, &world.collection("configmaps"));
    let other_shard =
        [2, 3].map(|shard| world.fleet().of_shard(shard)).into_iter().find(|nodes| !nodes.contains(&feed));
    let _hangs: Vec<_> = other_shard.unwrap().into_iter().map(|node| world.fleet().hang(node)).collect();
    for number in 0..20 {
        world.create("team-0", &format!("late-{number}"));
    }
    allowed.change().await;
    assert!(!bob.get(&list).await.text().contains("late-"));
    assert_eq!(late.next().await, Event::End);
}

#[tokio::test(start_paused = true)]
async fn a_watch_with_a_review_of_four_minutes_ago_is_renewed_through_an_outage() {
    for topology in Topology::BOTH {
        let world = start(UpstreamAuthorizers::None, |settings| settings.topology = topology).await;
        let bob = world.client.with_token(BOB);
        let mut open = watch(&world, &bob).await;
        wait(5).await;
        let mark = world.mark();
        wait(235).await;
        assert_eq!(world.reviews_since(mark), 0, "{topology:?}");
        create(&world, "last").await;
        stop_apiservers(&world);
        // A client that backs off comes over 15 s after its last allow.
        for pause in [0, 1, 30] {
            wait(5).await;
            drop(open);
            wait(pause).await;
            open = watch(&world, &bob).await;
        }
    }
}

/// Lists often enough for the local authorizer to keep its inputs current.
async fn keep_rules_current(world: &World, client: &Client, seconds: u64) {
    for _ in 0..2 * seconds {
        client.get(LIST).await.assert_mirrored();
        world.touch_node();
        sleep(Duration::from_millis(500)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_poller_keeps_its_grace_only_by_current_local_rules() {
    for authorizers in [UpstreamAuthorizers::None, UpstreamAuthorizers::Rbac] {
        let world = start(authorizers, |settings| settings.has_certificates = true).await;
        let pod = world.client.with_token(&world.add_pod_with_token("agent"));
        let certificate = world.client.anonymous().with_certificate(world.pki().client("bob", &[]));
        keep_rules_current(&world, &pod, 30).await;
        certificate.get(LIST).await.assert_mirrored();
        keep_rules_current(&world, &world.client, 60).await;
        create(&world, "last").await;
        stop_apiservers(&world);
        wait(30).await;
        for poller in [&pod, &certificate] {
            if authorizers == UpstreamAuthorizers::None {
                assert!(is_refused(&world, poller, LIST).await);
            } else {
                assert!(poller.get(LIST).await.assert_mirrored().text().contains("last"));
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_cached_allow_ends_with_a_binding_and_others_stay() {
    let world = start(UpstreamAuthorizers::None, |_| {}).await;
    world.sim.with_users(|users| users.set("carol", User::admin("carol")));
    let [bob, carol] = [BOB, "carol"].map(|token| world.client.with_token(token));
    let elsewhere = "/api/v1/namespaces/team-1/configmaps?resourceVersion=0";
    bob.get(LIST).await.assert_mirrored();
    carol.get(elsewhere).await.assert_mirrored();
    unbind_bob(&world.sim);
    sleep(Duration::from_millis(100)).await;
    let mark = world.mark();
    carol.get(elsewhere).await.assert_mirrored();
    assert_eq!(world.reviews_since(mark), 0);
    let refusal = bob.get(LIST).await;
    assert_eq!((refusal.code, refusal.answered_by()), (403, "passed; no permit"));
}
