//! Runs members against the apiserver in memory, with the real times on a paused clock.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, Stream, StreamExt};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::{Api, ResourceExt};
use kube_runtime::controller::Action;
use kube_runtime::reflector::Store;
use kube_runtime::watcher::{self, Config};
use kube_runtime::{PredicateConfig, predicates};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::server::{Shared, client, object, uid_in};
use crate::decide::Times;
use crate::lease::enforce_deadline;
use crate::ownership::{GateGuard, Ownership};
use crate::table::{Lease, member_name, new_lease};
use crate::{Error, Member, Options, Triggers};

pub(super) type Reconcile = BoxFuture<'static, Result<Action, Infallible>>;
type Gate = Box<dyn FnMut(Arc<ConfigMap>, Arc<()>) -> Reconcile>;

/// A running member whose primary kind is ConfigMap and whose owned kind is Secret.
struct Replica {
    member: Member,
    maps: Store<ConfigMap>,
    changed_maps: Triggers<ConfigMap>,
    changed_secrets: Triggers<Secret>,
    gate: Gate,
    exit: Arc<Mutex<Option<String>>>,
    stop: Option<oneshot::Sender<()>>,
    task: JoinSet<Result<(), Error>>,
}

pub(super) async fn joined(server: &Shared, group: &str) -> Result<Member, Error> {
    Member::new(client(server), group, Options::default(), Arc::new(|_: &str| {})).await
}

pub(super) fn never_ends<K>(_: Arc<K>, _: Arc<()>) -> Reconcile {
    std::future::pending().boxed()
}

impl Replica {
    async fn start(server: &Shared) -> Self {
        let exit = Arc::new(Mutex::new(None));
        let recorded = Arc::clone(&exit);
        let record = Arc::new(move |reason: &str| *recorded.lock() = Some(reason.to_owned()));
        // The thread of the deadline reads the real clock, so the scale keeps it far away.
        let member =
            Member::new(client(server), "group", Options::default().time_scale(SCALE), record).await.unwrap();
        let any = Config::default().any_semantic().streaming_lists();
        let (maps, changed_maps) =
            member.primary(Api::<ConfigMap>::namespaced(client(server), "web"), any).unwrap();
        // Without a timeout, only a new list starts a watch.
        let (_, changed_secrets) =
            member.controlled(Api::<Secret>::all(client(server)), Config::default().timeout(0)).unwrap();
        let gate = Box::new(member.gate(never_ends::<ConfigMap>));
        let (stop, stopped) = oneshot::channel();
        let running = member.clone();
        let mut task = JoinSet::new();
        task.spawn(async move { running.run(stopped.map(drop)).await });
        Self { member, maps, changed_maps, changed_secrets, gate, exit, stop: Some(stop), task }
    }

    /// Returns the running reconcile if the gate admits it.
    fn reconcile(&mut self, object: Value) -> Option<Reconcile> {
        let mut running = (self.gate)(Arc::new(serde_json::from_value(object).unwrap()), Arc::new(()));
        (&mut running).now_or_never().is_none().then_some(running)
    }

    fn open(&self) -> usize {
        self.member.status().open
    }

    async fn leave(&mut self) -> Result<(), Error> {
        self.stop.take();
        self.task.join_next().await.unwrap().unwrap()
    }
}

pub(super) const SCALE: f64 = 100.0;

/// Advances the clock by seconds of the protocol.
pub(super) async fn pass(seconds: u32) {
    tokio::time::sleep(Duration::from_secs_f64(f64::from(seconds) * SCALE)).await;
}

pub(super) fn taken<K: ResourceExt>(
    triggers: &mut (impl Stream<Item = Result<K, watcher::Error>> + Unpin),
) -> Vec<String> {
    let ready = std::iter::from_fn(|| triggers.next().now_or_never().flatten());
    let described = ready.flatten().map(|o| format!("{}@{}", o.name_any(), o.resource_version().unwrap()));
    let mut names: Vec<_> = described.collect();
    names.sort();
    names
}

pub(super) fn with_maps(maps: Vec<Value>) -> Shared {
    let server = Shared::default();
    server.lock().objects.insert("configmaps", maps);
    server
}

