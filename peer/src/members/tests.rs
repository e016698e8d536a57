//! Tests static node lists and DNS discovery, with paused time and a scripted resolver.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};
use weir_daemon::{Lifecycle, StopCause};

use super::fixed::NodeListError;
use super::{Members, NodeAddress, Resolve, StaticNode, StaticNodeError, SystemResolver};

/// Longer than any test runs. Time is paused, so waiting for it is free.
const NEVER: Duration = Duration::from_secs(600);

type LookupResult = io::Result<Vec<SocketAddr>>;

/// A resolver that forwards each lookup to the test.
struct ScriptedResolver(mpsc::Sender<oneshot::Sender<LookupResult>>);

impl Resolve for ScriptedResolver {
    async fn resolve(&self, name: &NodeAddress) -> LookupResult {
        assert_eq!(name.as_str(), "nodes.test:7443");
        let (reply, response) = oneshot::channel();
        self.0.send(reply).await.unwrap();
        response.await.unwrap()
    }
}

/// Returns DNS-based members and the receiver of their lookups.
fn scripted(lifecycle: &Lifecycle) -> (Members, mpsc::Receiver<oneshot::Sender<LookupResult>>) {
    let (sender, lookups) = mpsc::channel(1);
    let name = "nodes.test:7443".parse().unwrap();
    (Members::dns(name, 4, ScriptedResolver(sender), lifecycle), lookups)
}

fn resolved(addresses: &[&str]) -> LookupResult {
    Ok(addresses.iter().map(|address| address.parse().unwrap()).collect())
}

fn texts(addresses: &[NodeAddress]) -> Vec<&str> {
    addresses.iter().map(NodeAddress::as_str).collect()
}

fn nodes(texts: &[&str]) -> Vec<StaticNode> {
    texts.iter().map(|text| text.parse().unwrap()).collect()
}

#[test]
fn static_node_round_trips_and_rejects_malformed_text() {
    for text in ["0/1=localhost:1", "3/4=[::1]:7443", "255/256=10.0.0.1:7443", "4/4=a:1"] {
        assert_eq!(text.parse::<StaticNode>().unwrap().to_string(), text);
    }
    for text in ["", "0/4", "0=a:1", "/4=a:1", "0/=a:1", "a/4=a:1", "-1/4=a:1", "0/4/1=a:1", "0/4:a=1"] {
        assert_eq!(text.parse::<StaticNode>(), Err(StaticNodeError::Form), "{text}");
    }
    for (text, count) in [("0/0=a:1", 0), ("0/257=a:1", 257)] {
        assert_eq!(text.parse::<StaticNode>(), Err(StaticNodeError::Count(count)), "{text}");
    }
    assert_eq!("0/4=a".parse::<StaticNode>().unwrap_err().to_string(), "expected HOST:PORT");
    assert_eq!(StaticNodeError::Count(0).to_string(), "the number of shards must be from 1 to 256, not 0");
}

#[tokio::test(start_paused = true)]
async fn static_nodes_are_sorted_and_never_change() {
    let members =
        Members::fixed(nodes(&["1/2=c:1", "0/2=b:1", "1/2=a:1"])).expect("two shards, one with two replicas");
    assert_eq!(members.shards(), 2);
    let mut addresses = members.addresses();
    assert_eq!(texts(&addresses.borrow_and_update().clone()), ["a:1", "b:1", "c:1"]);
    assert!(timeout(NEVER, addresses.changed()).await.is_err(), "the channel stays open and unchanged");
}

#[test]
fn validation_errors_are_reported_together() {
    let error = Members::fixed(nodes(&["0/4=a:1", "3/4=b:1", "5/4=c:1", "0/4=A:1", "3/4=a:1"])).unwrap_err();
    assert_eq!(
        error.to_string(),
        "5/4=c:1: shards are counted from 0, so the last of 4 is 3; a:1 is listed more than once; \
         shard 1 of 4 has no node; shard 2 of 4 has no node"
    );
    let error = Members::fixed(nodes(&["0/2=a:1", "1/3=b:1", "1/2=c:1", "7/3=d:1"])).unwrap_err();
    assert_eq!(
        error.to_string(),
        "7/3=d:1: shards are counted from 0, so the last of 3 is 2; \
         nodes disagree on the number of shards: 0/2=a:1 1/3=b:1"
    );
    assert_eq!(Members::fixed(Vec::new()).unwrap_err().faults, [NodeListError::NoNodes]);
}

