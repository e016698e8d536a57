//! Open watches end cleanly when their authorization is revoked, and promptly when an RBAC change reveals it.

use std::time::Duration;
use tokio::time::Instant;

use weir_core::GroupVersionResource;
use weir_proxy::RecheckLimits;
use weir_sim::{Node, Op, PolicyRule, Preconditions, ResourceInfo, Scope, Sim, StoreKey, User};

use crate::client::Client;
use crate::stream::{Event, WatchStream};
use crate::world::{ADMIN, BOB, World};

const OWN: &str = "/api/v1/namespaces/team-0/configmaps?watch=1&resourceVersion=0&sendInitialEvents=false&resourceVersionMatch=NotOlderThan";

/// Starts a world with this minimum re-check interval.
async fn world(seed: u64, min_interval: Duration) -> World {
    World::with(seed, |settings| {
        settings.recheck_limits =
            RecheckLimits { interval: min_interval, min_interval, ..RecheckLimits::default() };
        settings.before = with_bindings;
    })
    .await
}

/// Registers RoleBindings and creates one for Bob.
fn with_bindings(sim: &Sim) {
    let bindings = GroupVersionResource::new("rbac.authorization.k8s.io", "v1", "rolebindings");
    let info = ResourceInfo::built_in(bindings, "RoleBinding", Scope::Namespaced);
    let resource = sim.with(|cluster| cluster.register(info));
    let body = r#"{"metadata":{"name":"readers"},"roleRef":{"kind":"ClusterRole","name":"reader"},
        "subjects":[{"kind":"User","name":"bob"}]}"#;
    let body = Node::parse(body.as_bytes()).unwrap();
    sim.apply(Op::Create { resource, namespace: Some("team-0".to_owned()), body }).unwrap();
}

/// Revokes Bob's permissions and deletes his RoleBinding.
fn unbind(world: &World) {
    world.sim.with_users(|users| users.set(BOB, User::named("bob")));
    let resource = world.sim.resource("rolebindings.rbac.authorization.k8s.io").unwrap();
    let key = StoreKey::new(Some("team-0"), "readers");
    world.sim.apply(Op::Delete { resource, key, only_if: Preconditions::default() }).unwrap();
}

/// Asserts that the watch ends cleanly without another event.
async fn assert_ends(watch: &mut WatchStream) {
    assert_eq!(watch.next().await, Event::End);
}

