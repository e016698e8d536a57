//! Tests of mirrors without sessions: they stop after the idle timeout, or immediately at the memory limit.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::timeout;
use weir_core::{MirrorId, SlotSet};
use weir_daemon::memory_pressure::MemoryPressure;
use weir_proto::session::UnmirroredReason;
use weir_shard_node::{MemoryLimiter, MemoryLimits, MemoryMetrics, OutboxNotify, SessionId};

use crate::world::{NodeConfig, TIMEOUT, World, pods, until};

fn nodes() -> MirrorId {
    MirrorId::json("", "v1", "nodes")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_without_sessions_stops_and_leaves_its_feed() {
    let world = World::start(41).await;
    let port = World::ports(1).remove(0);
    let idle = Duration::from_millis(300);
    let config = NodeConfig { idle, ..World::config(SlotSet::ALL, &[]) };
    let node = world.node(port, config).await;
    let attached = node.host.attach(&pods()).await.unwrap();
    let session = SessionId(1);
    attached.cell.attach(session, OutboxNotify::from(Arc::new(Notify::new())));
    let unused = node.host.attach(&nodes()).await.unwrap();
    let number = unused.number;
    let cell = Arc::downgrade(&unused.cell);
    drop(unused);
    until("the mirror without a session stops", || node.host.hosted(&nodes()).is_none()).await;
    until("its shard is freed", || cell.upgrade().is_none()).await;
    assert_eq!(node.host.hosted(&pods()).map(|hosted| hosted.number), Some(attached.number));
    attached.cell.detach(session);
    until("the other mirror stops after its session detaches", || node.host.hosted(&pods()).is_none()).await;
    let again = node.host.attach(&nodes()).await.unwrap();
    assert_ne!(again.number, number, "mirror numbers are not reused");
    let feed = node.host.feeds().running(&pods());
    until("its feed has no subscribers", || feed.as_ref().is_none_or(|feed| feed.handle.subscribers() == 0))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn attaching_to_a_mirror_that_stops_meanwhile_starts_a_new_one() {
    let world = World::start(42).await;
    for instance in [0, 1] {
        world.sim.instance(instance).freeze();
    }
    let node = world.node(World::ports(1).remove(0), World::config(SlotSet::ALL, &[])).await;
    let resource = pods();
    let ended = async {
        until("the mirror begins", || node.host.is_started(&resource)).await;
        node.host.end(&resource);
        for instance in [0, 1] {
            world.sim.instance(instance).thaw();
        }
    };
    let (attached, ()) = tokio::join!(timeout(TIMEOUT, node.host.attach(&resource)), ended);
    assert_eq!(attached.expect("attach does not wait for the stopped mirror").unwrap().number.get(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn at_the_memory_limit_mirrors_without_sessions_stop_first() {
    let world = World::start(43).await;
    let node = world.node(World::ports(1).remove(0), World::config(SlotSet::ALL, &[])).await;
    let attached = node.host.attach(&pods()).await.unwrap();
    attached.cell.attach(SessionId(1), OutboxNotify::from(Arc::new(Notify::new())));
    let unused = node.host.attach(&nodes()).await.unwrap();
    until("both have content", || attached.cell.window().is_some() && unused.cell.window().is_some()).await;
    let total = attached.cell.stats().accounted() + unused.cell.stats().accounted();
    let check = |limit: usize| {
        MemoryLimiter::new(
            without_ceiling(limit),
            node.host.clone(),
            node.host.started(),
            MemoryPressure::default(),
            MemoryMetrics::default(),
        )
        .check();
    };
    // The feeds' rings may hold a few bookmarks.
    check(total + 10_000);
    assert!(node.host.hosted(&nodes()).is_some(), "within the limit");
    check(total - 1);
    assert!(node.host.hosted(&nodes()).is_none() && node.host.hosted(&pods()).is_some());
    let used = attached.cell.stats().accounted();
    check(used);
    assert!(node.host.hosted(&pods()).is_some(), "a mirror with a session stays while it fits");
    check(used - 1);
    assert!(node.host.hosted(&pods()).is_none(), "and is abandoned when it does not");
    assert_eq!(node.host.attach(&pods()).await.unwrap_err(), UnmirroredReason::Forbidden);
    assert!(!node.host.is_started(&pods()), "it does not load again during its backoff");
    node.host.attach(&nodes()).await.expect("an unused mirror that was ended has no backoff");
}

/// Limits only the memory that mirrors account for.
fn without_ceiling(limit: usize) -> MemoryLimits {
    MemoryLimits { limit, ceiling: usize::MAX, in_use: || 0 }
}
