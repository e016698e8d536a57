//! Tests of the kubelet scenario: its watches, its writes and their verification.

use std::time::Duration;

use weir_bench::load::check::Wrong;
use weir_bench::load::collection::Kind;
use weir_bench::load::kubelets::KubeletSettings;
use weir_bench::load::run::RunError;
use weir_bench::load::schedule::Rate;
use weir_bench::load::watchers::Begin;

use crate::common::{Bed, plan};

const KINDS: [Kind; 5] = [Kind::Pods, Kind::Services, Kind::ConfigMaps, Kind::Secrets, Kind::Nodes];

/// Two of the five nodes. Of eight writes two go to pods, two to leases, and one to each other kind.
fn two(begin: Begin) -> KubeletSettings {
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
    let bed = Bed::filled_with(&KINDS[..4], 10).await;
    for begin in [Begin::WatchList, Begin::List] {
        bed.sim.take_requests();
        let rows = two(begin).run(&bed.endpoint, plan(40)).await.unwrap();
        // A service update reaches both kubelets, a lease update neither, and any other update one.
        assert_eq!((rows[0].count, rows[1].count, rows[1].failed()), (2 * 9, 2 * 5 + 10 + 3 * 5, 0));
        let requests = bed.sim.take_requests();
        let asked =
            |verb, part| requests.iter().filter(|line| line.verb == verb && line.uri.contains(part)).count();
        let watched = ["spec.nodeName", "metadata.name", "/services", "/csidrivers", "/runtimeclasses"];
        assert_eq!(watched.map(|part| asked("watch", part)), [2, 2 * 5, 2, 2, 2]);
        let written = ["/pods/", "/nodes/", "/status", "/leases/"];
        assert_eq!(written.map(|part| asked("patch", part)), [10, 5, 15, 10]);
    }
}

#[tokio::test]
async fn lost_event_of_any_kind_fails_the_run() {
    for kind in KINDS {
        let bed = Bed::filled_with(&KINDS, 5).await;
        bed.sim.instance(0).lose_next(bed.sim.resource(kind.plural()).unwrap());
        // Every watch gets at least two writes, so the second reveals the gap.
        let ended = two(Begin::WatchList).run(&bed.endpoint, plan(64)).await;
        let Err(RunError::Wrong { wrong, what, .. }) = ended else { panic!("{kind}: {ended:?}") };
        assert!(matches!(*wrong, Wrong::Gap { .. }) && what.contains(kind.plural()), "{what}: {wrong}");
    }
}

#[tokio::test]
async fn error_names_the_unfilled_kind() {
    let bed = Bed::filled(Kind::Pods, 5).await;
    let ended = two(Begin::List).run(&bed.endpoint, plan(1)).await;
    assert!(matches!(ended, Err(RunError::Empty(Kind::Services))), "{ended:?}");
}
