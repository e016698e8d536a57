//! Tests of the watch scenario: every scope, and detection of incorrect streams.

use std::num::NonZeroU32;

use weir_bench::load::check::Wrong;
use weir_bench::load::client::Wire;
use weir_bench::load::collection::Kind;
use weir_bench::load::fill::fill;
use weir_bench::load::run::RunError;
use weir_bench::load::schedule::Plan;
use weir_bench::load::watchers::Begin;
use weir_bench::load::watches::{WatchSettings, Watched};

use crate::common::{Bed, plan, settings};

const WHOLE: WatchSettings =
    WatchSettings { kind: Kind::Pods, count: 6, watched: Watched::Whole, begin: Begin::Now };

#[tokio::test]
async fn every_write_reaches_every_unfiltered_watcher() {
    let bed = Bed::filled(Kind::Pods, 10).await;
    for begin in [Begin::Now, Begin::WatchList] {
        let row = WatchSettings { begin, ..WHOLE }.run(&bed.endpoint, plan(20)).await.unwrap();
        assert_eq!((row.count, row.failed()), (120, 0), "{}", row.what);
        let initial = if begin == Begin::WatchList { 6 * (10 + 1) } else { 0 };
        assert!(row.checked >= 120 + initial, "{}: {}", row.what, row.checked);
        assert_eq!(row.latency.count, 120);
    }
}

#[tokio::test]
async fn scoped_watchers_receive_only_their_scope() {
    let bed = Bed::filled(Kind::Pods, 10).await;
    // Ten pods on five nodes and ten watchers, so each write reaches two.
    let nodes = WatchSettings { count: 10, watched: Watched::Node, ..WHOLE };
    assert_eq!(nodes.run(&bed.endpoint, plan(20)).await.unwrap().count, 40);
    let names = WatchSettings { count: 10, watched: Watched::Name, ..WHOLE };
    assert_eq!(names.run(&bed.endpoint, plan(20)).await.unwrap().count, 20);
}

#[tokio::test]
async fn bursts_are_delivered_over_http1() {
    let bed = Bed::with(Wire::Http1).await;
    fill(&bed.endpoint, settings(Kind::Secrets, 5)).await.unwrap();
    let burst = NonZeroU32::new(8).unwrap();
    // With HTTP/1.1 each watch takes a connection, more than there are for other requests.
    let watches = WatchSettings { kind: Kind::Secrets, ..WHOLE };
    let row = watches.run(&bed.endpoint, Plan { burst, ..plan(16) }).await.unwrap();
    assert_eq!((row.count, row.failed()), (96, 0));
}

#[tokio::test]
async fn aborted_watch_resumes_from_its_last_revision() {
    let bed = Bed::filled(Kind::Pods, 10).await;
    let pods = bed.sim.resource("pods").unwrap();
    for events in 1..4 {
        bed.sim.instance(0).cut_after(pods, events);
    }
    let row = WHOLE.run(&bed.endpoint, plan(30)).await.unwrap();
    assert_eq!(row.count, 180);
    let reopened = row.figures.iter().find(|figure| figure.what.starts_with("streams")).unwrap();
    assert_eq!(reopened.value, 3.0);
}

#[tokio::test]
async fn lost_event_fails_the_run() {
    let bed = Bed::filled(Kind::Pods, 10).await;
    bed.sim.instance(0).lose_next(bed.sim.resource("pods").unwrap());
    let ended = WHOLE.run(&bed.endpoint, plan(10)).await;
    let Err(RunError::Wrong { wrong, .. }) = ended else { panic!("{ended:?}") };
    assert!(matches!(*wrong, Wrong::Gap { .. }), "{wrong}");
}

#[tokio::test]
async fn ignored_shard_selector_fails_the_run() {
    let bed = Bed::filled(Kind::Pods, 10).await;
    let shards = WatchSettings { watched: Watched::Shard(2), ..WHOLE };
    let ended = shards.run(&bed.endpoint, plan(10)).await;
    assert!(matches!(ended, Err(RunError::Wrong { .. })), "{ended:?}");
}
