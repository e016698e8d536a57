//! Benchmarks of observing requests for the metrics: the cost of a request, of a watch event and of a scrape.

use std::sync::Arc;

use divan::{Bencher, black_box};
use http::request::Parts;
use http::{Request, Response};
use weir_core::query::Query;
use weir_core::request_info::RequestInfo;
use weir_proxy::observe::{Observer, RequestRecord, RequestSink, Stage};
use weir_upstream::ClientIdentity;

const PATH: &str = "/api/v1/pods";
const LIST: &str = "fieldSelector=spec.nodeName%3Dnode-1&resourceVersion=0";
const WATCH: &str = "fieldSelector=spec.nodeName%3Dnode-1&resourceVersion=12345&watch=true";

/// Makes the observer build each request's record.
#[derive(Debug)]
struct Discard;

impl RequestSink for Discard {
    fn record(&self, request: &RequestRecord, _: Stage, _: u64) {
        black_box(request);
    }
}

/// One list or watch, from its arrival to the end of its body.
#[divan::bench(args = ["list", "watch"], max_time = 1)]
fn request(bencher: Bencher<'_, '_>, verb: &str) {
    let observer = Observer::new(vec![Arc::new(Discard)]);
    let (parts, info) = read(if verb == "list" { LIST } else { WATCH });
    let response = Response::new(());
    bencher
        .bench_local(|| observer.start(black_box(&parts), Some(&info)).respond(&response).add_bytes(7_000));
}

/// One event of one watch.
#[divan::bench(max_time = 1)]
fn event(bencher: Bencher<'_, '_>) {
    let observer = Observer::new(vec![Arc::new(Discard)]);
    let (parts, info) = read(WATCH);
    let observation = observer.start(&parts, Some(&info)).respond(&Response::new(()));
    bencher.bench_local(|| observation.add_bytes(black_box(7_000)));
}

/// Collecting new bytes from 25,000 open watches, as each scrape does.
#[divan::bench(max_time = 1)]
fn flush(bencher: Bencher<'_, '_>) {
    let observer = Observer::new(vec![Arc::new(Discard)]);
    let (parts, info) = read(WATCH);
    let open = || observer.start(&parts, Some(&info)).respond(&Response::new(()));
    let watches: Vec<_> = std::iter::repeat_with(open).take(25_000).collect();
    bencher.bench_local(|| {
        for watch in &watches {
            watch.add_bytes(7_000);
        }
        observer.flush();
    });
}

fn read(query: &str) -> (Parts, RequestInfo) {
    let request = Request::get(format!("{PATH}?{query}"))
        .header("user-agent", "kubelet/v1.37.0 (linux/amd64) kubernetes/1a2b3c4")
        .extension(ClientIdentity { credential: 1, address: 2 });
    let (parts, ()) = request.body(()).expect("the request is valid").into_parts();
    (parts, RequestInfo::parse("GET", PATH, &Query::parse(query)).expect("the request is well formed"))
}
