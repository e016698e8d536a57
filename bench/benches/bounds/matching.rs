//! 10,000 interests, one per node name: CPU cost per event and memory per interest.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::time::Instant;
use weir_bench::harness::mirror::{LocalMirror, list, puts};
use weir_bench::harness::pods::{PodBytes, PodMirror, PodNumber};
use weir_bench::harness::report::{SortedSamples, Table, Verdict};
use weir_bench::memory::Memory;
use weir_core::message::{Credit, FeedMessage, FromNode, Open, OpenId, ToNode};
use weir_core::{Object, ResourceVersion, SlotSet, WindowBounds};
use weir_daemon::Lifecycle;
use weir_shard_node::shard::{MirrorShard, SessionId};

const INTERESTS: usize = 10_000;
const PODS: usize = 20_000;
const SHARDS: usize = 4;
const SIZE: PodBytes = PodBytes::about(1_000);
const EVENTS: usize = 20_000;
const ROUNDS: usize = 5;
const SESSION: SessionId = SessionId(0);
const LISTED_AT: ResourceVersion = ResourceVersion::new(1);
/// A short window, so that log growth does not affect the cost of an event.
const BOUNDS: WindowBounds = WindowBounds {
    max_age: Duration::from_secs(600),
    max_events: 1_000,
    max_percent_of_live: 50,
    free_bytes: 0,
    min_age: Duration::ZERO,
};
/// Allowed ratio of the event cost with all interests to that with one. It allows for hash maps outgrowing
/// the CPU caches.
const MAX_COST_RATIO: u64 = 3;

/// The pods that the events change.
#[derive(Clone, Copy)]
enum Events {
    /// Pods on watched nodes: each event matches one interest.
    Matched,
    /// Pods on unwatched nodes.
    Unmatched,
}

/// Runs the measurement.
pub(crate) async fn measure() -> Result<bool> {
    let mut table = Table::new("10,000 interests, one for each node")?;
    let pods = PodMirror::new();
    let mut with_one = 0;
    for interests in [0, 1, 100, INTERESTS] {
        let mut node = node_with(&pods, interests)?;
        let unmatched = cost(&mut node, &pods, Events::Unmatched, interests)?;
        if interests == 0 {
            table.figure("an event without interests", &format!("{unmatched} ns"))?;
            continue;
        }
        let matched = cost(&mut node, &pods, Events::Matched, interests)?;
        let measured = format!("{matched} ns where one matches, {unmatched} ns where none does");
        let name = format!("an event, {interests} interests");
        if interests < INTERESTS {
            with_one = if interests == 1 { matched } else { with_one };
            table.figure(&name, &measured)?;
        } else {
            let bound = format!("{MAX_COST_RATIO} × the cost with 1");
            table.check(
                &name,
                &measured,
                &bound,
                Verdict::of_timing(matched <= MAX_COST_RATIO * with_one),
            )?;
        }
    }
    report_registration_memory(&mut table, &pods)?;
    report_interest_memory(&mut table, &pods).await?;
    Ok(table.holds())
}

/// A shard with one interest for each of the first `interests` cluster nodes.
fn node_with(pods: &PodMirror, interests: usize) -> Result<MirrorShard> {
    let mut node = MirrorShard::new(SlotSet::ALL, BOUNDS);
    for message in list(LISTED_AT, pods.objects(PODS, LISTED_AT, SIZE).into_iter()) {
        node.on_feed(message, Duration::ZERO)?;
    }
    node.attach(SESSION);
    for number in 0..interests {
        open(&mut node, pods, number);
    }
    ensure!(node.interests() == interests, "{} are registered", node.interests());
    Ok(node)
}

fn open(node: &mut MirrorShard, pods: &PodMirror, number: usize) {
    let id = OpenId(number as u64);
    let interest = pods.of_node(PodNumber(number));
    let open = Open { id, interest, slots: SlotSet::ALL, credit: Credit(u32::MAX) };
    node.on_session(SESSION, ToNode::Open(open));
}

/// The shard's time per event in nanoseconds, as the median of several rounds.
fn cost(node: &mut MirrorShard, pods: &PodMirror, events: Events, interests: usize) -> Result<u64> {
    let mut rounds = Vec::new();
    for _ in 0..ROUNDS {
        let after = node.window().map(|window| window.frontier).unwrap_or_default();
        let messages = messages(pods, after, |event| match events {
            Events::Matched => event % interests,
            Events::Unmatched => PODS / 2 + event % (PODS / 2),
        });
        let started = Instant::now();
        let mut deliveries = 0;
        for message in messages {
            let output = node.on_feed(message, Duration::ZERO)?;
            deliveries += output
                .iter()
                .filter(|(_, output)| matches!(output, FromNode::Said(statement) if !statement.events().is_empty()))
                .count();
        }
        rounds.push(started.elapsed().as_nanos() as u64 / EVENTS as u64);
        let expected = match events {
            Events::Matched => EVENTS,
            Events::Unmatched => 0,
        };
        ensure!(deliveries == expected, "{deliveries} of {expected} events were delivered");
    }
    Ok(SortedSamples::new(rounds).percentile(50))
}

/// One statement per event. The objects are new versions of 100 pods, built without parsing.
fn messages(pods: &PodMirror, after: ResourceVersion, number: impl Fn(usize) -> usize) -> Vec<FeedMessage> {
    let first: Vec<Arc<Object>> =
        (0..100).map(|event| pods.object(PodNumber(number(event)), LISTED_AT, SIZE)).collect();
    let mut at = after;
    let statements = (0..EVENTS).map(|event| {
        let before = at;
        at = before.next();
        puts(before, [Arc::new(first[event % first.len()].with_rv(at))])
    });
    statements.map(FeedMessage::Statement).collect()
}

/// Reports the memory of one registration on a shard.
fn report_registration_memory(table: &mut Table, pods: &PodMirror) -> Result<()> {
    let mut node = node_with(pods, 0)?;
    let before = Memory::now()?;
    (0..INTERESTS).for_each(|number| open(&mut node, pods, number));
    let added = Memory::now()?.since(before);
    table.figure(
        "a registration on a shard, including its interest",
        &format!("{} B of heap", added.heap / INTERESTS),
    )
}

/// Reports the total memory of one interest, on the proxy and four shards.
async fn report_interest_memory(table: &mut Table, pods: &PodMirror) -> Result<()> {
    let lifecycle = Lifecycle::new();
    let mirror = LocalMirror::new(SHARDS, BOUNDS);
    mirror.start(&lifecycle);
    for message in list(LISTED_AT, pods.objects(PODS, LISTED_AT, SIZE).into_iter()) {
        mirror.feed.push(&message);
    }
    mirror.reached(LISTED_AT).await;
    let before = Memory::now()?;
    let leases: Vec<_> =
        (0..INTERESTS).map(|number| mirror.fanout.follow(&pods.of_node(PodNumber(number)))).collect();
    // Push a bookmark after the registrations: once it has been processed, so have they.
    let next = LISTED_AT.next();
    mirror.feed.push(&FeedMessage::Statement(weir_core::Statement::nothing(
        weir_core::SourceId(1),
        LISTED_AT,
        next,
    )));
    mirror.reached(next).await;
    let added = Memory::now()?.since(before);
    ensure!(mirror.fanout.interests() == leases.len(), "not every interest is open");
    table.figure(
        "an interest in total: hub, merge, 4 registrations",
        &format!("{} B of heap", added.heap / INTERESTS),
    )
}
