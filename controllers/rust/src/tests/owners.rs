//! Checks that a child's event reaches owners in other members: a successor, and an owner that is not the controller.

use std::pin::Pin;
use std::sync::Arc;

use futures_util::Stream;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::Api;
use kube_runtime::reflector::Store;
use kube_runtime::watcher::{self, Config};
use kube_runtime::{PredicateConfig, predicates};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::group::{SCALE, child_of, never_ends, pass, taken, with_maps};
use super::server::{Shared, client, object, uid_in};
use crate::{Member, Options, Triggers};

/// A member whose primary triggers pass a filter for generations.
struct Replica {
    member: Member,
    changed_maps: Pin<Box<dyn Stream<Item = Result<ConfigMap, watcher::Error>>>>,
    secrets: Store<Secret>,
    changed_secrets: Triggers<Secret>,
    _task: JoinSet<()>,
}

async fn start(server: &Shared) -> Replica {
    let options = Options::default().time_scale(SCALE);
    let member = Member::new(client(server), "group", options, Arc::new(|_: &str| {})).await.unwrap();
    let (_, changed) = member.primary(Api::<ConfigMap>::all(client(server)), Config::default()).unwrap();
    let changed_maps = Box::pin(changed.predicate_filter(predicates::generation, PredicateConfig::default()));
    let (secrets, changed_secrets) = member.owned(Api::all(client(server)), Config::default()).unwrap();
    let gate = member.gate(never_ends::<ConfigMap>);
    let running = member.clone();
    let mut task = JoinSet::new();
    task.spawn(async move {
        let _gate = gate;
        running.run(std::future::pending()).await.unwrap();
    });
    Replica { member, changed_maps, secrets, changed_secrets, _task: task }
}

/// The first member has slots 0 to 127, and the second the others.
async fn two_members(server: &Shared) -> [Replica; 2] {
    server.lock().accepts_idle_watches = true;
    let low = start(server).await;
    pass(24).await;
    let mut both = [low, start(server).await];
    pass(30).await;
    for replica in &mut both {
        taken(&mut replica.changed_maps);
    }
    both
}

fn map_created_at(time: &str, slot: u8) -> Value {
    let mut map = object("o", slot, 1);
    map["metadata"]["creationTimestamp"] = json!(time);
    map["metadata"]["generation"] = json!(1);
    map
}

const LONG_AGO: &str = "2020-01-01T00:00:00Z";

/// Waits until each member has renewed its watch of Secrets, and so has got the event.
async fn send(server: &Shared, kind: &str, child: Value) {
    server.lock().shared_event = Some(json!({ "type": kind, "object": child }));
    pass(4).await;
}

/// Reads the triggers as a controller would, since a member leaves if they stay unread.
async fn triggers_within(replica: &mut Replica, seconds: u32) -> usize {
    let mut count = 0;
    for _ in 0..seconds / 10 {
        pass(10).await;
        count += taken(&mut replica.changed_maps).len();
    }
    count
}

fn lookups(server: &Shared) -> usize {
    server.lock().reads.iter().filter(|uri| uri.contains("fieldSelector=metadata.name%3Do")).count()
}

#[tokio::test(start_paused = true)]
async fn a_successor_is_woken_when_the_child_of_its_predecessor_goes() {
    let server = with_maps(vec![map_created_at(LONG_AGO, 200)]);
    server.lock().objects.insert("secrets", vec![child_of(1, 2)]);
    let [_low, mut high] = two_members(&server).await;
    server.lock().reads.clear();

    server.lock().refusal = Some(("fieldSelector", 429));
    send(&server, "DELETED", child_of(1, 51)).await;
    pass(12).await;
    assert!(taken(&mut high.changed_maps).is_empty());
    assert!((2..=4).contains(&lookups(&server)), "{}", lookups(&server));

    server.lock().refusal = None;
    pass(16).await;
    assert_eq!(taken(&mut high.changed_maps), ["o@1"]);
    server.lock().reads.clear();
    pass(60).await;
    assert_eq!((taken(&mut high.changed_maps).len(), lookups(&server)), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn the_child_of_a_cached_owner_costs_no_request() {
    let server = with_maps(vec![map_created_at(LONG_AGO, 1)]);
    server.lock().objects.insert("secrets", vec![child_of(1, 2)]);
    let [mut low, _high] = two_members(&server).await;
    taken(&mut low.changed_secrets);
    send(&server, "DELETED", child_of(1, 51)).await;
    pass(10).await;
    assert_eq!((taken(&mut low.changed_secrets).len(), lookups(&server)), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn recent_objects_and_then_all_are_swept_when_another_slot_has_moved() {
    for (created, expected) in [(LONG_AGO, 0), ("2200-01-01T00:00:00Z", 1)] {
        let server = with_maps(vec![map_created_at(created, 1)]);
        let [mut low, high] = two_members(&server).await;
        triggers_within(&mut low, 900).await;
        drop(high);
        let early = triggers_within(&mut low, 60).await;
        assert_eq!([low.member.status().open, early], [256, expected]);
        assert_eq!(triggers_within(&mut low, 1500).await, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_child_is_cached_with_each_of_its_owners() {
    let owned_by = |slots: &[u8], revision| {
        let owner =
            |slot: &u8| json!({ "apiVersion": "v1", "kind": "ConfigMap", "name": "o", "uid": uid_in(*slot) });
        let mut child = object("child", 7, revision);
        child["metadata"]["ownerReferences"] = slots.iter().map(owner).collect();
        child
    };
    let server = with_maps(Vec::new());
    let [mut low, mut high] = two_members(&server).await;
    send(&server, "ADDED", owned_by(&[200], 51)).await;
    assert_eq!((taken(&mut high.changed_secrets), high.secrets.len()), (vec!["child@51".to_owned()], 1));

    taken(&mut low.changed_secrets);
    send(&server, "MODIFIED", owned_by(&[1], 52)).await;
    assert_eq!((taken(&mut high.changed_secrets), high.secrets.len()), (vec!["child@51".to_owned()], 0));
    assert!(taken(&mut low.changed_secrets).contains(&"child@52".to_owned()));
    assert!(!server.lock().reads.iter().any(|uri| uri.contains("/secrets") && uri.contains("shardSelector")));
}
