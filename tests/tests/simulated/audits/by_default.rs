//! The default audit records a read with its user or passes it through, and needs no review for its reason.

use std::time::Duration;

use futures_util::future::join_all;
use serde_json::Value;
use tokio::time::sleep;
use weir_proxy::{DefaultAudit, UpstreamAuthorizers};
use weir_sim::{User, UserLookups};

use super::{OWN, events, wait_for_events};
use crate::client::Client;
use crate::world::{BOB, Settings, World, define_rbac};

const SECRETS: &str = "/api/v1/secrets?resourceVersion=0";

async fn start(change: impl FnOnce(&mut Settings)) -> World {
    World::with(1_023, |settings| {
        settings.mirrors = vec!["configmaps", "secrets"];
        settings.default_audit = DefaultAudit::All;
        settings.authorizers = UpstreamAuthorizers::None;
        change(settings);
    })
    .await
}

/// The user and the resource of each of exactly `count` events, in sorted order.
async fn wait_for_reads(world: &World, count: usize) -> Vec<String> {
    sleep(Duration::from_secs(1)).await;
    let read = |event: &Value| {
        let text = |path| event.pointer(path).and_then(Value::as_str).unwrap();
        format!("{} {}", text("/user/username"), text("/objectRef/resource"))
    };
    let mut reads: Vec<_> = wait_for_events(world, count).await.iter().map(read).collect();
    reads.sort();
    reads
}

fn lookups_since(world: &World, mark: usize) -> usize {
    world.since(mark).iter().filter(|line| line.uri.ends_with("/selfsubjectreviews")).count()
}

fn client_of(world: &World, token: &str, user: User) -> Client {
    world.sim.with_users(|users| users.set(token, user));
    world.client.with_token(token)
}