#[tokio::test(start_paused = true)]
async fn a_move_triggers_only_opened_and_changed_objects() {
    let server = with_maps(vec![object("stays", 1, 1), object("changes", 2, 2), object("moves", 200, 3)]);
    let mut a = Replica::start(&server).await;
    pass(20).await;
    assert!(a.member.status().joined && a.open() == 0 && server.lock().reads.is_empty());
    assert!(a.maps.wait_until_ready().now_or_never().is_some(), "a cache without slots is synced");
    pass(4).await;
    assert_eq!(a.open(), 256);
    assert_eq!(taken(&mut a.changed_maps), ["changes@2", "moves@3", "stays@1"]);
    let first = server.lock().reads.iter().find(|uri| uri.contains("configmaps")).unwrap().clone();
    assert!(
        first.starts_with("/api/v1/namespaces/web/configmaps?") && first.contains("shardSelector="),
        "{first}"
    );
    assert!(!first.contains("resourceVersion") && !first.contains("watch"), "{first}");

    server.lock().objects.get_mut("configmaps").unwrap()[1] = object("changes", 2, 9);
    let mut b = Replica::start(&server).await;
    pass(16).await;
    assert_eq!([a.open(), b.open(), a.maps.len(), b.maps.len()], [128, 128, 2, 1]);
    assert_eq!(taken(&mut a.changed_maps), ["changes@9"]);
    assert_eq!(taken(&mut b.changed_maps), ["moves@3"]);
    assert_eq!([a.member.status().dropped, b.member.status().dropped], [1, 2]);
    assert!(a.reconcile(object("moves", 200, 3)).is_none());

    b.leave().await.unwrap();
    pass(2).await;
    assert_eq!([a.open(), b.open(), a.member.status().members], [256, 0, 1]);
    assert_eq!(taken(&mut a.changed_maps), ["moves@3"]);
}

#[tokio::test(start_paused = true)]
async fn a_predicate_filter_passes_the_objects_of_a_slot_that_returns() {
    let at_revision = |revision| {
        let mut maps = vec![object("stays", 1, revision), object("returns", 200, 1)];
        for map in &mut maps {
            map["metadata"]["generation"] = json!(1);
        }
        maps
    };
    let server = with_maps(at_revision(2));
    let a = Replica::start(&server).await;
    let mut filtered =
        pin!(a.changed_maps.predicate_filter(predicates::generation, PredicateConfig::default()));
    pass(24).await;
    assert_eq!(taken(&mut filtered), ["returns@1", "stays@2"]);

    server.lock().objects.insert("configmaps", at_revision(3));
    let mut b = Replica::start(&server).await;
    pass(16).await;
    b.leave().await.unwrap();
    pass(2).await;
    assert_eq!(taken(&mut filtered), ["returns@1"]);
}

#[tokio::test(start_paused = true)]
async fn a_running_reconcile_holds_back_its_slot_only() {
    let server = with_maps(vec![object("stuck", 200, 1)]);
    server.lock().loses_changes = true;
    let mut a = Replica::start(&server).await;
    pass(26).await;
    assert!(a.reconcile(object("gone", 200, 1)).is_none());
    // The future is never polled: the call itself is the admission.
    let running = (a.gate)(a.maps.state().remove(0), Arc::new(()));
    let mut b = Replica::start(&server).await;
    a.stop.take();
    pass(40).await;
    assert_eq!([a.open(), a.member.status().draining, a.maps.len(), b.open()], [0, 1, 1, 255]);
    assert!(a.reconcile(object("stuck", 200, 1)).is_none() && b.reconcile(object("stuck", 200, 1)).is_none());
    drop(running);
    a.leave().await.unwrap();
    pass(4).await;
    assert!(b.reconcile(object("stuck", 200, 1)).is_some());
    assert_eq!(*a.exit.lock(), None);
}

