//! Tests of how a feed reconnects after a break, a GOAWAY, or the restart of an apiserver.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use weir_core::interest::Scope;
use weir_core::{Checksum, ObjectKey, ResourceVersion, SlotSet};
use weir_sim::{RequestFilter, RequestLine, Sim};

use super::fixture::{FeedFixture, TIMEOUT, read_to};
use super::servers::Topology;
use super::{EMPTY, FIRST, ResumePosition};
use crate::feed::consistency::{ChecksumQuery, ReplicaChecksum, Replicas};
use crate::feed::freshness::scope::Detail;

/// A replica of all slots that equals upstream, counts comparisons and can hold them up.
#[derive(Debug)]
struct ScriptedReplica {
    sim: Sim,
    comparisons: AtomicUsize,
    responds: watch::Sender<bool>,
}

impl ScriptedReplica {
    fn of(fixture: &FeedFixture) -> Arc<Self> {
        let replica = Arc::new(Self {
            sim: fixture.sim.clone(),
            comparisons: AtomicUsize::new(0),
            responds: watch::Sender::new(true),
        });
        fixture.feed.consistency().add_replicas(replica.clone());
        replica
    }

    fn comparisons(&self) -> usize {
        self.comparisons.load(Ordering::Relaxed)
    }
}

impl Replicas for ScriptedReplica {
    fn checksums(&self, query: &ChecksumQuery) -> Vec<BoxFuture<'static, Option<ReplicaChecksum>>> {
        self.comparisons.fetch_add(1, Ordering::Relaxed);
        let pods = self.sim.resource("pods").unwrap();
        let mut checksum = Checksum::default();
        self.sim.read(|cluster| {
            for pod in cluster.log().objects_at(pods, "", "", query.revision) {
                checksum.insert(
                    &ObjectKey::new(pod.key().namespace(), pod.key().name()),
                    pod.uid(),
                    pod.rv(),
                );
            }
        });
        let mut responds = self.responds.subscribe();
        vec![Box::pin(async move {
            responds.wait_for(|responds| *responds).await.ok()?;
            Some(ReplicaChecksum { slots: SlotSet::ALL, checksum })
        })]
    }
}

async fn until(mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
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
    let fixture = FeedFixture::with_topology(50, Topology::Http2).await;
    let replica = ScriptedReplica::of(&fixture);
    let subscriber = fixture.feed.open(EMPTY);
    read_to(&subscriber, fixture.last_write()).await;
    fixture.wait_until_connected().await;
    assert_eq!(replica.comparisons(), 0, "a list needs no comparison");

    replica.responds.send_replace(false);
    fixture.sim.instance(0).cut_streams();
    until(|| replica.comparisons() == 1).await;
    fixture.write(5);
    assert_eq!(read_to(&subscriber, fixture.last_write()).await.lists, 0);
    let proofs = async {
        tokio::select! {
            _ = fixture.feed.newest(false) => {}
            _ = fixture.feed.scope(Scope::default(), Detail::Metadata, None) => {}
        }
    };
    timeout(Duration::from_millis(200), proofs).await.expect_err("proofs are withheld");

    replica.responds.send_replace(true);
    assert!(fixture.feed.newest(false).await >= Some(fixture.last_write()));
}

#[tokio::test]
async fn content_from_another_feed_is_compared() {
    for begins_with_list in [false, true] {
        let fixture = FeedFixture::start(57).await;
        let replica = ScriptedReplica::of(&fixture);
        let behind = fixture.last_write();
        fixture.write(5);
        let empty = begins_with_list.then(|| fixture.feed.open(EMPTY));
        if let Some(empty) = &empty {
            read_to(empty, fixture.last_write()).await;
        }
        assert_eq!(
            read_to(&fixture.feed.open(ResumePosition::at(FIRST, behind)), fixture.last_write()).await.lists,
            0
        );
        fixture.wait_until_connected().await;
        assert_eq!(replica.comparisons(), 1, "begins with a list: {begins_with_list}");
    }
}

#[tokio::test]
async fn a_goaway_needs_no_comparison() {
    let fixture = FeedFixture::with_topology(51, Topology::Http2).await;
    let replica = ScriptedReplica::of(&fixture);
    let subscriber = fixture.feed.open(EMPTY);
    read_to(&subscriber, fixture.last_write()).await;
    fixture.wait_until_connected().await;
    fixture.servers.go_away(0);
    while fixture.counters().watches.get() < 2 {
        fixture.wait_until_connected().await;
    }
    fixture.wait_until_connected().await;
    fixture.write(5);
    assert_eq!(read_to(&subscriber, fixture.last_write()).await.lists, 0);
    assert_eq!(replica.comparisons(), 0);
}