#[tokio::test(start_paused = true)]
async fn the_default_covers_secrets_or_all_resources() {
    for (default, expected) in [
        (DefaultAudit::Off, &[][..]),
        (DefaultAudit::Secrets, &["admin secrets"]),
        (DefaultAudit::All, &["admin configmaps", "admin secrets"]),
    ] {
        let world = start(|settings| settings.default_audit = default).await;
        world.client.get(OWN).await.assert_mirrored();
        world.client.get(SECRETS).await.assert_mirrored();
        assert_eq!(wait_for_reads(&world, expected.len()).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_users_of_nodes_and_kube_proxy_are_left_out_and_not_for_secrets() {
    const ACCOUNT: &str = "system:serviceaccount:kube-system:kube-proxy";
    let world = start(|settings| settings.has_certificates = true).await;
    let certificate = world.pki().client("system:node:a", &["system:nodes", "system:masters"]);
    let agents = [
        world.client.anonymous().with_certificate(certificate),
        client_of(&world, "first", User::admin("system:kube-proxy")),
        client_of(&world, "second", User::admin(ACCOUNT)),
    ];
    for agent in &agents {
        for path in [OWN, SECRETS, OWN] {
            agent.get(path).await.assert_mirrored();
        }
    }
    // The subject of this JWT is `system:kube-proxy`.
    let impostor = client_of(&world, "e30.eyJzdWIiOiJzeXN0ZW06a3ViZS1wcm94eSJ9.c2ln", User::admin("eve"));
    impostor.with_header("user-agent", "kube-proxy/v1.37.0").get(OWN).await.assert_mirrored();
    let account = format!("{ACCOUNT} secrets");
    let expected = ["eve configmaps", "system:kube-proxy secrets", "system:node:a secrets", &account];
    assert_eq!(wait_for_reads(&world, 4).await, expected);
}

#[tokio::test(start_paused = true)]
async fn a_token_is_looked_up_once_and_a_watch_keeps_the_order_of_its_events() {
    let world = start(|_| {}).await;
    let bob = world.client.with_token(BOB);
    let mark = world.mark();
    let watch = format!("{OWN}&watch=1&timeoutSeconds=1");
    bob.watch(&watch).await.assert_mirrored().read_to_end().await;
    for _ in 0..3 {
        for response in join_all((0..10).map(|_| bob.get(OWN))).await {
            response.assert_mirrored();
        }
        sleep(Duration::from_secs(100)).await;
    }
    assert_eq!(wait_for_reads(&world, 32).await, ["bob configmaps"; 32]);
    assert_eq!(lookups_since(&world, mark), 1);
    let events = events(&world);
    assert_eq!([&events[0]["stage"], &events[1]["stage"]], ["ResponseStarted", "ResponseComplete"]);
}

#[tokio::test(start_paused = true)]
async fn a_read_that_is_allowed_locally_needs_no_review() {
    let world = start(|settings| {
        settings.authorizers = UpstreamAuthorizers::Rbac;
        settings.has_certificates = true;
        settings.before = define_rbac;
    })
    .await;
    sleep(Duration::from_secs(2)).await;
    let carol = world.client.anonymous().with_certificate(world.pki().client("carol", &["system:masters"]));
    for path in [OWN, SECRETS] {
        carol.get(path).await.assert_mirrored();
    }
    assert_eq!(wait_for_reads(&world, 2).await, ["carol configmaps", "carol secrets"]);
    assert_eq!(world.metric(r#"weir_local_decisions_total{result="allowed"}"#), 2.0);
}

#[tokio::test(start_paused = true)]
async fn a_read_is_passed_through_until_its_user_is_named() {
    for lookups in [403, 429, 500].map(UserLookups::Refused).into_iter().chain([UserLookups::Held]) {
        let world = start(|_| {}).await;
        world.set_user_lookups(lookups);
        for path in [OWN, SECRETS] {
            let passed = world.client.get(path).await;
            assert_eq!((passed.code, passed.answered_by()), (200, "passed; audit"), "{lookups:?}");
        }
        world.set_user_lookups(UserLookups::Served);
        sleep(Duration::from_secs(6)).await;
        world.client.get(OWN).await.assert_mirrored();
        assert_eq!(wait_for_reads(&world, 1).await, ["admin configmaps"], "{lookups:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_forbidden_lookup_is_not_repeated_for_each_read() {
    let world = start(|_| {}).await;
    world.set_user_lookups(UserLookups::Refused(403));
    let mark = world.mark();
    for _ in 0..20 {
        assert_eq!(world.client.get(OWN).await.answered_by(), "passed; audit");
    }
    assert_eq!(lookups_since(&world, mark), 1);
}

#[tokio::test(start_paused = true)]
async fn a_known_user_reads_on_while_lookups_fail_or_hang_and_in_an_outage() {
    for lookups in [UserLookups::Refused(500), UserLookups::Held] {
        let world = start(|_| {}).await;
        world.client.get(OWN).await.assert_mirrored();
        sleep(Duration::from_secs(700)).await;
        world.set_user_lookups(lookups);
        world.client.get(OWN).await.assert_mirrored();
        world.kill(0);
        world.kill(1);
        sleep(Duration::from_secs(60)).await;
        world.client.get(OWN).await.assert_mirrored();
        assert_eq!(wait_for_reads(&world, 3).await, ["admin configmaps"; 3], "{lookups:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn lookups_that_hang_delay_no_review() {
    let world = start(|_| {}).await;
    world.client.get(OWN).await.assert_mirrored();
    world.set_user_lookups(UserLookups::Held);
    // One client may have 64 reviews in flight, and tokens that are new to the apiserver 128 together.
    let clients: Vec<_> =
        (0..300).map(|n| client_of(&world, &format!("new-{n}"), User::admin("new"))).collect();
    for response in join_all(clients.iter().map(|client| client.get(OWN))).await {
        assert_eq!((response.code, response.answered_by()), (200, "passed; audit"));
    }
    world.client.get(SECRETS).await.assert_mirrored();
}

#[tokio::test(start_paused = true)]
async fn while_the_sink_is_down_audited_reads_are_passed_without_a_limit_and_others_are_served() {
    let world = start(|settings| settings.fallback_watches = 1).await;
    std::fs::remove_dir_all(world.audit_log().parent().unwrap()).unwrap();
    world.client.get(OWN).await.assert_mirrored();
    world.until("the sink is down", || world.metric(r#"weir_audit_up{sink="file"}"#) == 0.0).await;
    let mut watches = Vec::new();
    for resource in ["secrets", "configmaps"].repeat(2) {
        let path = format!("/api/v1/{resource}?watch=1&resourceVersion={}", world.head());
        let watch = world.client.watch(&path).await;
        assert_eq!(watch.answered_by(), "passed; audit");
        watches.push(watch);
    }
    client_of(&world, "proxy", User::admin("system:kube-proxy")).get(OWN).await.assert_mirrored();
    std::fs::create_dir(world.audit_log().parent().unwrap()).unwrap();
    assert_eq!(wait_for_reads(&world, 1).await, ["admin configmaps"]);
}
