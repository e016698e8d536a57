//! Tests of how a feed reconnects after a break, a GOAWAY, or the restart of an apiserver.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use weir_core::interest::Scope;
use weir_core::{ResourceVersion, SlotSet};
use weir_sim::{Fits, RequestLine};

use super::fed::{Fed, LIMIT, read_to};
use super::servers::Topology;
use super::{FIRST, NOTHING, ResumePosition};
use crate::feed::consistency::{ChecksumQuery, ReplicaChecksum, Replicas};
use crate::feed::freshness::scope::Detail;

/// A replica of all slots that counts comparisons and can hold them up.
#[derive(Debug)]
struct ScriptedReplica {
    comparisons: AtomicUsize,
    responds: watch::Sender<bool>,
}

impl ScriptedReplica {
    fn of(fed: &Fed) -> Arc<Self> {
        let replica = Arc::new(Self { comparisons: AtomicUsize::new(0), responds: watch::Sender::new(true) });
        fed.feed.consistency().add_replicas(replica.clone());
        replica
    }

    fn comparisons(&self) -> usize {
        self.comparisons.load(Ordering::Relaxed)
    }
}

impl Replicas for ScriptedReplica {
    fn checksums(&self, _: &ChecksumQuery) -> Vec<BoxFuture<'static, Option<ReplicaChecksum>>> {
        self.comparisons.fetch_add(1, Ordering::Relaxed);
        let mut responds = self.responds.subscribe();
        vec![Box::pin(async move {
            responds.wait_for(|responds| *responds).await.ok()?;
            Some(ReplicaChecksum { slots: SlotSet::ALL, checksum: None })
        })]
    }
}

async fn until(mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + LIMIT;
    while !condition() {
        assert!(Instant::now() < deadline, "the condition did not come true");
        sleep(Duration::from_millis(1)).await;
    }
}

fn is_page(line: &RequestLine) -> bool {
    line.uri.contains("/api/v1/pods?limit=500")
}

#[tokio::test]
async fn after_a_break_events_flow_and_proofs_wait_for_the_comparison() {
    let fed = Fed::on(50, Topology::Http2).await;
    let replica = ScriptedReplica::of(&fed);
    let subscriber = fed.feed.open(NOTHING);
    read_to(&subscriber, fed.written()).await;
    fed.connected().await;
    assert_eq!(replica.comparisons(), 0, "a list needs no comparison");

    replica.responds.send_replace(false);
    fed.sim.instance(0).cut_streams();
    until(|| replica.comparisons() == 1).await;
    fed.write(5);
    assert_eq!(read_to(&subscriber, fed.written()).await.lists, 0);
    let proofs = async {
        tokio::select! {
            _ = fed.feed.newest(false) => {}
            _ = fed.feed.scope(Scope::default(), Detail::Metadata) => {}
        }
    };
    timeout(Duration::from_millis(200), proofs).await.expect_err("proofs are withheld");

    replica.responds.send_replace(true);
    assert!(fed.feed.newest(false).await >= Some(fed.written()));
}

#[tokio::test]
async fn content_from_another_feed_is_compared() {
    for begins_with_list in [false, true] {
        let fed = Fed::start(57).await;
        let replica = ScriptedReplica::of(&fed);
        let behind = fed.written();
        fed.write(5);
        let empty = begins_with_list.then(|| fed.feed.open(NOTHING));
        if let Some(empty) = &empty {
            read_to(empty, fed.written()).await;
        }
        assert_eq!(read_to(&fed.feed.open(ResumePosition::at(FIRST, behind)), fed.written()).await.lists, 0);
        fed.connected().await;
        assert_eq!(replica.comparisons(), 1, "begins with a list: {begins_with_list}");
    }
}

#[tokio::test]
async fn a_goaway_needs_no_comparison() {
    let fed = Fed::on(51, Topology::Http2).await;
    let replica = ScriptedReplica::of(&fed);
    let subscriber = fed.feed.open(NOTHING);
    read_to(&subscriber, fed.written()).await;
    fed.connected().await;
    fed.servers.go_away(0);
    while fed.feed.counters().watches.get() < 2 {
        fed.connected().await;
    }
    fed.connected().await;
    fed.write(5);
    assert_eq!(read_to(&subscriber, fed.written()).await.lists, 0);
    assert_eq!(replica.comparisons(), 0);
}

