//! On-demand mirrors. While one loads, few requests pass through at a time, and upstream is listed once.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::Instant;

use crate::client::{TIMEOUT, header};
use crate::oracle::{Collection, HashRange, Selection};
use crate::scale::pick;
use crate::stream::Event;
use crate::world::{BOB, World};

#[tokio::test(start_paused = true)]
async fn rf02_the_first_request_for_a_resource_is_served_immediately() {
    let world = World::with(111, |settings| settings.mirrors = Vec::new()).await;
    for name in ["pods", "gauges.metering.weir.test", "deployments.apps"] {
        let collection = world.collection(name);
        let selection = Selection::all(&collection);
        let list = world.client.get(&selection.path("resourceVersion=0")).await;
        assert_eq!(list.code, 200, "{}", list.text());
        world.client.watch(&selection.path("watch=1&resourceVersion=0")).await.assert_mirrored();
        world.client.get(&selection.path("resourceVersion=0")).await.assert_mirrored();
    }
}

#[tokio::test(start_paused = true)]
async fn ov05_concurrent_first_watches_cause_one_upstream_list() {
    let world = World::with(112, |settings| settings.mirrors = Vec::new()).await;
    let pods = world.collection("pods");
    let path = Selection::all(&pods).path("watch=1&resourceVersion=0");
    let clients = (0..30).map(|_| world.client.with_new_connection());
    let streams = join_all(clients.map(async |client| client.watch(&path).await.assert_mirrored())).await;
    for mut stream in streams {
        assert!(matches!(stream.next().await, Event::Change(_)));
    }
    assert_eq!(world.feed_lists(&pods, 0).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn rf01_while_a_mirror_loads_few_requests_reach_upstream() {
    let world = World::with(113, |settings| {
        settings.mirrors = Vec::new();
        settings.add_readers(5);
        settings.before = |sim| {
            for instance in [0, 1] {
                sim.instance(instance).throttle(Some(4_000));
            }
        };
    })
    .await;
    let path = Selection::all(&world.collection("pods")).path("resourceVersion=0");
    let lone = world.client.open(&path).await;
    assert_eq!(header(&lone.headers, "weir-answered-by"), "passed; lone request");
    let reader = |number| world.client.with_token(&format!("reader-{number}"));
    // The timeout ends the wait for a permit.
    let impatient = format!("{path}&timeout=100ms");
    let mut in_flight = Vec::new();
    for number in 0..8 {
        let response = reader(number / 7).open(&path).await;
        assert_eq!(
            (response.code, header(&response.headers, "weir-answered-by")),
            (200, "passed; mirror is loading")
        );
        in_flight.push(response);
        if number == 6 {
            // One client may hold seven of the eight permits, whether or not it reads its responses.
            reader(0).get(&impatient).await.assert_status(429, "TooManyRequests");
        }
    }
    let refused = reader(4).get(&impatient).await;
    refused.assert_status(429, "TooManyRequests");
    // This rejection is scheduled after the previous one.
    assert_eq!(refused.headers["retry-after"], "1");
    // A released permit becomes available once weir notices the cancellation.
    in_flight.pop();
    let deadline = Instant::now() + TIMEOUT;
    while reader(4).open(&impatient).await.code != 200 {
        assert!(Instant::now() < deadline, "no permit was released");
    }
}

#[tokio::test(start_paused = true)]
async fn a_mirror_starts_on_the_second_list_or_a_continuation() {
    let world = World::proving(115, |settings| settings.mirrors = Vec::new()).await;
    let (pods, maps) = (world.collection("pods"), world.collection("configmaps"));
    let is_started = |collection: &Collection| world.mirrors.is_started(&collection.mirror_id());
    for path in ["/api/v1/namespaces/team-0/configmaps/settings-0?resourceVersion=0"; 3] {
        assert_eq!(world.client.get(path).await.answered_by(), "passed; lone request");
    }
    let list = Selection::all(&maps).path("");
    assert_eq!(world.client.get(&list).await.answered_by(), "passed; lone request");
    world.client.with_token(BOB).get(&list).await.assert_status(403, "Forbidden");
    assert!(!is_started(&maps), "an unauthorized list must not start a mirror");
    let page = world.client.get(&Selection::all(&pods).path("limit=2")).await;
    assert_eq!(page.answered_by(), "passed; lone request");
    let token = page.json()["metadata"]["continue"].as_str().unwrap().to_owned();
    assert!(!is_started(&pods));
    world.client.get(&Selection::all(&pods).path(&format!("limit=2&continue={token}"))).await;
    assert!(is_started(&pods), "a continuation must start the mirror");
    world.client.get(&list).await;
    assert!(is_started(&maps), "a second list must start the mirror");
    world.get_when_mirrored(&list).await;
}

#[tokio::test(start_paused = true)]
async fn excluded_resources_are_not_mirrored_on_demand() {
    let world = World::with(114, |settings| settings.mirrors = Vec::new()).await;
    for path in [
        "/api/v1/secrets?resourceVersion=0",
        "/apis/coordination.k8s.io/v1/leases?resourceVersion=0",
        "/api/v1/nonsense?resourceVersion=0",
        "/apis/nonsense.weir.test/v1/things?resourceVersion=0",
        "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews?resourceVersion=0",
    ] {
        // A single list never starts a mirror.
        world.client.get(path).await;
        let (ours, theirs) = (world.client.get(path).await, world.upstream(0).get(path).await);
        assert!(ours.answered_by().starts_with("passed; "), "{path}: {}", ours.answered_by());
        assert_eq!((ours.code, ours.text()), (theirs.code, theirs.text()), "{path}");
    }
    for name in ["secrets", "leases.coordination.k8s.io"] {
        assert!(!world.mirrors.is_started(&world.collection(name).mirror_id()), "{name}");
    }
    let is_list = |line: &&weir_sim::RequestLine| line.user_agent.contains("(feed)") && line.verb == "list";
    assert_eq!(world.requests().iter().find(is_list), None);
}

/// Starts a world in which the mirror of pods takes minutes to load, while an empty list is quick.
async fn loading_pods(seed: u64) -> (World, Collection) {
    let world = World::with(seed, |settings| {
        settings.mirrors = Vec::new();
        settings.passthrough_delay = Duration::ZERO;
        settings.shape.pods = 400;
    })
    .await;
    let pods = world.collection("pods");
    for instance in [0, 1] {
        let lists = weir_sim::RequestFilter::both("list", world.sim.resource("pods").unwrap());
        world.sim.instance(instance).throttle_only(lists, Some(4_000));
    }
    drop(world.mirrors.acquire(&pods.mirror_id()).await);
    (world, pods)
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_small_reads_is_passed_through_while_the_mirror_loads() {
    // A review that takes over a second would pass its read for another reason.
    for query in ["", "watch=1&resourceVersion=0", "watch=1&resourceVersion=HEAD"] {
        // A world for each burst, because a mirror without a first page is stale after 13 s.
        let (world, pods) = loading_pods(117).await;
        let query = &query.replace("HEAD", &world.head().to_string());
        let read = async |number| {
            let path = Selection::all(&pods).in_namespace(&format!("small-{number}")).path(query);
            world.client.open(&path).await
        };
        for response in join_all((0..pick(60, 200)).map(read)).await {
            let source = header(&response.headers, "weir-answered-by");
            assert_eq!((response.code, source), (200, "passed; mirror is loading"), "{query}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_shard_selector_gets_429_when_its_mirror_loads_too_slowly() {
    let (world, pods) = loading_pods(116).await;
    let part = Selection::all(&pods).uids(HashRange { from: 0, to: 8 });
    let mark = world.mark();
    for query in ["timeout=100ms", "timeout=100ms&watch=1"] {
        let refused = world.client.get(&part.path(query)).await;
        refused.assert_status(429, "TooManyRequests");
        assert!(refused.headers.contains_key("retry-after"));
    }
    world.assert_no_passthrough(mark);
}
