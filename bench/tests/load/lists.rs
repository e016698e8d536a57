//! Tests of the list scenario: every shape, and detection of incorrect responses.

use weir_bench::load::check::Wrong;
use weir_bench::load::client::Wire;
use weir_bench::load::collection::Kind;
use weir_bench::load::fill::fill;
use weir_bench::load::lists::{Between, Form, ListSettings, Shape, Version};
use weir_bench::load::run::RunError;
use weir_sim::Fits;

use crate::common::{Bed, plan, settings};

const FULL: ListSettings = ListSettings {
    kind: Kind::Pods,
    shape: Shape::Full,
    form: Form::Json,
    version: Version::Consistent,
    between: Between::Write,
};

#[tokio::test]
async fn every_shape_and_freshness_is_measured_and_verified() {
    let bed = Bed::filled(Kind::Pods, 30).await;
    let shapes = [Shape::Full, Shape::Paged(7), Shape::Namespace, Shape::Node, Shape::SameNode, Shape::Label];
    for shape in shapes {
        for version in [Version::Consistent, Version::Any, Version::Exact] {
            let row = ListSettings { shape, version, ..FULL };
            let row = row.run(&bed.endpoint, plan(20)).await.unwrap();
            assert_eq!((row.count, row.checked, row.failed()), (20, 20, 0), "{}", row.what);
            assert!(row.bytes > 0 && row.latency.count == 20 && row.servers.len() == 1, "{}", row.what);
        }
    }
}

#[tokio::test]
async fn metadata_lists_are_smaller_than_full_lists() {
    let bed = Bed::filled(Kind::ConfigMaps, 30).await;
    let full = ListSettings { kind: Kind::ConfigMaps, ..FULL };
    let whole = full.run(&bed.endpoint, plan(5)).await.unwrap();
    let row = ListSettings { form: Form::Metadata, ..full }.run(&bed.endpoint, plan(5)).await.unwrap();
    assert_eq!((row.count, row.failed()), (5, 0));
    assert!(row.bytes < whole.bytes / 2, "{} of {}", row.bytes, whole.bytes);
}

#[tokio::test]
async fn lists_work_over_http1() {
    let bed = Bed::with(Wire::Http1).await;
    fill(&bed.endpoint, settings(Kind::Secrets, 10)).await.unwrap();
    let row = ListSettings { kind: Kind::Secrets, ..FULL }.run(&bed.endpoint, plan(20)).await.unwrap();
    assert_eq!((row.count, row.failed()), (20, 0));
}

#[tokio::test]
async fn stale_list_passes_with_resource_version_zero() {
    let bed = Bed::filled(Kind::Pods, 10).await;
    bed.sim.instance(0).hold();
    let lagging = ListSettings { version: Version::Any, ..FULL };
    lagging.run(&bed.endpoint, plan(5)).await.unwrap();
}

#[tokio::test]
async fn ignored_shard_selector_fails_the_run() {
    let bed = Bed::filled(Kind::Pods, 10).await;
    let sharded = ListSettings { shape: Shape::Sharded(4), ..FULL };
    let ended = sharded.run(&bed.endpoint, plan(8)).await;
    let Err(RunError::Wrong { wrong, .. }) = ended else { panic!("{ended:?}") };
    assert!(matches!(*wrong, Wrong::OutOfScope { .. }), "{wrong}");
}

#[tokio::test]
async fn failures_are_counted_and_void_the_row() {
    let bed = Bed::filled(Kind::Pods, 10).await;
    let pods = bed.sim.resource("pods").unwrap();
    // The first write of a run opens the connections and is not counted.
    bed.sim.instance(0).refuse(Fits::both("patch", pods), 4, 500);
    let row = FULL.run(&bed.endpoint, plan(10)).await.unwrap();
    assert_eq!((row.count, row.failed(), row.void), (7, 3, true));
    assert!(row.failures[0].what.starts_with("500"), "{:?}", row.failures);
}

#[tokio::test]
async fn truncated_body_is_a_request_error() {
    let bed = Bed::filled(Kind::Pods, 10).await;
    bed.sim.instance(0).truncate_at(bed.sim.resource("pods").unwrap(), 5_000);
    let ended = FULL.run(&bed.endpoint, plan(8)).await;
    assert!(matches!(ended, Err(RunError::Request { .. })), "{ended:?}");
}

#[tokio::test]
async fn empty_collection_is_an_error() {
    let bed = Bed::start().await;
    let ended = FULL.run(&bed.endpoint, plan(1)).await;
    assert!(matches!(ended, Err(RunError::Empty(Kind::Pods))), "{ended:?}");
}
