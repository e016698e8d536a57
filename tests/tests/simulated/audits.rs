//! Requests that a mirror serves are written to weir's audit log. While that is impossible, they pass
//! through.

mod by_default;
mod webhook;

use serde_json::{Value, json};
use weir_daemon::{Lifecycle, StopCause};

use self::webhook::{Behavior, Webhook};
use crate::stream::Event;
use crate::world::{BOB, World};

const OWN: &str = "/api/v1/namespaces/team-0/configmaps?resourceVersion=0";

async fn world(seed: u64) -> World {
    World::with(seed, |settings| settings.audited = Some("configmaps")).await
}

/// Reads the audit log.
fn events(world: &World) -> Vec<Value> {
    let text = std::fs::read_to_string(world.audit_log()).unwrap_or_default();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Waits until the audit log has exactly `count` events.
async fn wait_for_events(world: &World, count: usize) -> Vec<Value> {
    world.until("all events are written", || events(world).len() >= count).await;
    let events = events(world);
    assert_eq!(events.len(), count, "{events:#?}");
    events
}

#[tokio::test(start_paused = true)]
async fn only_requests_served_by_a_mirror_are_audited() {
    let world = world(81).await;
    let bob = world.client.with_token(BOB).with_header("audit-id", "by-the-client");
    let list = bob.get(OWN).await.assert_mirrored();
    assert_eq!(list.headers["audit-id"], "by-the-client");
    let [event] = &wait_for_events(&world, 1).await[..] else { unreachable!("one was counted") };
    let (received, reached) = (&event["requestReceivedTimestamp"], &event["stageTimestamp"]);
    assert!(received.as_str() <= reached.as_str() && received.as_str().unwrap().ends_with('Z'), "{event}");
    let expected = json!({
        "kind": "Event", "apiVersion": "audit.k8s.io/v1", "level": "Metadata", "auditID": "by-the-client",
        "stage": "ResponseComplete", "requestURI": OWN, "verb": "list",
        "user": {"username": "bob", "uid": "uid-bob", "groups": ["system:authenticated"]},
        "sourceIPs": ["127.0.0.1"], "userAgent": "weir-tests",
        "objectRef": {"resource": "configmaps", "namespace": "team-0", "apiVersion": "v1"},
        "responseStatus": {"metadata": {}, "code": 200},
        "requestReceivedTimestamp": received, "stageTimestamp": reached,
        "annotations": {"authorization.k8s.io/decision": "allow", "authorization.k8s.io/reason": ""},
    });
    assert_eq!(*event, expected);
    // An unaudited resource and a passed-through 403 add no event. A watch adds two, and weir's own 400 one.
    world.client.get("/api/v1/pods?resourceVersion=0").await.assert_mirrored();
    assert_eq!(bob.get("/api/v1/namespaces/team-1/configmaps?resourceVersion=0").await.code, 403);
    let mut watch = bob.watch(&format!("{OWN}&watch=1&timeoutSeconds=1")).await.assert_mirrored();
    while watch.next().await != Event::End {}
    world.client.get(&format!("{OWN}&shardSelector=nonsense")).await.assert_status(400, "BadRequest");
    let events = wait_for_events(&world, 4).await;
    let summary = |event: &Value| {
        let field = |path: &str| event.pointer(path).unwrap().to_string();
        format!("{} {} {}", field("/stage"), field("/verb"), field("/responseStatus/code"))
    };
    let summary: Vec<_> = events.iter().skip(1).map(summary).collect();
    let watch = [r#""ResponseStarted" "watch" 200"#, r#""ResponseComplete" "watch" 200"#];
    assert_eq!(summary, [watch[0], watch[1], r#""ResponseComplete" "list" 400"#]);
    assert_eq!(events[3]["responseStatus"]["reason"], "BadRequest");
}

#[tokio::test(start_paused = true)]
async fn audited_reads_pass_through_while_the_log_file_is_down() {
    let world = world(82).await;
    let up = || world.metric(r#"weir_audit_up{sink="file"}"#);
    assert_eq!(up(), 1.0);
    let directory = world.audit_log().parent().unwrap().to_owned();
    std::fs::remove_dir_all(&directory).unwrap();
    world.client.get(OWN).await.assert_mirrored();
    world.until("the sink is down", || up() == 0.0).await;
    let passed = world.client.get(OWN).await;
    assert_eq!((passed.code, passed.answered_by()), (200, "passed; audit"));
    world.client.get("/api/v1/pods?resourceVersion=0").await.assert_mirrored();
    std::fs::create_dir(&directory).unwrap();
    world.until("the sink is up", || up() == 1.0).await;
    world.client.get(OWN).await.assert_mirrored();
    wait_for_events(&world, 2).await;
}

#[tokio::test(start_paused = true)]
async fn audited_reads_pass_through_while_the_webhook_is_down_and_no_event_is_lost() {
    let tasks = Lifecycle::new();
    let webhook = Webhook::start(&tasks).await;
    let to = webhook.upstream.clone();
    let world = World::with(83, |settings| {
        (settings.audited, settings.webhook) = (Some("configmaps"), Some(to));
    })
    .await;
    let up = || world.metric(r#"weir_audit_up{sink="webhook"}"#);
    let mut audited = 0;
    for behavior in [Behavior::Reject, Behavior::Abort] {
        world.client.get(OWN).await.assert_mirrored();
        world.until("the webhook accepts the event", || webhook.received_events().len() == audited + 1).await;
        webhook.set_behavior(behavior);
        world.client.get(OWN).await.assert_mirrored();
        world.until("the sink is down", || up() == 0.0).await;
        let passed = world.client.get(OWN).await;
        assert_eq!((passed.code, passed.answered_by()), (200, "passed; audit"), "{behavior:?}");
        world.client.get("/api/v1/pods?resourceVersion=0").await.assert_mirrored();
        webhook.set_behavior(Behavior::Accept);
        world.until("the sink is up", || up() == 1.0).await;
        audited += 2;
        assert_eq!(
            webhook.received_events(),
            wait_for_events(&world, audited).await,
            "{behavior:?}: expected one event per mirrored request"
        );
    }
    tasks.stop(StopCause::Requested);
}
