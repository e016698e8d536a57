//! Tests of the watch scenario: every scope, and detection of incorrect streams.

use std::num::NonZeroU32;

use weir_bench::check::Violation;
use weir_bench::client::HttpVersion;
use weir_bench::collection::ResourceKind;
use weir_bench::fill::fill;
use weir_bench::run::RunError;
use weir_bench::schedule::Plan;
use weir_bench::watchers::SyncMode;
use weir_bench::watches::{WatchScope, WatchSettings};

use crate::common::{Fixture, plan, settings};

const WHOLE: WatchSettings =
    WatchSettings { kind: ResourceKind::Pods, count: 6, watched: WatchScope::Whole, begin: SyncMode::Now };

#[tokio::test]
async fn every_write_reaches_every_unfiltered_watcher() {
    let fixture = Fixture::filled(ResourceKind::Pods, 10).await;
    for begin in [SyncMode::Now, SyncMode::WatchList] {
        let row = WatchSettings { begin, ..WHOLE }.run(&fixture.endpoint, plan(20)).await.unwrap();
        assert_eq!((row.count, row.failed()), (120, 0), "{}", row.what);
        let initial = if begin == SyncMode::WatchList { 6 * (10 + 1) } else { 0 };
        assert!(row.checked >= 120 + initial, "{}: {}", row.what, row.checked);
        assert_eq!(row.latency.count, 120);
    }
}

#[tokio::test]
async fn scoped_watchers_receive_only_their_scope() {
    let fixture = Fixture::filled(ResourceKind::Pods, 10).await;
    // Ten pods on five nodes and ten watchers, so each write reaches two.
    let nodes = WatchSettings { count: 10, watched: WatchScope::Node, ..WHOLE };
    assert_eq!(nodes.run(&fixture.endpoint, plan(20)).await.unwrap().count, 40);
    let names = WatchSettings { count: 10, watched: WatchScope::Name, ..WHOLE };
    assert_eq!(names.run(&fixture.endpoint, plan(20)).await.unwrap().count, 20);
}

#[tokio::test]
async fn bursts_are_delivered_over_http1() {
    let fixture = Fixture::with(HttpVersion::Http1).await;
    fill(&fixture.endpoint, settings(ResourceKind::Secrets, 5)).await.unwrap();
    let burst = NonZeroU32::new(8).unwrap();
    // With HTTP/1.1 each watch takes a connection, more than there are for other requests.
    let watches = WatchSettings { kind: ResourceKind::Secrets, ..WHOLE };
    let row = watches.run(&fixture.endpoint, Plan { burst, ..plan(16) }).await.unwrap();
    assert_eq!((row.count, row.failed()), (96, 0));
}

#[tokio::test]
async fn aborted_watch_resumes_from_its_last_revision() {
    let fixture = Fixture::filled(ResourceKind::Pods, 10).await;
    let pods = fixture.sim.resource("pods").unwrap();
    for events in 1..4 {
        fixture.sim.instance(0).cut_after(pods, events);
    }
    let row = WHOLE.run(&fixture.endpoint, plan(30)).await.unwrap();
    assert_eq!(row.count, 180);
    let reopened = row.figures.iter().find(|figure| figure.what.starts_with("streams")).unwrap();
    assert_eq!(reopened.value, 3.0);
}

#[tokio::test]
async fn lost_event_fails_the_run() {
    let fixture = Fixture::filled(ResourceKind::Pods, 10).await;
    fixture.sim.instance(0).lose_next(fixture.sim.resource("pods").unwrap());
    let result = WHOLE.run(&fixture.endpoint, plan(10)).await;
    let Err(RunError::Wrong { wrong: violation, .. }) = result else { panic!("{result:?}") };
    assert!(matches!(*violation, Violation::Gap { .. }), "{violation}");
}

#[tokio::test]
async fn ignored_shard_selector_does_not_fit_the_scenario() {
    let fixture = Fixture::filled(ResourceKind::Pods, 10).await;
    let shards = WatchSettings { watched: WatchScope::Shard(2), ..WHOLE };
    let result = shards.run(&fixture.endpoint, plan(10)).await;
    assert!(matches!(result, Err(RunError::Unfit(_))), "{result:?}");
}

#[tokio::test]
async fn an_expired_watch_gets_a_new_initial_state() {
    let fixture = Fixture::filled(ResourceKind::Pods, 10).await;
    fixture.sim.instance(0).fail_watches(fixture.sim.resource("pods").unwrap(), 1, 410, 0);
    fixture.sim.take_requests();
    let row = WatchSettings { begin: SyncMode::List, ..WHOLE }.run(&fixture.endpoint, plan(5)).await.unwrap();
    assert!(row.failed() == 1 && row.failures[0].what.starts_with("410"), "{:?}", row.failures);
    let requests = fixture.sim.take_requests();
    assert_eq!(requests.iter().filter(|line| line.uri.contains("pods?resourceVersion=")).count(), 6 + 1);
}

#[tokio::test]
async fn a_long_run_ends_soon_after_a_lost_event() {
    let fixture = Fixture::filled(ResourceKind::Pods, 10).await;
    fixture.sim.instance(0).lose_next(fixture.sim.resource("pods").unwrap());
    let result = WatchSettings { count: 1, ..WHOLE }.run(&fixture.endpoint, plan(10_000)).await;
    assert!(matches!(result, Err(RunError::Wrong { .. })), "{result:?}");
    assert!(fixture.sim.log().len() < 10_000);
}
