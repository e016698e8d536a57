//! Benchmarks of the proxy side: merging the nodes' statements, and reading and writing a hub.

use std::cell::Cell;
use std::sync::Arc;

use divan::Bencher;
use divan::counter::ItemsCount;
use weir_bench::harness::pods::{PodBytes, PodMirror, PodNumber};
use weir_core::interest::Interest;
use weir_core::message::{Delivery, EventKind, FromNode, InterestEvent, OpenId, ToNode};
use weir_core::{Object, ResourceVersion, SlotSet, SourceId, Statement};
use weir_proxy::hub::{Hub, HubBounds};
use weir_proxy::merge::{CREDIT, Merges, NodeIndex, Output};

const AT: ResourceVersion = ResourceVersion::new(1_000);
const READ: usize = 256;

fn object() -> Arc<Object> {
    PodMirror::new().object(PodNumber(1), AT, PodBytes::about(1_000))
}

/// The initial revision of all nodes.
const START: ResourceVersion = ResourceVersion::new(1);

/// Each node reports one interval with one event. The last report releases all the events.
#[divan::bench(args = [1, 4, 8, 32], max_time = 1)]
fn merge_statements(bencher: Bencher<'_, '_>, nodes: usize) {
    let shards = |index| SlotSet::of_shard(index, nodes);
    let mut merges = Merges::new((0..nodes).map(shards).collect(), CREDIT);
    let object = object();
    for index in 0..nodes {
        merges.on_session(NodeIndex(index), shards(index));
        let first = Statement::nothing(SourceId(1), ResourceVersion::ZERO, START);
        merges.on_node(NodeIndex(index), FromNode::Said(first));
    }
    let opens = open_everywhere(&mut merges);
    let at = Cell::new(START);
    let round = || {
        let after = at.get();
        at.set(ResourceVersion::new(after.get() + nodes as u64));
        let statements =
            opens.iter().zip(1..).map(|(open, step)| statement(after, at.get(), step, *open, &object));
        statements.collect::<Vec<_>>()
    };
    bencher.counter(ItemsCount::new(nodes)).with_inputs(round).bench_local_values(|round| {
        let outputs = round
            .into_iter()
            .enumerate()
            .map(|(index, statement)| merges.on_node(NodeIndex(index), statement));
        outputs.map(|outputs| outputs.len()).sum::<usize>()
    });
}

/// Opens an interest in everything on every node.
fn open_everywhere(merges: &mut Merges) -> Vec<OpenId> {
    let (_, outputs) = merges.open(Arc::new(Interest::everything()), START);
    let mut opens = Vec::new();
    for output in outputs {
        if let Output::Send(node, ToNode::Open(open)) = output {
            merges.on_node(node, FromNode::Live { id: open.id, at: START });
            opens.push(open.id);
        }
    }
    opens
}

fn statement(
    after: ResourceVersion,
    to: ResourceVersion,
    step: u64,
    open: OpenId,
    object: &Arc<Object>,
) -> FromNode {
    let rv = ResourceVersion::new(after.get() + step);
    let tags = vec![(open, EventKind::Modified)];
    let delivery = Delivery { rv, present: Some(object.clone()), gone: None, tags };
    FromNode::Said(
        Statement::new(SourceId(1), after, to, vec![delivery]).expect("the event is in the interval"),
    )
}

/// One client reads 256 events of a full hub.
#[divan::bench(max_time = 1)]
fn hub_read(bencher: Bencher<'_, '_>) {
    let mut hub = Hub::new(ResourceVersion::ZERO, HubBounds::default());
    let object = object();
    let max_events = HubBounds::default().max_events as u64;
    hub.push((1..=max_events).map(|rv| event(rv, &object)).collect());
    let cursor = ResourceVersion::new(max_events / 2);
    bencher.counter(ItemsCount::new(READ)).bench_local(|| hub.read(divan::black_box(cursor), READ));
}

/// Pushing one event into a full hub, which evicts one.
#[divan::bench(max_time = 1)]
fn hub_push(bencher: Bencher<'_, '_>) {
    let mut hub = Hub::new(ResourceVersion::ZERO, HubBounds::default());
    let object = object();
    let at = Cell::new(0);
    let next = || {
        at.set(at.get() + 1);
        vec![event(at.get(), &object)]
    };
    (0..HubBounds::default().max_events).for_each(|_| hub.push(next()));
    bencher.with_inputs(next).bench_local_values(|events| hub.push(events));
}

fn event(rv: u64, object: &Arc<Object>) -> InterestEvent {
    InterestEvent { rv: ResourceVersion::new(rv), kind: EventKind::Modified, object: object.clone() }
}
