//! Tests of the controller scenario, with and without WatchList.

use weir_bench::load::check::Wrong;
use weir_bench::load::client::Wire;
use weir_bench::load::collection::{Kind, Scope, nth_range};
use weir_bench::load::controllers::ControllerSettings;
use weir_bench::load::measure::{Endpoints, Measure};
use weir_bench::load::report::Report;
use weir_bench::load::run::RunError;
use weir_bench::load::watchers::{Audience, Begin, Flow, Mix, Watch};
use weir_sim::User;

use crate::common::{Bed, plan};

pub(crate) const KINDS: [Kind; 2] = [Kind::Pods, Kind::Secrets];

pub(crate) fn three(begin: Begin) -> ControllerSettings {
    ControllerSettings { count: 3, kinds: KINDS.to_vec(), begin, tokens: Vec::new() }
}

#[tokio::test]
async fn informers_sync_in_the_given_mode_and_receive_every_write() {
    let mut bed = Bed::filled_with(&KINDS, 10).await;
    bed.sim.with_users(|users| users.set("other", User::admin("other")));
    for (begin, wire, lists) in
        [(Begin::WatchList, Wire::Http2, 0), (Begin::List, Wire::Http2, 6), (Begin::List, Wire::Http1, 6)]
    {
        bed.endpoint.manner.wire = wire;
        let controllers = ControllerSettings { tokens: vec!["other".to_owned()], ..three(begin) };
        let rows = controllers.run(&bed.endpoint, plan(20)).await.unwrap();
        let counts: Vec<_> = rows.iter().map(|row| (row.unit, row.count, row.failed())).collect();
        assert_eq!(counts, [("informers", 6, 0), ("deliveries", 60, 0)]);
        assert!(rows[0].bytes > 6 * 10 * 2_500, "{}", rows[0].bytes);
        let requests = bed.sim.take_requests();
        let asked =
            |part| requests.iter().filter(|line| line.user == "other" && line.uri.contains(part)).count();
        assert_eq!((asked("?resourceVersion=0"), asked("sendInitialEvents")), (lists, 6 - lists));
    }
}

#[tokio::test]
async fn lost_event_fails_the_run() {
    for begin in [Begin::WatchList, Begin::List] {
        let bed = Bed::filled_with(&KINDS, 10).await;
        bed.sim.instance(0).lose_next(bed.sim.resource("secrets").unwrap());
        let ended = three(begin).run(&bed.endpoint, plan(10)).await;
        let Err(RunError::Wrong { wrong, .. }) = ended else { panic!("{ended:?}") };
        assert!(matches!(*wrong, Wrong::Gap { .. }), "{wrong}");
    }
}

#[tokio::test]
async fn initial_list_of_an_informer_is_verified() {
    // The simulated apiserver ignores shard selectors. No secret is written, so only their list can be wrong.
    let bed = Bed::filled_with(&KINDS, 10).await;
    let pods = bed.endpoint.writer(Kind::Pods).await.unwrap();
    let secrets = bed.endpoint.writer(Kind::Secrets).await.unwrap();
    let watch = Watch::new(&bed.endpoint.client(), &secrets, Scope::Shard(nth_range(0, 4)));
    let audience = Audience::open(&bed.endpoint, vec![watch], Begin::List).await.unwrap();
    let ended = audience.rows("test", Mix::new([Flow::of_all(&pods)]).unwrap(), plan(1)).await;
    let Err(RunError::Wrong { wrong, .. }) = ended else { panic!("{ended:?}") };
    assert!(matches!(*wrong, Wrong::OutOfScope { .. }), "{wrong}");
}

#[tokio::test]
async fn sync_and_deliveries_are_compared_separately() {
    let bed = Bed::filled_with(&KINDS, 10).await;
    let endpoints = Endpoints::Two { a: bed.endpoint.clone(), b: bed.endpoint.clone(), rounds: 2 };
    let mut report = Report::begin(Vec::new());
    Measure::Controllers(three(Begin::List)).run(&endpoints, plan(8), &mut report).await.unwrap();
    let counts: Vec<_> = report.rows.iter().map(|row| row.count).collect();
    assert_eq!(counts, [6, 6, 12, 12, 6, 6, 12, 12]);
    let compared: Vec<_> = report.comparisons.iter().map(|comparison| &*comparison.what).collect();
    assert_eq!(compared, ["3 controllers of pods+secrets list, sync", "3 controllers of pods+secrets list"]);
}
