//! Tests of the controller scenario, with and without WatchList.

use weir_bench::check::Violation;
use weir_bench::client::HttpVersion;
use weir_bench::collection::{ResourceKind, Scope, nth_range};
use weir_bench::controllers::ControllerSettings;
use weir_bench::measure::{Endpoints, Scenario};
use weir_bench::report::Report;
use weir_bench::run::RunError;
use weir_bench::watchers::{SyncMode, WatchSpec, WatcherGroup, WriteFlow, WriteMix};
use weir_sim::{RequestFilter, User};

use crate::common::{Fixture, plan};

pub(crate) const KINDS: [ResourceKind; 2] = [ResourceKind::Pods, ResourceKind::Secrets];

pub(crate) fn three_controllers(begin: SyncMode) -> ControllerSettings {
    ControllerSettings { count: 3, kinds: KINDS.to_vec(), begin, tokens: Vec::new() }
}

#[tokio::test]
async fn informers_sync_in_the_given_mode_and_receive_every_write() {
    let mut fixture = Fixture::filled_with(&KINDS, 10).await;
    fixture.sim.with_users(|users| users.set("other", User::admin("other")));
    for (begin, wire, lists) in [
        (SyncMode::WatchList, HttpVersion::Http2, 0),
        (SyncMode::List, HttpVersion::Http2, 6),
        (SyncMode::List, HttpVersion::Http1, 6),
    ] {
        fixture.endpoint.client_options.wire = wire;
        let controllers = ControllerSettings { tokens: vec!["other".to_owned()], ..three_controllers(begin) };
        let rows = controllers.run(&fixture.endpoint, plan(20)).await.unwrap();
        let counts: Vec<_> = rows.iter().map(|row| (row.unit, row.count, row.failed())).collect();
        assert_eq!(counts, [("informers", 6, 0), ("deliveries", 60, 0)]);
        assert!(rows[0].bytes > 6 * 10 * 2_500, "{}", rows[0].bytes);
        let requests = fixture.sim.take_requests();
        let count_requests =
            |part| requests.iter().filter(|line| line.user == "other" && line.uri.contains(part)).count();
        assert_eq!(
            (count_requests("resourceVersion=0"), count_requests("sendInitialEvents")),
            (lists, 6 - lists)
        );
    }
}

#[tokio::test]
async fn lost_event_fails_the_run() {
    for begin in [SyncMode::WatchList, SyncMode::List] {
        let fixture = Fixture::filled_with(&KINDS, 10).await;
        fixture.sim.instance(0).lose_next(fixture.sim.resource("secrets").unwrap());
        let result = three_controllers(begin).run(&fixture.endpoint, plan(10)).await;
        let Err(RunError::Wrong { wrong: violation, .. }) = result else { panic!("{result:?}") };
        assert!(matches!(*violation, Violation::Gap { .. }), "{violation}");
    }
}

#[tokio::test]
async fn initial_list_of_an_informer_is_verified() {
    // The simulated apiserver ignores shard selectors. No secret is written, so only their list can be wrong.
    let fixture = Fixture::filled_with(&KINDS, 10).await;
    let pods = fixture.endpoint.writer(ResourceKind::Pods).await.unwrap();
    let secrets = fixture.endpoint.writer(ResourceKind::Secrets).await.unwrap();
    let watch = WatchSpec::new(&fixture.endpoint.client(), &secrets, Scope::Shard(nth_range(0, 4)));
    let watchers = WatcherGroup::open(&fixture.endpoint, vec![watch], SyncMode::List).await.unwrap();
    let result =
        watchers.rows("test", WriteMix::new([WriteFlow::all_objects(&pods)]).unwrap(), plan(1)).await;
    let Err(RunError::Wrong { wrong: violation, .. }) = result else { panic!("{result:?}") };
    assert!(matches!(*violation, Violation::OutOfScope { .. }), "{violation}");
}

#[tokio::test]
async fn sync_and_deliveries_are_compared_separately() {
    let fixture = Fixture::filled_with(&KINDS, 10).await;
    let endpoints = Endpoints::Two { a: fixture.endpoint.clone(), b: fixture.endpoint.clone(), rounds: 2 };
    let mut report = Report::begin(Vec::new());
    Scenario::Controllers(three_controllers(SyncMode::List))
        .run(&endpoints, plan(8), &mut report)
        .await
        .unwrap();
    let counts: Vec<_> = report.rows.iter().map(|row| row.count).collect();
    assert_eq!(counts, [6, 6, 12, 12, 6, 6, 12, 12]);
    let compared: Vec<_> = report.comparisons.iter().map(|comparison| &*comparison.what).collect();
    assert_eq!(compared, ["3 controllers of pods+secrets list, sync", "3 controllers of pods+secrets list"]);
}

#[tokio::test]
async fn rejected_watches_are_failures_of_the_sync() {
    let fixture = Fixture::filled_with(&KINDS, 10).await;
    fixture.sim.instance(0).refuse(RequestFilter::verb("watch"), 4, 429);
    let rows = three_controllers(SyncMode::WatchList).run(&fixture.endpoint, plan(2)).await.unwrap();
    assert_eq!((rows[0].count, rows[0].failed(), rows[1].failed()), (6, 4, 0));
}

#[tokio::test]
async fn only_the_generators_secrets_are_requested() {
    let fixture = Fixture::filled_with(&KINDS, 10).await;
    fixture.sim.take_requests();
    three_controllers(SyncMode::List).run(&fixture.endpoint, plan(2)).await.unwrap();
    let uris = fixture.sim.take_requests().into_iter().map(|line| line.uri);
    let mut uris: Vec<_> = uris.filter(|uri| uri.contains("/api/v1/secrets")).collect();
    uris.extend(
        [Scope::Tier("a".to_owned()), Scope::Shard(nth_range(0, 2))]
            .map(|scope| scope.path(ResourceKind::Secrets)),
    );
    assert_eq!(uris.len(), 1 + 2 * 3 + 2);
    assert!(uris.iter().all(|uri| uri.contains("managed-by%3Dweir-bench")), "{uris:?}");
}