/// Opens a watch and waits until it delivers a change.
async fn watch(world: &World, client: &Client) -> WatchStream {
    let mut watch = client.watch(OWN).await.assert_mirrored();
    let patch = format!(r#"{{"data":{{"n":"{}"}}}}"#, world.head());
    let changed = world.patch("team-0", "settings-0", &patch);
    while watch.change().await.version.rv != changed {}
    watch
}

/// A revocation is counted after its watch has been told to end.
async fn assert_one_revocation(world: &World, cause: &str) {
    let revocations = || world.metric(&format!(r#"weir_rights_lost_total{{why="{cause}"}}"#));
    world.until("the revocation is counted", || revocations() > 0.0).await;
    assert_eq!(revocations(), 1.0);
}

#[tokio::test(start_paused = true)]
async fn au07_a_watch_ends_cleanly_when_its_permission_is_revoked() {
    let world = world(71, Duration::from_millis(200)).await;
    let bob = world.client.with_token(BOB);
    let (mut kept, mut lost) = (watch(&world, &world.client).await, watch(&world, &bob).await);
    world.sim.with_users(|users| users.set(BOB, User::named("bob")));
    assert_ends(&mut lost).await;
    assert_eq!(bob.get(OWN).await.code, 403, "a new request must be denied");
    let last = world.patch("team-0", "settings-0", r#"{"data":{"n":"last"}}"#);
    while kept.change().await.version.rv != last {}
    assert_one_revocation(&world, "denied").await;
    assert_eq!(world.metric("weir_recheck_period_seconds"), 0.2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn au07_a_watch_ends_when_its_certificate_expires() {
    let world = World::with(75, |settings| {
        let min_interval = Duration::from_millis(200);
        settings.recheck_limits = RecheckLimits { min_interval, ..RecheckLimits::default() };
        settings.has_certificates = true;
    })
    .await;
    let bob = world.client.anonymous();
    let lasting = bob.with_certificate(world.pki().client("bob", &[]));
    let mut kept = watch(&world, &lasting).await;
    // A certificate expires in real time, and a busy machine may need some seconds to open the watch.
    let expiring = bob.with_certificate(world.pki().expiring("bob", Duration::from_secs(15)));
    let mut lost = expiring.watch(OWN).await.assert_mirrored();
    while lost.next().await != Event::End {}
    assert_eq!(expiring.get(OWN).await.code, 401, "a new request must be denied");
    let last = world.patch("team-0", "settings-0", r#"{"data":{"n":"last"}}"#);
    while kept.change().await.version.rv != last {}
}

#[tokio::test(start_paused = true)]
async fn au08_a_watch_ends_when_its_token_is_revoked() {
    let world = world(72, Duration::from_millis(200)).await;
    let bob = world.client.with_token(BOB);
    let mut watch = watch(&world, &bob).await;
    world.sim.with_users(|users| users.revoke(BOB));
    assert_ends(&mut watch).await;
    assert_eq!(bob.get(OWN).await.code, 401);
}

#[tokio::test(start_paused = true)]
async fn au08_a_watch_ends_when_another_request_with_its_token_gets_401() {
    let world = world(77, Duration::from_secs(3_600)).await;
    let bob = world.client.with_token(BOB);
    let (mut one, mut other) = (watch(&world, &bob).await, watch(&world, &bob).await);
    let mut kept = watch(&world, &world.client).await;
    world.sim.with_users(|users| users.revoke(BOB));
    assert_eq!(bob.get("/api/v1/namespaces/team-1/configmaps").await.code, 401);
    for watch in [&mut one, &mut other] {
        while watch.next().await != Event::End {}
    }
    let last = world.patch("team-0", "settings-0", r#"{"data":{"n":"last"}}"#);
    while kept.change().await.version.rv != last {}
}

#[tokio::test(start_paused = true)]
async fn au07_subjects_of_a_deleted_binding_are_rechecked_first() {
    const OTHERS: usize = 1_000;
    let world = world(73, Duration::from_secs(5)).await;
    world.until("bindings are watched", || world.metric("weir_recheck_kinds_watched") == 3.0).await;
    let mut others = Vec::new();
    for half in 0..2 {
        let client = world.client.with_token(ADMIN).with_new_connection();
        for number in 0..OTHERS / 2 {
            let path = format!("{OWN}&labelSelector=number%21%3D{half}-{number}");
            others.push(client.open(&path).await);
        }
    }
    let mut bob = watch(&world, &world.client.with_token(BOB)).await;
    let grants = || world.metric("weir_recheck_questions");
    world.until("all grants are registered", || grants() == (OTHERS + 1) as f64).await;
    assert!(world.metric("weir_recheck_period_seconds") > 50.0, "expected a long re-check period");
    let mark = world.mark();
    unbind(&world);
    assert_ends(&mut bob).await;
    let since = world.since(mark);
    let reviews = since.iter().filter(|line| line.uri.contains("selfsubjectaccessreviews")).count();
    assert!(reviews < 200, "{reviews} reviews");
    assert_eq!(grants(), OTHERS as f64);
}

#[tokio::test(start_paused = true)]
async fn au07_a_watch_ends_after_the_grace_period_when_rechecks_fail() {
    let max_outage = Duration::from_secs(3);
    let world = World::with(74, |settings| {
        let limits = RecheckLimits {
            min_interval: Duration::from_millis(100),
            max_outage,
            ..RecheckLimits::default()
        };
        settings.recheck_limits = limits;
    })
    .await;
    let mut watch = watch(&world, &world.client.with_token(BOB)).await;
    let started_at = Instant::now();
    for instance in [0, 1] {
        world.kill(instance);
    }
    assert_ends(&mut watch).await;
    let lasted = started_at.elapsed();
    assert!(lasted > max_outage - Duration::from_secs(1), "{lasted:?}");
    assert_one_revocation(&world, "unanswered").await;
}

#[tokio::test(start_paused = true)]
async fn au07_rechecks_stay_within_their_rate_limit() {
    let world = World::with(75, |settings| {
        settings.recheck_limits.interval = Duration::from_millis(10);
        settings.recheck_qps = 5;
    })
    .await;
    let rule = PolicyRule::new(&["watch"], "", &["configmaps"]);
    world.sim.with_users(|users| users.set("eve", User::named("eve").with_rule(rule)));
    let mut watches = Vec::new();
    for number in 0..60 {
        watches
            .push(world.client.with_token("eve").open(&format!("{OWN}&labelSelector=n%21%3D{number}")).await);
    }
    let started_at = Instant::now();
    let before = world.metric(r#"weir_rechecks_total{answer="allowed"}"#);
    let reviews = || world.metric(r#"weir_rechecks_total{answer="allowed"}"#) - before;
    world.until("ten more re-checks", || reviews() >= 10.0).await;
    let (count, seconds) = (reviews(), started_at.elapsed().as_secs_f64());
    assert!(count <= 5.0 * seconds + 5.0 + 1.0, "{count} in {seconds} s");
}
