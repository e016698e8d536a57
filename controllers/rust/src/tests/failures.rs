//! Runs real controllers against the apiserver in memory: a member holds slots only while its controller works.

use std::io::Write;
use std::sync::Arc;

use futures_util::{FutureExt, StreamExt, stream};
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret};
use kube::Api;
use kube_runtime::Controller;
use kube_runtime::controller::Action;
use kube_runtime::watcher::Config;
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use super::group::{Reconcile, SCALE, assert_remedy, child_of, joined, never_ends, pass, with_maps};
use super::server::{Shared, client, object};
use crate::{Error, Member, Options};

type Reconciler = fn(Arc<ConfigMap>, Arc<()>) -> Reconcile;

fn succeeds(_: Arc<ConfigMap>, _: Arc<()>) -> Reconcile {
    std::future::ready(Ok(Action::await_change())).boxed()
}

fn panics(_: Arc<ConfigMap>, _: Arc<()>) -> Reconcile {
    async { panic!("the test's reconcile panics") }.boxed()
}

fn no_retry<E>(_: Arc<ConfigMap>, _: &E, _: Arc<()>) -> Action {
    Action::await_change()
}

fn server() -> Shared {
    let server = with_maps(vec![object("a", 1, 1)]);
    server.lock().accepts_idle_watches = true;
    server
}

fn maps(server: &Shared) -> Api<ConfigMap> {
    Api::all(client(server))
}

/// A member and its controller of ConfigMaps, with sharded Secrets and an ordinary watcher of Pods.
async fn build(server: &Shared) -> (Member, Controller<ConfigMap>) {
    let options = Options::default().time_scale(SCALE);
    let member = Member::new(client(server), "group", options, Arc::new(|_: &str| {})).await.unwrap();
    let (store, triggers) = member.primary(maps(server), Config::default()).unwrap();
    let (_, children) = member.controlled(Api::<Secret>::all(client(server)), Config::default()).unwrap();
    let controller = Controller::for_stream(triggers, store)
        .owns_stream(children)
        .owns(Api::<Pod>::all(client(server)), Config::default());
    (member, controller)
}

/// `run_controller`, with a channel for its signals.
struct Operator {
    member: Member,
    signals: mpsc::Sender<()>,
    task: JoinSet<Result<(), Error>>,
}

impl Operator {
    async fn start(server: &Shared, reconcile: Reconciler) -> Self {
        let (member, controller) = build(server).await;
        Self::run(member, controller, reconcile)
    }

    fn run(member: Member, controller: Controller<ConfigMap>, reconcile: Reconciler) -> Self {
        let errors = member.gated(controller, reconcile, no_retry, Arc::new(()));
        let (signals, mut received) = mpsc::channel(2);
        let received = stream::poll_fn(move |context| received.poll_recv(context)).boxed();
        let running = member.clone();
        let mut task = JoinSet::new();
        task.spawn(async move { running.supervise::<ConfigMap>(errors, received).await });
        Self { member, signals, task }
    }

    fn works(&self) -> bool {
        self.member.status().joined && self.member.status().open == 256
    }

    /// The result of a member that has returned and is not in the table.
    #[track_caller]
    fn result(&mut self, server: &Shared) -> Result<(), Error> {
        let result = self.task.try_join_next().expect("the member still runs").unwrap();
        assert_left(&self.member, server);
        result
    }
}

#[track_caller]
fn assert_left(member: &Member, server: &Shared) {
    assert!(!member.status().joined);
    let lease = json!(server.lock().lease).to_string();
    assert!(!lease.contains(member.name()), "{lease}");
}

