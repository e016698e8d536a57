//! Tests of the list scenario: every shape, and detection of incorrect responses.

use weir_bench::client::HttpVersion;
use weir_bench::collection::ResourceKind;
use weir_bench::fill::fill;
use weir_bench::lists::{BeforeList, ListConsistency, ListEncoding, ListSettings, ListShape};
use weir_bench::run::RunError;
use weir_sim::RequestFilter;

use crate::common::{Fixture, figure, plan, settings};

const FULL: ListSettings = ListSettings {
    kind: ResourceKind::Pods,
    shape: ListShape::Full,
    form: ListEncoding::Json,
    version: ListConsistency::Consistent,
    between: BeforeList::Write,
};

#[tokio::test]
async fn every_shape_and_freshness_is_measured_and_verified() {
    let fixture = Fixture::filled(ResourceKind::Pods, 30).await;
    let shapes = [
        ListShape::Full,
        ListShape::Paged(7),
        ListShape::Namespace,
        ListShape::Node,
        ListShape::SameNode,
        ListShape::Label,
    ];
    for shape in shapes {
        for version in [ListConsistency::Consistent, ListConsistency::Any, ListConsistency::Exact] {
            let row = ListSettings { shape, version, ..FULL };
            let row = row.run(&fixture.endpoint, plan(20)).await.unwrap();
            assert_eq!((row.count, row.checked, row.failed()), (20, 20, 0), "{}", row.what);
            assert!(row.bytes > 0 && row.latency.count == 20, "{}", row.what);
            #[cfg(target_os = "linux")]
            assert_eq!(row.servers.len(), 1, "{}", row.what);
        }
    }
}

#[tokio::test]
async fn metadata_lists_are_smaller_than_full_lists() {
    let fixture = Fixture::filled(ResourceKind::ConfigMaps, 30).await;
    let full = ListSettings { kind: ResourceKind::ConfigMaps, ..FULL };
    let whole = full.run(&fixture.endpoint, plan(5)).await.unwrap();
    let row =
        ListSettings { form: ListEncoding::Metadata, ..full }.run(&fixture.endpoint, plan(5)).await.unwrap();
    assert_eq!((row.count, row.failed()), (5, 0));
    assert!(row.bytes < whole.bytes / 2, "{} of {}", row.bytes, whole.bytes);
}

#[tokio::test]
async fn lists_work_over_http1() {
    let fixture = Fixture::with(HttpVersion::Http1).await;
    fill(&fixture.endpoint, settings(ResourceKind::Secrets, 10)).await.unwrap();
    let row =
        ListSettings { kind: ResourceKind::Secrets, ..FULL }.run(&fixture.endpoint, plan(20)).await.unwrap();
    assert_eq!((row.count, row.failed()), (20, 0));
}

#[tokio::test]
async fn stale_list_passes_with_resource_version_zero() {
    let fixture = Fixture::filled(ResourceKind::Pods, 10).await;
    fixture.sim.instance(0).hold();
    let lagging = ListSettings { version: ListConsistency::Any, ..FULL };
    lagging.run(&fixture.endpoint, plan(5)).await.unwrap();
}

#[tokio::test]
async fn ignored_shard_selector_does_not_fit_the_scenario() {
    let fixture = Fixture::filled(ResourceKind::Pods, 10).await;
    let sharded = ListSettings { shape: ListShape::Sharded(4), ..FULL };
    let result = sharded.run(&fixture.endpoint, plan(8)).await;
    assert!(matches!(result, Err(RunError::Unfit(_))), "{result:?}");
}

#[tokio::test]
async fn failures_are_counted_and_void_the_row() {
    let fixture = Fixture::filled(ResourceKind::Pods, 10).await;
    let pods = fixture.sim.resource("pods").unwrap();
    // The first write of a run opens the connections and is not counted.
    fixture.sim.instance(0).refuse(RequestFilter::both("patch", pods), 4, 500);
    let row = FULL.run(&fixture.endpoint, plan(10)).await.unwrap();
    assert_eq!((row.count, row.failed(), row.void), (7, 3, true));
    assert!(row.failures[0].what.starts_with("500"), "{:?}", row.failures);
}

#[tokio::test]
async fn truncated_body_is_a_request_error() {
    let fixture = Fixture::filled(ResourceKind::Pods, 10).await;
    fixture.sim.instance(0).truncate_at(fixture.sim.resource("pods").unwrap(), 5_000);
    let result = FULL.run(&fixture.endpoint, plan(8)).await;
    assert!(matches!(result, Err(RunError::Request { .. })), "{result:?}");
}

#[tokio::test]
async fn empty_collection_is_an_error() {
    let fixture = Fixture::start().await;
    let result = FULL.run(&fixture.endpoint, plan(1)).await;
    assert!(matches!(result, Err(RunError::Empty(ResourceKind::Pods))), "{result:?}");
}

#[tokio::test]
async fn a_plan_of_no_requests_sends_none() {
    let fixture = Fixture::filled(ResourceKind::Pods, 1).await;
    assert_eq!(FULL.run(&fixture.endpoint, plan(0)).await.unwrap().count, 0);
}

#[tokio::test]
async fn a_slow_write_counts_against_its_list() {
    let fixture = Fixture::filled(ResourceKind::Pods, 1).await;
    fixture.sim.instance(0).throttle_only(RequestFilter::verb("patch"), Some(10_000));
    let row = FULL.run(&fixture.endpoint, plan(1)).await.unwrap();
    assert!(row.latency.max >= figure(&row, "write p99 ms"), "{row:?}");
}