pub(super) fn child_of(slot: u8, revision: u32) -> Value {
    let mut child = object("child", 7, revision);
    let owner = json!({ "apiVersion": "v1", "kind": "ConfigMap", "name": "o", "uid": uid_in(slot), "controller": true });
    child["metadata"]["ownerReferences"] = json!([owner]);
    child
}

#[tokio::test(start_paused = true)]
async fn a_child_follows_its_owner_without_a_refused_selector() {
    let server = Shared::default();
    server.lock().refusal = Some(("controllerUID", 400));
    let mut a = Replica::start(&server).await;
    pass(24).await;
    let modified = |object: Value| json!({ "type": "MODIFIED", "object": object });
    let events = [child_of(200, 51), child_of(1, 52), child_of(200, 53)].map(modified);
    server.lock().events.insert("secrets", events.into());
    server.lock().reads.clear();
    // A second member makes the first list and watch again, for slots 0 to 127.
    let _b = Replica::start(&server).await;
    pass(16).await;
    assert_eq!(taken(&mut a.changed_secrets), ["child@52", "child@52"], "the adoption and the loss");
    let reads = server.lock().reads.clone();
    let selects = |watches: bool| {
        let is_match = |uri: &&String| uri.contains("controllerUID") && uri.contains("watch=true") == watches;
        reads.iter().filter(is_match).count()
    };
    assert_eq!([selects(false), selects(true)], [2, 0], "{reads:?}");
}

