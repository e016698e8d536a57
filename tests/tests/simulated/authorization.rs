//! Authorization: a client receives only objects that upstream would return to it, and denials come from
//! upstream.

use std::time::Duration;
use tokio::time::Instant;

use weir_proxy::DecisionLimits;
use weir_sim::{PolicyRule, RequestLine, User};

use crate::client::{BufferedResponse, Client, TIMEOUT};
use crate::network::{Polls, timeout};
use crate::oracle::Selection;
use crate::world::{BOB, World};

const SHARD: &str = "shardSelector=shardRange(object.metadata.uid,%270x0%27,%270x8000000000000000%27)";

/// Asserts that a read passes through and equals upstream's response. Returns the status code.
async fn assert_passes_through(world: &World, ours: &Client, theirs: &Client, path: &str) -> u16 {
    let (ours, theirs) = (ours.get(path).await, theirs.get(path).await);
    assert!(ours.answered_by().starts_with("passed; "), "{path}: {}", ours.answered_by());
    assert_eq!((ours.code, ours.text()), (theirs.code, theirs.text()), "{path}");
    assert_eq!(ours.headers.get("content-type"), theirs.headers.get("content-type"));
    world.requests();
    ours.code
}

#[tokio::test(start_paused = true)]
async fn unauthorized_clients_get_the_denial_from_upstream() {
    let world = World::start(61).await;
    world.churn(50);
    let (bob, upstream_client) = (world.client.with_token(BOB), world.upstream(0).with_token(BOB));
    for path in [
        "/api/v1/pods?resourceVersion=0",
        "/api/v1/namespaces/team-0/pods?resourceVersion=0",
        "/api/v1/configmaps?resourceVersion=0",
        "/api/v1/namespaces/team-1/configmaps?resourceVersion=0&limit=2",
        "/api/v1/namespaces/team-1/configmaps?watch=1&resourceVersion=0",
        "/api/v1/namespaces/team-1/configmaps/settings-1?resourceVersion=0",
        "/api/v1/watch/namespaces/team-1/configmaps?resourceVersion=0",
        "/api/v1/nodes?watch=1&resourceVersion=0&sendInitialEvents=true&resourceVersionMatch=NotOlderThan",
        "/apis/metering.weir.test/v1/gauges?resourceVersion=0",
    ] {
        assert_eq!(assert_passes_through(&world, &bob, &upstream_client, path).await, 403, "{path}");
    }
    let own = "/api/v1/namespaces/team-0/configmaps?resourceVersion=0";
    bob.get(own).await.assert_mirrored();
    bob.watch(&format!("{own}&watch=1")).await.assert_mirrored();
    bob.get("/api/v1/namespaces/team-0/configmaps/settings-0?resourceVersion=0").await.assert_mirrored();
}

#[tokio::test(start_paused = true)]
async fn unknown_and_missing_tokens_pass_through() {
    let world = World::start(62).await;
    let upstream_client = world.upstream(1);
    let path = "/api/v1/pods?resourceVersion=0";
    let unknown = (world.client.with_token("nobody"), upstream_client.with_token("nobody"));
    assert_eq!(assert_passes_through(&world, &unknown.0, &unknown.1, path).await, 401);
    let anonymous = (world.client.anonymous(), upstream_client.anonymous());
    assert_eq!(assert_passes_through(&world, &anonymous.0, &anonymous.1, path).await, 403);
    let basic = (anonymous.0.with_header("authorization", "Basic Ym9iOmJvYg=="), anonymous.1);
    let basic = (basic.0, basic.1.with_header("authorization", "Basic Ym9iOmJvYg=="));
    assert_passes_through(&world, &basic.0, &basic.1, path).await;
}

