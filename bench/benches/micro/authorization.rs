//! Benchmark of a cached authorization decision: identifying the client, building the key and looking it up.

use divan::Bencher;
use http::Request;
use tokio::runtime::{Builder, Runtime};
use weir_bench::harness::simulated::{Collection, SimulatedUpstream, TOKEN};
use weir_core::query::Query;
use weir_core::request_info::RequestInfo;
use weir_daemon::Lifecycle;
use weir_proxy::auth::{Authorizer, DecisionLimits};

const PATH: &str = "/api/v1/namespaces/default/configmaps";
const QUERY: &str = "allowWatchBookmarks=true&labelSelector=app%3Dweb&resourceVersion=12345&watch=true";
const HOUR: std::time::Duration = std::time::Duration::from_secs(3_600);

/// Authorizing a request with a cached allow decision. Bound: 5 µs.
#[divan::bench(max_time = 1)]
fn cached_decision(bencher: Bencher<'_, '_>) {
    let runtime = Builder::new_current_thread().enable_all().build().expect("the runtime starts");
    let (_upstream, authorizer) = authorizer(&runtime);
    let info = RequestInfo::parse("GET", PATH, &Query::parse(QUERY)).expect("the request is well formed");
    let request = Request::builder().header("authorization", format!("Bearer {TOKEN}")).body(());
    let (parts, ()) = request.expect("the header is valid").into_parts();
    runtime.block_on(authorizer.authorize(&parts, &info)).expect("the token is an admin's");
    bencher.bench_local(|| {
        let permit = runtime.block_on(authorizer.authorize(divan::black_box(&parts), &info));
        permit.expect("the decision is cached")
    });
}

fn authorizer(runtime: &Runtime) -> (SimulatedUpstream, Authorizer) {
    runtime.block_on(async {
        let upstream = SimulatedUpstream::start(Collection { objects: 1, data_bytes: 1 })
            .await
            .expect("the simulator starts");
        let client = upstream.origin.connect(&Lifecycle::new()).await.expect("the kubeconfig is valid");
        let limits = DecisionLimits { allowed: HOUR, ..DecisionLimits::default() };
        (upstream, Authorizer::new(client).with_decision_limits(limits))
    })
}