#[tokio::test]
async fn a_late_subscriber_is_served_after_a_goaway() {
    let fed = Fed::on(52, Topology::Http2).await;
    let _subscriber = fed.feed.open(ResumePosition::at(FIRST, fed.written()));
    fed.connected().await;
    fed.servers.go_away(0);
    // The first one may be listed for before the GOAWAY arrives; the second one needs a backfill after it.
    assert_eq!(read_to(&fed.feed.open(NOTHING), fed.written()).await.lists, 1);
    let behind = ResourceVersion::new(fed.first().get() - 5);
    let read = read_to(&fed.feed.open(ResumePosition::at(FIRST, behind)), fed.written()).await;
    assert_eq!((read.lists, read.first_after), (0, Some(behind)));
}

/// Lists three pages, and injects a fault while the first one is in flight. Returns the requests for pages.
async fn list_with_fault(fault: impl FnOnce(&Fed)) -> Vec<RequestLine> {
    let fed = Fed::on(53, Topology::Http2).await;
    fed.fill(1_000);
    fed.sim.instance(0).throttle(Some(4_000_000));
    let subscriber = fed.feed.open(NOTHING);
    let mut pages = Vec::new();
    until(|| {
        pages.extend(fed.sim.take_requests().into_iter().filter(is_page));
        !pages.is_empty()
    })
    .await;
    fault(&fed);
    assert_eq!(read_to(&subscriber, fed.written()).await.lists, 1);
    pages.extend(fed.sim.take_requests().into_iter().filter(is_page));
    let first_pages = pages.iter().filter(|page| !page.uri.contains("continue="));
    assert_eq!(first_pages.count(), 1, "the list began again: {pages:#?}");
    pages
}

#[tokio::test]
async fn a_page_is_repeated_with_its_token_after_retry_after() {
    let started = Instant::now();
    let pages = list_with_fault(|fed| fed.sim.instance(0).refuse(Fits::verb("list"), 1, 429)).await;
    assert_eq!(pages.iter().map(|page| page.code).collect::<Vec<_>>(), [200, 429, 200, 200]);
    assert_eq!(pages[1].uri, pages[2].uri);
    assert!(started.elapsed() >= Duration::from_secs(1), "Retry-After was ignored");
}

#[tokio::test]
async fn a_list_continues_on_a_new_connection_after_a_goaway() {
    assert_eq!(list_with_fault(|fed| fed.servers.go_away(0)).await.len(), 3);
}

#[tokio::test]
async fn a_page_that_breaks_off_is_repeated_with_its_token() {
    let truncate = |fed: &Fed| fed.sim.instance(0).truncate_at(fed.sim.resource("pods").unwrap(), 5_000);
    let pages = list_with_fault(truncate).await;
    assert_eq!((pages.len(), &pages[1].uri), (4, &pages[2].uri));
}

#[tokio::test]
async fn behind_a_balancer_other_connections_are_tried_before_a_list() {
    let fed = Fed::on(54, Topology::Balanced).await;
    let subscriber = fed.feed.open(ResumePosition::at(FIRST, fed.written()));
    fed.connected().await;
    fed.servers.balance_to_first(3);
    fed.hold(|| fed.write(5));
    assert_eq!(read_to(&subscriber, fed.written()).await.lists, 0);
    assert_eq!(fed.feed.counters().watches.get(), 5, "the first watch, three that expired, and the last");
}

#[tokio::test]
async fn a_quiet_feed_survives_a_rolling_restart_without_a_list() {
    let fed = Fed::on(55, Topology::TwoInstances).await;
    let subscriber = fed.feed.open(ResumePosition::at(FIRST, fed.written()));
    fed.connected().await;
    let write_others_and_wait = async || {
        fed.write_others(1);
        let head = fed.sim.read(|cluster| cluster.log().head());
        until(|| fed.feed.position() >= Some(head)).await;
    };
    // The feed reads instance 0, and sends nothing to instance 1.
    fed.servers.stop(1).await;
    write_others_and_wait().await;
    fed.write_others(1);
    fed.servers.start_again(1).await;
    write_others_and_wait().await;
    fed.servers.stop(0).await;
    fed.write(1);
    assert_eq!(read_to(&subscriber, fed.written()).await.lists, 0);
}

#[tokio::test]
async fn one_lower_revision_is_no_restore() {
    let fed = Fed::start(56).await;
    fed.sim.take_requests();
    let head = fed.sim.read(|cluster| cluster.log().head());
    // To the feed, upstream's revision lags behind one that a subscriber has seen.
    let subscriber = fed.feed.open(ResumePosition::at(FIRST, head.next()));
    until(|| fed.sim.take_requests().iter().any(|line| line.verb == "list")).await;
    fed.write(5);
    assert_eq!(read_to(&subscriber, fed.written()).await.lists, 0);
    assert_eq!(fed.feed.counters().restores.get(), 0);
}
