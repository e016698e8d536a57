//! Benchmarks of the store: applying changes, reading a snapshot in chunks and reading the log.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use divan::Bencher;
use divan::counter::ItemsCount;
use weir_bench::harness::mirror::{list, puts};
use weir_bench::harness::pods::{PodBytes, PodMirror, PodNumber};
use weir_core::interest::{Interest, Scope};
use weir_core::message::{CountRequest, FeedMessage, LogRequest, SnapshotRequest, SnapshotStart};
use weir_core::selector::LabelSelector;
use weir_core::{Object, ResourceVersion, SlotSet, WindowBounds};
use weir_shard_node::store::Store;

const PODS: usize = 10_000;
const SIZE: PodBytes = PodBytes::about(1_000);
const AT: ResourceVersion = ResourceVersion::new(1_000);
const CHUNK: usize = 512;
const LOGGED: usize = 1_000;
/// The pod of the first change.
const CHANGED: usize = (AT.get() as usize + 1) * 37 % PODS;
/// A window that fills quickly, so that every change also evicts one.
const BOUNDS: WindowBounds = WindowBounds {
    max_age: Duration::from_secs(600),
    max_events: LOGGED,
    max_percent_of_live: 50,
    free_bytes: 64 << 20,
    min_age: Duration::ZERO,
};

fn filled_store(pods: &PodMirror) -> (Store, Vec<Arc<Object>>) {
    let mut store = Store::new(SlotSet::ALL, BOUNDS);
    let objects = pods.objects(PODS, AT, SIZE);
    for message in list(AT, objects.iter().cloned()) {
        let FeedMessage::List(chunk) = message else { continue };
        store.list(chunk);
    }
    (store, objects)
}

/// Changes to pods across the collection, with revisions ascending from `after`.
fn changes(objects: &[Arc<Object>], after: ResourceVersion, count: usize) -> Vec<Arc<Object>> {
    let numbers = (1..=count as u64).map(|step| after.get() + step);
    numbers.map(|rv| Arc::new(objects[rv as usize * 37 % PODS].with_rv(ResourceVersion::new(rv)))).collect()
}

/// A statement of `events` changes to a store of 10,000 objects whose window is full.
#[divan::bench(args = [1, 100], max_time = 2)]
fn store_apply(bencher: Bencher<'_, '_>, events: usize) {
    let pods = PodMirror::new();
    let (mut store, objects) = filled_store(&pods);
    let at = Cell::new(AT);
    let next = || {
        let after = at.get();
        at.set(ResourceVersion::new(after.get() + events as u64));
        puts(after, changes(&objects, after, events))
    };
    for _ in 0..LOGGED.div_ceil(events) {
        store.apply(next(), Duration::ZERO).expect("the messages are contiguous");
    }
    let bencher = bencher.counter(ItemsCount::new(events)).with_inputs(next);
    bencher.bench_local_values(|statement| store.apply(statement, Duration::ZERO));
}

/// All 10,000 objects, in chunks of 512.
#[divan::bench(max_time = 1)]
fn snapshot_in_chunks(bencher: Bencher<'_, '_>) {
    let (store, _) = filled_store(&PodMirror::new());
    let interest = Arc::new(Interest::everything());
    bencher.counter(ItemsCount::new(PODS)).bench_local(|| {
        let mut from = None;
        let mut read = 0;
        loop {
            let request = SnapshotRequest {
                history: weir_core::History::FIRST,
                interest: interest.clone(),
                slots: SlotSet::ALL,
                at: AT,
                from: from.take(),
                max_objects: CHUNK,
            };
            let chunk = store.snapshot(&request).expect("the revision is in the window");
            read += chunk.objects.len();
            match chunk.next {
                Some(key) => from = Some(SnapshotStart::Behind(key)),
                None => return read,
            }
        }
    });
}

/// Selecting a few of 10,000 objects: by node (with and without an index), by label and by name.
#[divan::bench(args = ["node", "node without index", "label", "name"], max_time = 1)]
fn few_of_many(bencher: Bencher<'_, '_>, by: &str) {
    let pods = PodMirror::new();
    let (mut store, _) = filled_store(&pods);
    let labels = LabelSelector::parse("app=web-000471").expect("the selector is valid");
    let one = Scope { namespace: Some("team-004".into()), name: Some("web-0004711".into()) };
    let interest = match by {
        "label" => Arc::new(Interest::new(Scope::default(), labels, Vec::new(), None)),
        "name" => Arc::new(Interest::all_of(one)),
        _ => pods.of_node(PodNumber(CHANGED)),
    };
    while by == "node" && store.lacks_index(&interest) {
        store.extend_index(&interest);
    }
    bencher.bench_local(|| {
        let history = weir_core::History::FIRST;
        let interest = interest.clone();
        let slots = SlotSet::ALL;
        let from = None;
        let mut request = SnapshotRequest { history, interest, slots, at: AT, from, max_objects: CHUNK };
        let mut read = 0;
        loop {
            let chunk = store.snapshot(&request).expect("the revision is in the window");
            read += chunk.objects.len();
            let Some(key) = chunk.next else { return read };
            request.from = Some(SnapshotStart::Behind(key));
        }
    });
}

/// Counting all objects: from the store's total, and by iteration.
#[divan::bench(args = ["known", "counted"], max_time = 1)]
fn count_of_all(bencher: Bencher<'_, '_>, by: &str) {
    let (store, _) = filled_store(&PodMirror::new());
    let history = weir_core::History::FIRST;
    let interest = Arc::new(Interest::everything());
    let from = (by == "counted").then(|| SnapshotStart::At("".into()));
    let request = CountRequest { history, interest, slots: SlotSet::ALL, at: AT, from, at_most: usize::MAX };
    bencher.bench_local(|| {
        let mut request = request.clone();
        let mut objects = 0;
        loop {
            let (counted, next) = store.count(&request).expect("the revision is in the window");
            objects += counted.objects;
            let Some(key) = next else { return objects };
            request.from = Some(SnapshotStart::Behind(key));
        }
    });
}

/// A log of 1,000 changes, for everything and for one node's pods.
#[divan::bench(args = ["everything", "one node"], max_time = 1)]
fn log_read(bencher: Bencher<'_, '_>, of: &str) {
    let pods = PodMirror::new();
    let (mut store, objects) = filled_store(&pods);
    let statement = puts(AT, changes(&objects, AT, LOGGED));
    let to = statement.to();
    store.apply(statement, Duration::ZERO).expect("the messages are contiguous");
    let everything = of == "everything";
    let interest =
        if everything { Arc::new(Interest::everything()) } else { pods.of_node(PodNumber(CHANGED)) };
    let request =
        LogRequest { history: weir_core::History::FIRST, interest, slots: SlotSet::ALL, after: AT, to };
    bencher.counter(ItemsCount::new(LOGGED)).bench_local(|| store.log(&request));
}
