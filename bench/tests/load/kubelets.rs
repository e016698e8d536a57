//! Tests of the kubelet scenario: its watches, its writes and their verification.

use std::time::Duration;

use weir_bench::check::Violation;
use weir_bench::collection::ResourceKind;
use weir_bench::kubelets::KubeletSettings;
use weir_bench::run::RunError;
use weir_bench::schedule::Rate;
use weir_bench::watchers::SyncMode;

use crate::common::{Fixture, plan};

const KINDS: [ResourceKind; 5] = [
    ResourceKind::Pods,
    ResourceKind::Services,
    ResourceKind::ConfigMaps,
    ResourceKind::Secrets,
    ResourceKind::Nodes,
];

/// Two of the five nodes. Of eight writes two go to pods, two to leases, and one to each other kind.
fn two_kubelets(begin: SyncMode) -> KubeletSettings {
    KubeletSettings {
        count: 2,
        mounts: 2,
        begin,
        lease_every: Duration::from_millis(10),
        status_every: Duration::from_millis(20),
        changes: Rate::new(100.0).unwrap(),
        tokens: Vec::new(),
    }
}

#[tokio::test]
async fn kubelets_watch_and_write_their_own_objects() {
    let fixture = Fixture::filled_with(&KINDS[..4], 10).await;
    for begin in [SyncMode::WatchList, SyncMode::List] {
        fixture.sim.take_requests();
        let rows = two_kubelets(begin).run(&fixture.endpoint, plan(40)).await.unwrap();
        // A service update reaches both kubelets, a lease update neither, and any other update one.
        assert_eq!((rows[0].count, rows[1].count, rows[1].failed()), (2 * 9, 2 * 5 + 10 + 3 * 5, 0));
        let requests = fixture.sim.take_requests();
        let count_requests =
            |verb, part| requests.iter().filter(|line| line.verb == verb && line.uri.contains(part)).count();
        let watched = ["spec.nodeName", "metadata.name", "/services", "/csidrivers", "/runtimeclasses"];
        assert_eq!(watched.map(|part| count_requests("watch", part)), [2, 2 * 5, 2, 2, 2]);
        let written = ["/pods/", "/nodes/", "/status", "/leases/"];
        assert_eq!(written.map(|part| count_requests("patch", part)), [10, 5, 15, 10]);
    }
}

#[tokio::test]
async fn lost_event_of_any_kind_fails_the_run() {
    for kind in KINDS {
        let fixture = Fixture::filled_with(&KINDS, 5).await;
        fixture.sim.instance(0).lose_next(fixture.sim.resource(kind.plural()).unwrap());
        // Every watch gets at least two writes, so the second reveals the gap.
        let result = two_kubelets(SyncMode::WatchList).run(&fixture.endpoint, plan(64)).await;
        let Err(RunError::Wrong { wrong: violation, what: path, .. }) = result else {
            panic!("{kind}: {result:?}")
        };
        assert!(
            matches!(*violation, Violation::Gap { .. }) && path.contains(kind.plural()),
            "{path}: {violation}"
        );
    }
}

#[tokio::test]
async fn error_names_the_unfilled_kind() {
    let fixture = Fixture::filled(ResourceKind::Pods, 5).await;
    let result = two_kubelets(SyncMode::List).run(&fixture.endpoint, plan(1)).await;
    assert!(matches!(result, Err(RunError::Empty(ResourceKind::Services))), "{result:?}");
}
