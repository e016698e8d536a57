//! The default audit records reads without delaying them, and without a review for their reason.

use std::time::Duration;

use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::time::sleep;
use weir_proxy::{DefaultAudit, UpstreamAuthorizers};
use weir_sim::{RequestFilter, User};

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
        // The first read of a token precedes its lookup.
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

/// Lists twice, and lets `fault` hit the lookup that follows the first list's review.
async fn list_with_fault(world: &World, path: &str, fault: impl FnOnce()) -> String {
    // This read is passed through, so it only caches an allow.
    let passed = world.client.get(&format!("{path}&resourceVersionMatch=Exact").replace("=0", "=1")).await;
    assert!(!passed.is_mirrored(), "{}", passed.text());
    fault();
    world.client.get(path).await.assert_mirrored();
    sleep(Duration::from_millis(100)).await;
    world.client.get(path).await.answered_by().to_owned()
}

fn refuse_reviews(world: &World, times: u32, code: u16) {
    (0..2).for_each(|index| world.sim.instance(index).refuse(RequestFilter::verb("create"), times, code));
}

#[tokio::test(start_paused = true)]
async fn events_wait_for_a_slow_or_rejected_lookup_and_reads_do_not() {
    for rejection in [None, Some(429), Some(500)] {
        let world = start(|_| {}).await;
        let fault = || match rejection {
            None => world.hold_reviews(true),
            Some(code) => refuse_reviews(&world, 2, code),
        };
        assert_eq!(list_with_fault(&world, SECRETS, fault).await, "mirror", "{rejection:?}");
        assert!(events(&world).is_empty(), "{rejection:?}");
        world.hold_reviews(false);
        assert_eq!(wait_for_reads(&world, 2).await, ["admin secrets"; 2], "{rejection:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn events_are_written_without_a_user_after_a_minute_of_failed_lookups() {
    let world = start(|_| {}).await;
    let mark = world.mark();
    assert_eq!(list_with_fault(&world, OWN, || refuse_reviews(&world, u32::MAX, 429)).await, "mirror");
    sleep(Duration::from_secs(60)).await;
    assert_eq!(wait_for_events(&world, 2).await[0]["user"], json!({"username": ""}));
    assert!(lookups_since(&world, mark) < 10);
}

#[tokio::test(start_paused = true)]
async fn secrets_are_passed_through_once_the_lookup_is_forbidden() {
    for (path, answered_by, count) in [(OWN, "mirror", 2), (SECRETS, "passed; audit", 1)] {
        let world = start(|_| {}).await;
        let mark = world.mark();
        assert_eq!(list_with_fault(&world, path, || refuse_reviews(&world, 1, 403)).await, answered_by);
        assert_eq!(wait_for_events(&world, count).await[0]["user"], json!({"username": ""}));
        assert_eq!(lookups_since(&world, mark), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_lookup_is_repeated_after_a_minute() {
    let world = start(|_| {}).await;
    list_with_fault(&world, OWN, || refuse_reviews(&world, 1, 403)).await;
    sleep(Duration::from_secs(60)).await;
    world.client.get(OWN).await.assert_mirrored();
    assert_eq!(wait_for_reads(&world, 3).await, [" configmaps", " configmaps", "admin configmaps"]);
    world.client.get(SECRETS).await.assert_mirrored();
}

#[tokio::test(start_paused = true)]
async fn a_reader_of_secrets_alone_returns_to_the_mirror_a_minute_after_a_refusal() {
    let world = start(|_| {}).await;
    list_with_fault(&world, SECRETS, || refuse_reviews(&world, 1, 403)).await;
    sleep(Duration::from_secs(60)).await;
    assert_eq!(world.client.get(SECRETS).await.answered_by(), "passed; audit");
    sleep(Duration::from_secs(1)).await;
    world.client.get(SECRETS).await.assert_mirrored();
}

#[tokio::test(start_paused = true)]
async fn while_the_sink_is_down_secrets_are_passed_under_the_limiter_and_other_events_are_dropped() {
    let world = start(|settings| settings.fallback_watches = 1).await;
    std::fs::remove_dir_all(world.audit_log().parent().unwrap()).unwrap();
    world.client.get(OWN).await.assert_mirrored();
    world.until("the sink is down", || world.metric(r#"weir_audit_up{sink="file"}"#) == 0.0).await;
    let passed = world.client.get(SECRETS).await;
    assert_eq!((passed.code, passed.answered_by()), (200, "passed; audit"));
    let watch = format!("/api/v1/secrets?watch=1&resourceVersion={}", world.head());
    let first = world.client.watch(&watch).await;
    assert_eq!(first.answered_by(), "passed; audit");
    assert_eq!(world.client.open(&watch).await.code, 429);
    let large = world.client.with_header("audit-id", &"x".repeat(15_000));
    for _ in 0..300 {
        large.get(OWN).await.assert_mirrored();
    }
    assert!(world.metric(r#"weir_audit_lost_total{sink="file",policy="default"}"#) > 0.0);
    assert_eq!(world.metric(r#"weir_audit_lost_total{sink="file"}"#), 0.0);
}