#[tokio::test(start_paused = true)]
async fn name_is_resolved_immediately_and_then_every_five_seconds() {
    let lifecycle = Lifecycle::new();
    let (members, mut lookups) = scripted(&lifecycle);
    let mut addresses = members.addresses();
    assert_eq!((members.shards(), addresses.borrow().len()), (4, 0), "empty before the first lookup");
    let start = Instant::now();
    lookups
        .recv()
        .await
        .unwrap()
        .send(resolved(&["10.0.0.2:7443", "10.0.0.1:7443", "10.0.0.2:7443"]))
        .unwrap();
    addresses.changed().await.unwrap();
    assert_eq!(start.elapsed(), Duration::ZERO);
    assert_eq!(texts(&addresses.borrow_and_update().clone()), ["10.0.0.1:7443", "10.0.0.2:7443"]);
    for round in 1..4 {
        let lookup = lookups.recv().await.unwrap();
        assert_eq!(start.elapsed(), round * Duration::from_secs(5));
        lookup.send(resolved(&["10.0.0.2:7443", "10.0.0.1:7443"])).unwrap();
    }
    let lookup = lookups.recv().await.unwrap();
    assert!(!addresses.has_changed().unwrap(), "reordered addresses are not a change");
    lookup.send(resolved(&["10.0.0.3:7443", "10.0.0.1:7443"])).unwrap();
    addresses.changed().await.unwrap();
    assert_eq!(
        texts(&addresses.borrow_and_update().clone()),
        ["10.0.0.1:7443", "10.0.0.3:7443"],
        "10.0.0.2 is removed"
    );
}

#[tokio::test(start_paused = true)]
async fn failed_lookup_keeps_the_previous_addresses() {
    let lifecycle = Lifecycle::new();
    let (members, mut lookups) = scripted(&lifecycle);
    let mut addresses = members.addresses();
    lookups.recv().await.unwrap().send(resolved(&["10.0.0.1:7443"])).unwrap();
    addresses.changed().await.unwrap();
    let known = Arc::clone(&addresses.borrow_and_update());
    lookups.recv().await.unwrap().send(Err(io::Error::other("not found"))).unwrap();
    lookups.recv().await.unwrap().send(resolved(&[])).unwrap();
    let many: Vec<_> = (1..=1_025).map(|port| SocketAddr::from(([10, 0, 0, 9], port))).collect();
    lookups.recv().await.unwrap().send(Ok(many.clone())).unwrap();
    // This lookup gets no response. The next one starts when it times out.
    let start = Instant::now();
    let pending = lookups.recv().await.unwrap();
    assert_eq!(start.elapsed(), Duration::from_secs(5));
    let next = lookups.recv().await.unwrap();
    assert_eq!(start.elapsed(), Duration::from_secs(10));
    assert!(pending.is_closed());
    assert!(!addresses.has_changed().unwrap());
    assert!(Arc::ptr_eq(&known, &addresses.borrow()));
    next.send(Ok(many[..1_024].to_vec())).unwrap();
    addresses.changed().await.unwrap();
    assert_eq!(addresses.borrow().len(), 1_024, "the maximum is accepted");
}

#[tokio::test(start_paused = true)]
async fn dual_stack_node_counts_once() {
    let lifecycle = Lifecycle::new();
    let (members, mut lookups) = scripted(&lifecycle);
    let mut addresses = members.addresses();
    let both = ["[2001:db8::1]:7443", "10.0.0.1:7443", "[::ffff:10.0.0.2]:7443"];
    lookups.recv().await.unwrap().send(resolved(&both)).unwrap();
    addresses.changed().await.unwrap();
    assert_eq!(texts(&addresses.borrow_and_update().clone()), ["10.0.0.1:7443", "10.0.0.2:7443"]);
    lookups.recv().await.unwrap().send(resolved(&both[..1])).unwrap();
    addresses.changed().await.unwrap();
    assert_eq!(texts(&addresses.borrow_and_update().clone()), ["[2001:db8::1]:7443"]);
}

#[tokio::test(start_paused = true)]
async fn polling_stops_when_all_receivers_are_dropped() {
    let lifecycle = Lifecycle::new();
    let (members, mut lookups) = scripted(&lifecycle);
    let addresses = members.addresses();
    drop(members);
    lookups.recv().await.unwrap().send(resolved(&["10.0.0.1:7443"])).unwrap();
    let lookup = lookups.recv().await.expect("one receiver remains");
    drop(addresses);
    assert!(lookups.recv().await.is_none());
    assert!(lookup.is_closed(), "the in-flight lookup is cancelled");
    assert!(!lifecycle.is_stopping());
}

#[tokio::test(start_paused = true)]
async fn polling_stops_at_shutdown() {
    let lifecycle = Lifecycle::new();
    let (_members, mut lookups) = scripted(&lifecycle);
    let _lookup = lookups.recv().await.unwrap();
    lifecycle.stop(StopCause::Requested);
    let start = Instant::now();
    assert!(lifecycle.stopped(NEVER).await.left.is_empty());
    assert_eq!(start.elapsed(), Duration::ZERO);
}

#[tokio::test]
async fn system_resolver_resolves_localhost() {
    let found = SystemResolver.resolve(&"localhost:7443".parse().unwrap()).await.unwrap();
    assert!(
        !found.is_empty() && found.iter().all(|address| address.ip().is_loopback() && address.port() == 7443)
    );
}