#[tokio::test(start_paused = true)]
async fn a_signal_ends_a_controller_with_ordinary_watchers_and_a_second_cancels_its_reconciles() {
    for (reconcile, signals) in [(succeeds as Reconciler, 1), (never_ends::<ConfigMap>, 2)] {
        let server = server();
        let mut operator = Operator::start(&server, reconcile).await;
        pass(300).await;
        assert!(operator.works());
        for sent in 0..signals {
            assert_eq!(operator.member.status().draining, sent);
            operator.signals.send(()).await.unwrap();
            pass(3).await;
        }
        operator.result(&server).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_leaves_when_its_controller_ends_or_panics() {
    let server = server();
    let mut operator = Operator::start(&server, panics).await;
    pass(28).await;
    assert_remedy(operator.result(&server), "has panicked");

    let (member, controller) = build(&server).await;
    let (stop, stopped) = oneshot::channel::<()>();
    let mut operator = Operator::run(member, controller.graceful_shutdown_on(stopped.map(drop)), succeeds);
    pass(4).await;
    assert!(operator.works());
    drop(stop);
    pass(3).await;
    operator.result(&server).unwrap();
}

#[tokio::test(start_paused = true)]
async fn run_fails_when_a_gated_controller_panics_in_another_task() {
    let server = server();
    let (member, controller) = build(&server).await;
    let mut task = JoinSet::new();
    task.spawn(controller.run(member.gate(panics), no_retry, Arc::new(())).for_each(|_| async {}));
    assert_remedy(member.run(pass(28)).await, "has ended or panicked");
    assert_left(&member, &server);
}

#[tokio::test(start_paused = true)]
async fn run_fails_when_its_controller_is_never_polled() {
    let server = server();
    let (member, controller) = build(&server).await;
    let _idle = controller.run(member.gate(succeeds), no_retry, Arc::new(()));
    assert_remedy(member.run(pass(160)).await, "nothing has read the triggers of ConfigMap");
    assert_left(&member, &server);
}

#[tokio::test(start_paused = true)]
async fn a_member_leaves_when_a_watch_fails_for_good() {
    for (requests, code, limit, remedy) in [
        ("secrets?&watch", 403, 20, "Secret did not sync"),
        ("secrets?&watch", 503, 120, "Secret did not sync"),
        ("secrets?&watch", 200, 120, "ended at once"),
        ("/pods", 403, 20, "a watcher of the controller is forbidden"),
    ] {
        let server = server();
        let mut operator = Operator::start(&server, succeeds).await;
        pass(24).await;
        server.lock().refusal = Some((requests, code));
        pass(limit - 2).await;
        assert!(operator.works(), "{requests} {code}");
        pass(30).await;
        assert_remedy(operator.result(&server), remedy);
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_recovers_without_events_ends_no_member() {
    let server = server();
    let operator = Operator::start(&server, succeeds).await;
    for _ in 0..3 {
        pass(40).await;
        server.lock().refusal = Some(("secrets?&watch", 403));
        pass(10).await;
        server.lock().refusal = None;
    }
    assert!(operator.works());
}

#[tokio::test(start_paused = true)]
async fn a_failed_member_is_not_ready_while_a_reconcile_holds_a_slot() {
    let server = server();
    let operator = Operator::start(&server, never_ends::<ConfigMap>).await;
    pass(24).await;
    server.lock().refusal = Some(("/secrets", 403));
    pass(40).await;
    let status = operator.member.status();
    assert!(!status.joined && status.open == 0 && status.draining == 1, "{status:?}");
}

#[tokio::test(start_paused = true)]
async fn a_member_leaves_when_its_list_hangs_after_a_release() {
    let server = server();
    let mut first = Operator::start(&server, succeeds).await;
    pass(24).await;
    server.lock().hangs = true;
    let _second = Operator::start(&server, succeeds).await;
    pass(30).await;
    assert_eq!(first.member.status().open, 128);
    pass(115).await;
    assert_remedy(first.result(&server), "did not sync");
}

#[tokio::test(start_paused = true)]
async fn a_missing_right_fails_before_the_member_joins() {
    for (requests, remedy) in [
        ("/configmaps", "cannot list the sharded kind ConfigMap"),
        ("secrets?&watch", "cannot watch the sharded kind Secret"),
    ] {
        let server = server();
        server.lock().refusal = Some((requests, 403));
        let mut operator = Operator::start(&server, succeeds).await;
        pass(1).await;
        assert_remedy(operator.result(&server), remedy);
        assert_eq!(server.lock().lease, None);
    }
}

#[tokio::test(start_paused = true)]
async fn each_controller_needs_its_triggers_and_its_gate() {
    let server = server();
    let run = async |member: Member, controller: Controller<ConfigMap>| {
        let mut operator = Operator::run(member, controller, succeeds);
        pass(1).await;
        operator.result(&server)
    };
    let (member, controller) = build(&server).await;
    let _second = member.gate(succeeds);
    assert_remedy(run(member, controller).await, "call `primary` once for each controller");

    let (member, _unused) = build(&server).await;
    let unsharded = Controller::new(maps(&server), Config::default());
    assert_remedy(run(member, unsharded).await, "pass the result to `Controller::for_stream`");

    let (member, controller) = build(&server).await;
    let _ungated = member.primary(maps(&server), Config::default()).unwrap();
    assert_remedy(run(member, controller).await, "a reader of ConfigMap without a gate");

    let member = joined(&server, "group").await.unwrap();
    drop(member.primary(maps(&server), Config::default()).unwrap());
    let _gate = member.gate(succeeds);
    assert_remedy(member.run(async {}).await, "call `primary` once");
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_primary_owner_that_is_not_the_controller_is_reported_once() {
    let log = Log::default();
    let writer = log.clone();
    let _logging = tracing::subscriber::set_default(
        tracing_subscriber::fmt().with_writer(move || writer.clone()).finish(),
    );
    let child = |name: &str, kind: &str, is_controller: bool| {
        let mut child = child_of(200, 2);
        child["metadata"]["name"] = json!(name);
        child["metadata"]["ownerReferences"][0]["kind"] = json!(kind);
        child["metadata"]["ownerReferences"][0]["controller"] = json!(is_controller);
        child
    };
    let server = server();
    let children = vec![
        child("controlled", "ConfigMap", true),
        child("foreign", "Pod", false),
        child("shared", "ConfigMap", false),
        child("later", "ConfigMap", false),
    ];
    server.lock().objects.insert("secrets", children);
    let operator = Operator::start(&server, succeeds).await;
    pass(24).await;
    assert!(operator.works());
    let log = String::from_utf8(log.0.lock().clone()).unwrap();
    let reports: Vec<_> = log.lines().filter(|line| line.contains("misses its child")).collect();
    assert!(matches!(reports[..], [report] if report.contains("/shared")), "{log}");
}
