//! Benchmarks of parsing upstream bytes into objects and of narrowing feed messages to a shard.

use divan::Bencher;
use divan::counter::{BytesCount, ItemsCount};
use weir_bench::harness::mirror::puts;
use weir_bench::harness::pods::{PodBytes, PodMirror, PodNumber};
use weir_core::message::FeedMessage;
use weir_core::mirror::MirrorEncoding;
use weir_core::object::ObjectSchema;
use weir_core::object::watch_line::WatchLine;
use weir_core::scan::{FieldPaths, scan};
use weir_core::{Object, ResourceVersion, SlotSet};

const AT: ResourceVersion = ResourceVersion::new(1_000);
const SIZES: [usize; 3] = [1_000, 4_000, 16_000];
const CHANGES: usize = 100;

fn json(bytes: usize) -> String {
    PodNumber(4_711).json(AT, PodBytes::about(bytes))
}

#[divan::bench(args = SIZES, max_time = 1)]
fn object_scan(bencher: Bencher<'_, '_>, bytes: usize) {
    let json = json(bytes);
    let mirror = PodMirror::new();
    let fields = mirror.spec.schema.table().fields();
    let paths: Vec<&[String]> = fields.iter().map(|field| field.path.as_slice()).collect();
    let paths = FieldPaths::new(&paths).expect("the paths of pods are well formed");
    let bencher = bencher.counter(BytesCount::new(json.len()));
    bencher.bench(|| scan(divan::black_box(json.as_bytes()), &paths).map(|scanned| scanned.labels.len()));
}

#[divan::bench(args = SIZES, max_time = 1)]
fn object_parse(bencher: Bencher<'_, '_>, bytes: usize) {
    let json = json(bytes);
    let mirror = PodMirror::new();
    let bencher = bencher.counter(BytesCount::new(json.len()));
    bencher.bench(|| Object::parse(divan::black_box(json.as_bytes()), &mirror.spec.schema));
}

/// Parsing only an object's identity, as a proxy does for the items of a shard node's list.
#[divan::bench(args = SIZES, max_time = 1)]
fn object_identify(bencher: Bencher<'_, '_>, bytes: usize) {
    let json = json(bytes);
    let schema = ObjectSchema::identity();
    let bencher = bencher.counter(BytesCount::new(json.len()));
    bencher.bench(|| Object::parse(divan::black_box(json.as_bytes()), &schema));
}

/// Parsing the same pod in protobuf. Throughput counts protobuf bytes.
#[divan::bench(args = SIZES, max_time = 1)]
fn object_parse_protobuf(bencher: Bencher<'_, '_>, bytes: usize) {
    let mirror = PodMirror::encoded(MirrorEncoding::PROTOBUF);
    let message = PodNumber(4_711).message(AT, PodBytes::about(bytes));
    let bencher = bencher.counter(BytesCount::new(message.len()));
    bencher.bench(|| Object::parse(divan::black_box(&message), &mirror.spec.schema));
}

/// Parsing a watch event line into a stored object.
#[divan::bench(args = SIZES, max_time = 1)]
fn watch_line_to_object(bencher: Bencher<'_, '_>, bytes: usize) {
    let mirror = PodMirror::new();
    let object = format!(r#"{{"kind":"Pod","apiVersion":"v1",{}"#, &json(bytes)[1..]);
    let line = format!(r#"{{"type":"MODIFIED","object":{object}}}"#);
    bencher.counter(BytesCount::new(line.len())).bench(|| {
        let line = divan::black_box(line.as_bytes());
        let parsed = WatchLine::parse(line).expect("a generated line parses");
        Object::parse(parsed.object_of(line), &mirror.spec.schema)
    });
}

/// Narrowing a statement of 100 changes to one of `shards` shards.
#[divan::bench(args = [1, 4, 16], max_time = 1)]
fn statement_narrowing(bencher: Bencher<'_, '_>, shards: usize) {
    let mirror = PodMirror::new();
    let objects = (1..=CHANGES).map(|number| {
        let at = ResourceVersion::new(AT.get() + number as u64);
        mirror.object(PodNumber(number), at, PodBytes::about(1_000))
    });
    let message = FeedMessage::Statement(puts(AT, objects));
    let slots = SlotSet::of_shard(0, shards);
    bencher.counter(ItemsCount::new(CHANGES)).bench(|| divan::black_box(&message).narrowed(&slots));
}