#[tokio::test]
async fn a_late_subscriber_is_served_after_a_goaway() {
    let fixture = FeedFixture::with_topology(52, Topology::Http2).await;
    let _subscriber = fixture.feed.open(ResumePosition::at(FIRST, fixture.last_write()));
    fixture.wait_until_connected().await;
    fixture.servers.go_away(0);
    // The first one may be listed for before the GOAWAY arrives; the second one needs a backfill after it.
    assert_eq!(read_to(&fixture.feed.open(EMPTY), fixture.last_write()).await.lists, 1);
    let behind = ResourceVersion::new(fixture.initial_revision().get() - 5);
    let read = read_to(&fixture.feed.open(ResumePosition::at(FIRST, behind)), fixture.last_write()).await;
    assert_eq!((read.lists, read.first_after), (0, Some(behind)));
}

/// Lists three pages, and injects a fault while the first one is in flight. Returns the requests for pages.
async fn list_with_fault(fault: impl FnOnce(&FeedFixture)) -> Vec<RequestLine> {
    let fixture = FeedFixture::with_topology(53, Topology::Http2).await;
    fixture.fill(1_000);
    fixture.sim.instance(0).throttle(Some(4_000_000));
    let subscriber = fixture.feed.open(EMPTY);
    let mut pages = Vec::new();
    until(|| {
        pages.extend(fixture.sim.take_requests().into_iter().filter(is_page));
        !pages.is_empty()
    })
    .await;
    fault(&fixture);
    assert_eq!(read_to(&subscriber, fixture.last_write()).await.lists, 1);
    pages.extend(fixture.sim.take_requests().into_iter().filter(is_page));
    let first_pages = pages.iter().filter(|page| !page.uri.contains("continue="));
    assert_eq!(first_pages.count(), 1, "the list began again: {pages:#?}");
    pages
}

#[tokio::test]
async fn a_page_is_repeated_with_its_token_after_retry_after() {
    let started = Instant::now();
    let pages =
        list_with_fault(|fixture| fixture.sim.instance(0).refuse(RequestFilter::verb("list"), 1, 429)).await;
    assert_eq!(pages.iter().map(|page| page.code).collect::<Vec<_>>(), [200, 429, 200, 200]);
    assert_eq!(pages[1].uri, pages[2].uri);
    assert!(started.elapsed() >= Duration::from_secs(1), "Retry-After was ignored");
}

#[tokio::test]
async fn a_list_continues_on_a_new_connection_after_a_goaway() {
    assert_eq!(list_with_fault(|fixture| fixture.servers.go_away(0)).await.len(), 3);
}

#[tokio::test]
async fn a_page_that_breaks_off_is_repeated_with_its_token() {
    let truncate = |fixture: &FeedFixture| {
        fixture.sim.instance(0).truncate_at(fixture.sim.resource("pods").unwrap(), 5_000);
    };
    let pages = list_with_fault(truncate).await;
    assert_eq!((pages.len(), &pages[1].uri), (4, &pages[2].uri));
}

#[tokio::test]
async fn behind_a_balancer_other_connections_are_tried_before_a_list() {
    let fixture = FeedFixture::with_topology(54, Topology::Balanced).await;
    let subscriber = fixture.feed.open(ResumePosition::at(FIRST, fixture.last_write()));
    fixture.wait_until_connected().await;
    fixture.servers.balance_to_first(3);
    fixture.write_unwatched(|| fixture.write(5));
    assert_eq!(read_to(&subscriber, fixture.last_write()).await.lists, 0);
    assert_eq!(fixture.counters().watches.get(), 5, "the first watch, three that expired, and the last");
}

#[tokio::test]
async fn a_quiet_feed_survives_a_rolling_restart_without_a_list() {
    let fixture = FeedFixture::with_topology(55, Topology::TwoInstances).await;
    let subscriber = fixture.feed.open(ResumePosition::at(FIRST, fixture.last_write()));
    fixture.wait_until_connected().await;
    let write_others_and_wait = async || {
        fixture.write_others(1);
        let head = fixture.sim.read(|cluster| cluster.log().head());
        until(|| fixture.feed.position() >= Some(head)).await;
    };
    // The feed reads instance 0, and sends nothing to instance 1.
    fixture.servers.stop(1).await;
    write_others_and_wait().await;
    fixture.write_others(1);
    fixture.servers.start_again(1).await;
    write_others_and_wait().await;
    fixture.servers.stop(0).await;
    fixture.write(1);
    assert_eq!(read_to(&subscriber, fixture.last_write()).await.lists, 0);
}

#[tokio::test]
async fn one_lower_revision_is_no_restore() {
    let fixture = FeedFixture::start(56).await;
    fixture.sim.take_requests();
    let head = fixture.sim.read(|cluster| cluster.log().head());
    // To the feed, upstream's revision lags behind one that a subscriber has seen.
    let subscriber = fixture.feed.open(ResumePosition::at(FIRST, head.next()));
    until(|| fixture.sim.take_requests().iter().any(|line| line.verb == "list")).await;
    fixture.write(5);
    assert_eq!(read_to(&subscriber, fixture.last_write()).await.lists, 0);
    assert_eq!(fixture.counters().restores.get(), 0);
}