#[tokio::test(start_paused = true)]
async fn a_cache_that_cannot_list_keeps_slots_closed_and_ends_the_member() {
    let server = Shared::default();
    server.lock().refusal = Some(("/secrets", 503));
    let mut a = Replica::start(&server).await;
    pass(135).await;
    assert_eq!(a.member.status().syncing, 256);
    pass(12).await;
    assert!(!a.member.status().joined);
    let error = a.leave().await.unwrap_err().to_string();
    assert!(error.contains("Secret did not sync") && error.contains("refused"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn an_outage_cancels_the_reconciles_and_the_members_join_again() {
    let server = with_maps(vec![object("low", 1, 1), object("high", 200, 2)]);
    let mut replicas = [Replica::start(&server).await, Replica::start(&server).await];
    pass(26).await;
    let names = replicas.each_ref().map(|replica| replica.member.name().to_owned());
    let mut running = JoinSet::new();
    for replica in &mut replicas {
        assert_eq!(taken(&mut replica.changed_maps).len(), 1);
        running.spawn((replica.gate)(replica.maps.state().remove(0), Arc::new(())));
    }
    server.lock().refusal = Some(("/", 503));
    pass(5).await;
    assert!(running.try_join_next().is_none());
    pass(8).await;
    assert!(running.try_join_next().is_some() && running.try_join_next().is_some());
    pass(300).await;
    for replica in &replicas {
        assert!(replica.member.status().joined && replica.open() == 0 && replica.maps.is_empty());
    }

    server.lock().refusal = None;
    pass(5).await;
    let lease = json!(server.lock().lease).to_string();
    for (replica, former) in replicas.iter_mut().zip(names) {
        assert!(lease.contains(replica.member.name()) && !lease.contains(&former), "{lease}");
        assert_eq!([replica.open(), taken(&mut replica.changed_maps).len()], [128, 1]);
        assert_eq!(*replica.exit.lock(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_renewal_just_before_the_deadline_enqueues_the_cancelled_objects() {
    let server = with_maps(vec![object("a", 1, 1)]);
    let mut a = Replica::start(&server).await;
    pass(24).await;
    let name = a.member.name().to_owned();
    taken(&mut a.changed_maps);
    let running = a.reconcile(object("a", 1, 1)).unwrap();
    server.lock().refusal = Some(("/leases", 503));
    running.await.unwrap();
    assert!(a.reconcile(object("a", 1, 1)).is_none());
    server.lock().refusal = None;
    pass(4).await;
    assert_eq!((a.member.name(), a.open()), (name.as_str(), 256));
    assert_eq!(taken(&mut a.changed_maps), ["a@1"]);
}

#[tokio::test(start_paused = true)]
async fn a_member_outlives_its_lease_unless_a_reconcile_runs_at_the_deadline() {
    for is_stuck in [false, true] {
        let server = with_maps(vec![object("a", 1, 1)]);
        let mut a = Replica::start(&server).await;
        pass(24).await;
        // A future that is not polled cannot be cancelled.
        let running = a.reconcile(object("a", 1, 1)).unwrap();
        server.lock().lease = None;
        pass(2).await;
        assert_eq!([a.open(), a.maps.len()], [0, 1], "the store must outlast the reconcile");
        let _stuck = is_stuck.then_some(running);
        pass(26).await;
        assert_eq!((a.exit.lock().is_some(), a.open()), (is_stuck, if is_stuck { 0 } else { 256 }));
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_stops_during_an_outage() {
    let server = Shared::default();
    let mut a = Replica::start(&server).await;
    pass(24).await;
    server.lock().refusal = Some(("/", 503));
    a.leave().await.unwrap();
    assert!(!a.member.status().joined && a.exit.lock().is_none());
}

/// The thread reads the real clock, while the test blocks its runtime.
#[tokio::test(start_paused = true)]
async fn the_deadline_needs_no_runtime() {
    let ownership = Arc::new(Ownership::new("placeholder", Times::scaled(0.001)));
    let cache = ownership.add_cache("Kind".to_owned(), None);
    let metadata = serde_json::from_value(new_lease("group")["metadata"].clone()).unwrap();
    assert!(ownership.learn(Lease::parse(metadata).unwrap(), ownership.now()));
    ownership.confirm(cache, ownership.target());
    let gate = GateGuard(Arc::clone(&ownership));
    let running = gate.admit(1).unwrap();
    let (exited, wait) = mpsc::sync_channel(1);
    let exit = Arc::new(move |reason: &str| exited.send(reason.to_owned()).unwrap());
    enforce_deadline(Arc::downgrade(&ownership), exit).unwrap();
    assert!(wait.recv_timeout(Duration::from_secs(60)).unwrap().contains("deadline"));

    drop(running);
    tokio::time::advance(ownership.times.deadline).await;
    assert!(gate.admit(1).is_none() && ownership.time_until_exit().is_none());
}

#[track_caller]
pub(super) fn assert_remedy<T>(result: Result<T, Error>, remedy: &str) {
    let message = result.err().unwrap().to_string();
    assert!(message.contains(remedy), "{message}");
}

#[tokio::test(start_paused = true)]
async fn mistakes_fail_at_start_with_their_remedy() {
    let server = Shared::default();
    for verb in ["GET", "POST", "PATCH"] {
        server.lock().refusal = Some((verb, 403));
        assert_remedy(joined(&server, "group").await, "ops/group; grant get, create and patch");
    }
    server.lock().refusal = Some(("POST", 404));
    assert_remedy(joined(&server, "group").await, "create the namespace");
    server.lock().refusal = None;
    assert_remedy(joined(&server, "../pods").await, "use lower-case letters");

    let maps = || Api::<ConfigMap>::all(client(&server));
    let member = joined(&server, "group").await.unwrap();
    member.primary(maps(), Config::default()).unwrap();
    assert_remedy(member.owned(maps(), Config::default()), "declare it once");
    assert_remedy(member.run(async {}).await, "wrap the reconcile function in `gate`");
    assert_remedy(member.primary(maps(), Config::default()), "before `run`");
    let member = joined(&server, "group").await.unwrap();
    let _gate = member.gate(never_ends::<Secret>);
    assert_remedy(member.run(async {}).await, "call `primary` for Secret");
    assert_eq!(server.lock().lease, None, "the checks change nothing");

    server.lock().lease = Some(json!({ "metadata": { "name": "group" } }));
    assert_remedy(joined(&server, "group").await, "give the group another name");
}

#[test]
fn member_names_fit_an_annotation() {
    for host in ["", "op-7d9c-x2", "_é.", &"long.".repeat(50)] {
        let name = member_name(host);
        assert!(name.len() <= 63 && name.starts_with(|c: char| c.is_ascii_alphanumeric()), "{name}");
        assert!(name.is_ascii() && name != member_name(host), "{name}");
    }
}
