//! Benchmarks of request parsing and of building list and watch response bodies.

use std::sync::Arc;

use divan::Bencher;
use divan::counter::{BytesCount, ItemsCount};
use futures_util::FutureExt as _;
use http_body_util::BodyExt as _;
use weir_bench::harness::mirror::LocalMirror;
use weir_bench::harness::pods::{PodBytes, PodMirror};
use weir_core::interest::Interest;
use weir_core::mirror::{Format, MirrorEncoding};
use weir_core::options::{ListOptions, WatchListGate};
use weir_core::query::Query;
use weir_core::request_info::RequestInfo;
use weir_core::{ResourceVersion, WindowBounds};
use weir_proxy::request::ResponseFormat;
use weir_proxy::response::body::ProxyBody;
use weir_proxy::response::gzip;
use weir_proxy::response::list::{self, ListItems, ListMeta};
use weir_proxy::shards::snapshot::Snapshot;

const PODS: usize = 10_000;
const SIZE: PodBytes = PodBytes::about(1_000);
const AT: ResourceVersion = ResourceVersion::new(1_000);
const PATH: &str = "/api/v1/namespaces/team-001/pods";
const QUERY: &str = "allowWatchBookmarks=true&fieldSelector=spec.nodeName%3Dnode-00017&labelSelector=app%3Dweb%2Ctier+in+%28front%2Cback%29&resourceVersion=12345&timeoutSeconds=431&watch=true";

/// Parsing and validating a request's query, path and options.
#[divan::bench(max_time = 1)]
fn request_parse(bencher: Bencher<'_, '_>) {
    bencher.bench(|| {
        let query = Query::parse(divan::black_box(QUERY));
        let info = RequestInfo::parse("GET", divan::black_box(PATH), &query);
        let mut options = ListOptions::decode(&query).expect("the options are well formed");
        options.validate(WatchListGate::On).expect("the options are valid");
        (info, options)
    });
}

/// A list of 10,000 objects over `shards` shards, up to the byte ranges that a connection writes.
#[divan::bench(args = [1, 4], max_time = 2)]
fn list_body(bencher: Bencher<'_, '_>, shards: usize) {
    bench_list(bencher, MirrorEncoding::JSON, shards);
}

/// A list in protobuf, including the size count that must precede it.
#[divan::bench(args = [1, 4], max_time = 2)]
fn list_body_protobuf(bencher: Bencher<'_, '_>, shards: usize) {
    bench_list(bencher, MirrorEncoding::PROTOBUF, shards);
}

/// A gzip-compressed JSON list. Throughput counts uncompressed bytes.
#[divan::bench(args = [1], max_time = 4)]
fn list_body_gzip(bencher: Bencher<'_, '_>, shards: usize) {
    let (pods, mirror) = filled_mirror(MirrorEncoding::JSON, shards);
    let bytes = drain_objects(full_list(&pods, &mirror), PODS);
    let compressed = || {
        let (compressed, is_compressed) =
            gzip::compress(full_list(&pods, &mirror)).now_or_never().expect("the body is ready");
        assert!(is_compressed);
        compressed
    };
    let bencher = bencher.counter(ItemsCount::new(PODS)).counter(BytesCount::new(bytes));
    bencher.with_inputs(compressed).bench_local_values(drain_to_end);
}

/// 10,000 objects as the initial events of a watch.
#[divan::bench(args = [1, 4], max_time = 2)]
fn watch_frames(bencher: Bencher<'_, '_>, shards: usize) {
    bench_initial_events(bencher, MirrorEncoding::JSON, shards);
}

/// Initial events in protobuf.
#[divan::bench(args = [1, 4], max_time = 2)]
fn watch_frames_protobuf(bencher: Bencher<'_, '_>, shards: usize) {
    bench_initial_events(bencher, MirrorEncoding::PROTOBUF, shards);
}

fn bench_list(bencher: Bencher<'_, '_>, encoding: MirrorEncoding, shards: usize) {
    let (pods, mirror) = filled_mirror(encoding, shards);
    let bytes = drain_objects(full_list(&pods, &mirror), PODS);
    let bencher = bencher.counter(ItemsCount::new(PODS)).counter(BytesCount::new(bytes));
    bencher.bench_local(|| drain_objects(full_list(&pods, &mirror), PODS));
}

fn bench_initial_events(bencher: Bencher<'_, '_>, encoding: MirrorEncoding, shards: usize) {
    let (pods, mirror) = filled_mirror(encoding, shards);
    let interest = Arc::new(Interest::everything());
    let body = || mirror.watch_body(&pods, &interest, AT, Some(snapshot(&mirror)));
    let bytes = drain_objects(body(), PODS);
    let bencher = bencher.counter(ItemsCount::new(PODS)).counter(BytesCount::new(bytes));
    bencher.with_inputs(body).bench_local_values(|body| drain_objects(body, PODS));
}

/// The body of a list of everything.
fn full_list(pods: &PodMirror, mirror: &LocalMirror) -> ProxyBody {
    let meta = ListMeta { at: AT, continue_token: String::new(), remaining: None, shard: None };
    let items = match pods.spec.id.encoding.format {
        Format::Json => ListItems::Rest(snapshot(mirror)),
        Format::Protobuf => {
            let everything = Arc::new(Interest::everything());
            let counting = mirror.fanout.shards().count_from(&everything, AT, None, usize::MAX);
            let counted = counting.now_or_never().expect("shards in this process do not wait");
            let bytes = counted.expect("the revision is in the window").list_bytes;
            ListItems::Counted { first: Vec::new(), rest: snapshot(mirror), bytes }
        }
    };
    let form = ResponseFormat { encoding: pods.spec.id.encoding, is_pretty: false };
    list::list_body(&pods.spec, &pods.facts, &meta, items, form)
}

fn filled_mirror(encoding: MirrorEncoding, shards: usize) -> (PodMirror, LocalMirror) {
    let pods = PodMirror::encoded(encoding);
    let mirror = LocalMirror::new(shards, WindowBounds::default());
    mirror.fill(AT, pods.objects(PODS, AT, SIZE).into_iter());
    (pods, mirror)
}

fn snapshot(mirror: &LocalMirror) -> Snapshot {
    let everything = Arc::new(Interest::everything());
    let snapshot = mirror.fanout.shards().snapshot(&everything, AT, None).now_or_never();
    snapshot.expect("shards in this process do not wait").expect("the revision is in the window")
}

/// Polls frames until `objects` objects have been seen. Returns the total bytes.
fn drain_objects(mut body: ProxyBody, objects: usize) -> usize {
    let mut bytes = 0;
    let mut seen = 0;
    while seen < objects {
        let frame =
            body.frame().now_or_never().flatten().expect("a frame is ready").expect("the body does not fail");
        let data = frame.into_data().expect("the body has only data frames");
        bytes += data.len();
        seen += data.parts().filter(|part| is_object(part)).count();
    }
    bytes
}

/// Whether a body part is an object. In protobuf, no framing part starts with the metadata tag.
fn is_object(part: &[u8]) -> bool {
    [&b"{\"metadata\""[..], b"\"metadata\"", b"\x0a"].iter().any(|prefix| part.starts_with(prefix))
}

/// Polls a body to its end, through its cooperative yields. Returns the total bytes.
fn drain_to_end(mut body: ProxyBody) -> usize {
    let mut bytes = 0;
    loop {
        match body.frame().now_or_never() {
            Some(Some(frame)) => {
                let data = frame.expect("the body does not fail").into_data();
                bytes += data.expect("the body has only data frames").len();
            }
            Some(None) => return bytes,
            None => {}
        }
    }
}