#[tokio::test(start_paused = true)]
async fn au01_impersonation_passes_through() {
    let world = World::start(63).await;
    // The instances may be at different revisions.
    let exact = format!("resourceVersion={}&resourceVersionMatch=Exact", world.head());
    let path = &format!("/api/v1/namespaces/team-0/configmaps?{exact}");
    for name in ["impersonate-user", "Impersonate-User", "IMPERSONATE-USER"] {
        let as_bob = (world.client.with_header(name, "bob"), world.upstream(0).with_header(name, "bob"));
        assert_eq!(assert_passes_through(&world, &as_bob.0, &as_bob.1, path).await, 200, "{name}");
        assert_eq!(
            assert_passes_through(&world, &as_bob.0, &as_bob.1, "/api/v1/pods?resourceVersion=0").await,
            403,
            "{name}"
        );
    }
    let (bob, upstream_client) = (world.client.with_token(BOB), world.upstream(0).with_token(BOB));
    for (name, value) in [
        ("impersonate-user", "admin"),
        ("impersonate-group", "system:masters"),
        ("impersonate-uid", "uid-admin"),
    ] {
        let (ours, theirs) = (bob.with_header(name, value), upstream_client.with_header(name, value));
        assert_ne!(assert_passes_through(&world, &ours, &theirs, path).await, 200, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn unauthorized_shard_selectors_are_rejected_and_never_reach_upstream() {
    let world = World::start(64).await;
    let (bob, upstream_client) = (world.client.with_token(BOB), world.upstream(0).with_token(BOB));
    let encoded = "%73hardSelector=shardRange(object.metadata.uid,%270x0%27,%270x8%27)";
    for (path, selector) in [
        ("/api/v1/pods?resourceVersion=0", SHARD),
        ("/api/v1/pods?watch=1&resourceVersion=0", SHARD),
        ("/api/v1/pods?limit=3", SHARD),
        ("/api/v1/pods?resourceVersion=0", encoded),
        ("/api/v1/pods?resourceVersion=0", "shardSelector=nonsense"),
    ] {
        let ours = bob.get(&format!("{path}&{selector}")).await;
        let theirs = upstream_client.get(path).await;
        assert_eq!((ours.code, ours.text()), (403, theirs.text()), "{path}");
        let anonymous = world.client.anonymous().get(&format!("{path}&{selector}")).await;
        assert_eq!(anonymous.text(), world.upstream(0).anonymous().get(path).await.text());
        let unknown = world.client.with_token("nobody").get(&format!("{path}&{selector}")).await;
        assert_eq!(unknown.code, 401, "{}", unknown.text());
    }
    // Upstream would allow this request, but weir does not authorize impersonation.
    let impersonated = world.client.with_header("impersonate-user", "admin");
    let response = impersonated.get(&format!("/api/v1/pods?resourceVersion=0&{SHARD}")).await;
    response.assert_status(406, "NotAcceptable");
    assert!(response.text().contains("ShardedListAndWatch"), "{}", response.text());
    let mut named = world.requests();
    named.retain(|line| {
        line.uri.to_lowercase().contains("hardselector") && !line.uri.contains("weir-shard-check")
    });
    assert!(named.is_empty(), "{named:#?}");
}

#[tokio::test(start_paused = true)]
async fn au07_grants_apply_immediately_and_revocations_within_seconds() {
    let world = World::start(65).await;
    let pods = Selection::all(&world.collection("pods")).path("resourceVersion=0");
    let bob = world.client.with_token(BOB);
    let authorized = || User::named("bob").with_rule(PolicyRule::new(&["list", "watch"], "", &["pods"]));
    assert_eq!(bob.get(&pods).await.code, 403);
    world.sim.with_users(|users| users.set(BOB, authorized()));
    let mark = world.mark();
    // Reads pass through until the cached denial expires.
    until(&bob, &pods, |response| {
        assert_eq!(response.code, 200);
        response.is_mirrored()
    })
    .await;
    bob.get(&pods).await.assert_mirrored();
    let is_review = |line: &&RequestLine| line.uri.contains("selfsubjectaccessreviews");
    assert_eq!(world.since(mark).iter().filter(is_review).count(), 1, "the decision must be cached");
    world.sim.with_users(|users| users.set(BOB, User::named("bob")));
    until(&bob, &pods, |response| response.code == 403).await;
    world.sim.with_users(|users| users.set(BOB, authorized()));
    until(&bob, &pods, BufferedResponse::is_mirrored).await;
    world.sim.with_users(|users| users.revoke(BOB));
    until(&bob, &pods, |response| response.code == 401).await;
}

/// A user with the Node authorizer's rule for pods: only its own, by field selector.
fn node_user(name: &str) -> User {
    let own = PolicyRule::new(&["list", "watch"], "", &["pods"]).selecting(&format!("spec.nodeName={name}"));
    User {
        groups: vec!["system:nodes".to_owned()],
        ..User::named(&format!("system:node:{name}")).with_rule(own)
    }
}

#[tokio::test(start_paused = true)]
async fn au05_a_decision_for_a_selector_applies_only_to_that_selector() {
    let world = World::start(68).await;
    for name in ["node-0", "node-1"] {
        world.sim.with_users(|users| users.set(name, node_user(name)));
    }
    let (node, upstream_client) = (world.client.with_token("node-0"), world.upstream(0).with_token("node-0"));
    let own = "/api/v1/pods?resourceVersion=0&fieldSelector=spec.nodeName%3Dnode-0";
    assert!(node.get(own).await.assert_mirrored().text().contains(r#""nodeName":"node-0""#));
    node.get("/api/v1/namespaces/team-0/pods?fieldSelector=spec.nodeName=node-0,status.phase=Running&resourceVersion=0")
        .await
        .assert_mirrored();
    node.watch(&format!("{own}&watch=1")).await.assert_mirrored();
    for path in [
        "/api/v1/pods?resourceVersion=0&fieldSelector=spec.nodeName%3Dnode-1",
        "/api/v1/pods?resourceVersion=0&fieldSelector=spec.nodeName%3Dnode-1&watch=1",
        "/api/v1/pods?resourceVersion=0&fieldSelector=spec.nodeName%21%3Dnode-0",
        "/api/v1/pods?resourceVersion=0",
        "/api/v1/pods?resourceVersion=0&watch=1",
        "/api/v1/watch/pods?resourceVersion=0&fieldSelector=spec.nodeName%3Dnode-0",
    ] {
        assert_eq!(assert_passes_through(&world, &node, &upstream_client, path).await, 403, "{path}");
    }
    // A cached decision applies neither to another node nor to a broader request.
    let other = world.client.with_token("node-1");
    assert_eq!(other.get(own).await.code, 403);
    other.get("/api/v1/pods?resourceVersion=0&fieldSelector=spec.nodeName%3Dnode-1").await.assert_mirrored();
}

/// Polls until a response satisfies the condition.
pub(crate) async fn until(client: &Client, path: &str, condition: impl Fn(&BufferedResponse) -> bool) {
    let poll = async {
        let polls = Polls::start();
        while !condition(&client.get(path).await) {
            polls.pause().await;
        }
    };
    timeout(TIMEOUT, poll).await.expect("in time");
}

#[tokio::test(start_paused = true)]
async fn only_cached_decisions_are_honored_while_upstream_is_down() {
    let world = World::start(67).await;
    let own = "/api/v1/namespaces/team-0/configmaps?resourceVersion=0";
    let bob = world.client.with_token(BOB);
    bob.get(own).await.assert_mirrored();
    let decided = Instant::now();
    for instance in [0, 1] {
        world.kill(instance);
    }
    // Continue past the TTL of an allowed decision.
    until(&bob, own, |response| {
        assert_eq!(response.code, 200, "{}", response.text());
        response.is_mirrored()
            && decided.elapsed() > DecisionLimits::default().allowed + Duration::from_secs(1)
    })
    .await;
    for path in ["/api/v1/namespaces/team-1/configmaps?resourceVersion=0", "/api/v1/pods?resourceVersion=0"] {
        bob.get(path).await.assert_status(503, "ServiceUnavailable");
    }
    let watch = bob.get("/api/v1/namespaces/team-0/configmaps?resourceVersion=0&watch=1").await;
    watch.assert_status(429, "TooManyRequests");
    world.client.with_token("nobody").get(own).await.assert_status(503, "ServiceUnavailable");
}

#[tokio::test(start_paused = true)]
async fn au12_unusual_paths_are_authorized_as_upstream_does() {
    let world = World::start(66).await;
    let (bob, upstream_client) = (world.client.with_token(BOB), world.upstream(0).with_token(BOB));
    for path in [
        "/api/v1/namespaces/team-0/%70ods",
        "/api/v1/namespaces//pods",
        "/api/v1/namespaces/team-0/../team-1/configmaps",
        "/api/v1/namespaces/team-0/%2e%2e/pods",
        "/api/v1/namespaces/team-0/configmaps%2f..%2fpods",
        "/api/v1/namespaces/team-0%2fpods",
        "/api/v1/namespaces/team-0/configmaps;x",
        "/api/v1/namespaces/team-0/CONFIGMAPS",
        "/api//v1/pods",
        "/api/v1/pods/",
        "//api/v1/pods",
    ] {
        for query in ["", "?resourceVersion=0", "?watch=1&resourceVersion=0&timeoutSeconds=1"] {
            let path = format!("{path}{query}");
            let (ours, theirs) = (bob.get(&path).await, upstream_client.get(&path).await);
            assert!(!ours.is_mirrored(), "{path}");
            assert_eq!((ours.code, ours.text()), (theirs.code, theirs.text()), "{path}");
        }
    }
}
