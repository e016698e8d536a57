//! The upstream load caused by many concurrent clients, such as kubelets.

use std::time::Duration;

use futures_util::future::join_all;
use weir_sim::RequestFilter;

use crate::oracle::Selection;
use crate::world::World;

const WATCH_LIST: &str =
    "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";

#[tokio::test(start_paused = true)]
async fn concurrent_consistent_lists_share_probes_and_see_their_own_writes() {
    const CALLERS: usize = 60;
    const ROUNDS: usize = 5;
    let world = World::proving(95, |_| {}).await;
    let (maps, mark) = (world.collection("configmaps"), world.mark());
    world.wait_for_sync(&maps).await;
    // Connect first. Otherwise every caller of the first round dials.
    world.client.get("/version").await;
    for round in 0..ROUNDS {
        let keys =
            (0..CALLERS).map(|caller| (format!("team-{}", caller % 3), format!("mount-{round}-{caller}")));
        let keys: Vec<_> = keys.collect();
        keys.iter().for_each(|(namespace, name)| _ = world.create(namespace, name));
        let head = world.touch_node();
        let paths = keys
            .iter()
            .map(|(namespace, name)| Selection::all(&maps).in_namespace(namespace).named(name).path(""));
        for list in join_all(paths.map(async |path| world.client.get(&path).await)).await {
            let (meta, items) = maps.items(&list.assert_mirrored());
            assert!(meta.at() >= head && items.len() == 1);
        }
    }
    // A list is repeated with the full limit if the collection has outgrown the last count.
    let repeated =
        world.since(mark).iter().filter(|line| line.uri.contains("/v1/configmaps?limit=5000")).count();
    let shared = world.sized_comparisons(&maps.path(None), mark).len() + repeated;
    assert!((1..CALLERS).contains(&shared), "{shared} lists of the whole kind");
}

#[tokio::test(start_paused = true)]
async fn lists_that_wait_in_the_review_queue_are_not_passed_through() {
    /// The reviews that one client may have in flight.
    const IN_FLIGHT: usize = 64;
    let world = World::start(96).await;
    let maps = world.collection("configmaps");
    world.wait_for_sync(&maps).await;
    // Connect first. Otherwise every caller dials, and the handshakes evict each other.
    world.client.get("/version").await;
    world.hold_reviews(true);
    let mark = world.mark();
    let path = |caller| {
        Selection::all(&maps)
            .in_namespace("team-0")
            .path(&format!("resourceVersion=0&labelSelector=m{caller}"))
    };
    let reads = join_all((0..3 * IN_FLIGHT).map(async |caller| world.client.get(&path(caller)).await));
    let passed = || world.since(mark).iter().filter(|line| line.uri.contains("team-0/configmaps")).count();
    let release = async {
        world.until("the reads under review are passed", || passed() >= IN_FLIGHT).await;
        assert_eq!(passed(), IN_FLIGHT);
        world.hold_reviews(false);
    };
    let (responses, ()) = tokio::join!(reads, release);
    assert!(responses.iter().all(|response| response.code == 200));
    assert!(responses.iter().any(|response| response.answered_by() == "mirror"));
}

#[tokio::test(start_paused = true)]
async fn ov05_watches_pass_through_within_the_limit_while_access_reviews_get_429() {
    let world = World::with(97, |settings| settings.fallback_watches = 50).await;
    // Upstream accepts the token.
    world.client.get("/api/v1/secrets").await;
    let maps = world.collection("configmaps");
    world.wait_for_sync(&maps).await;
    for instance in [0, 1] {
        world.sim.instance(instance).refuse(RequestFilter::verb("create"), u32::MAX, 429);
    }
    let (mark, path) = (world.mark(), Selection::all(&maps).path(WATCH_LIST));
    let client = world.client.with_header("user-agent", "informer").with_header("accept-encoding", "gzip");
    let mut responses = Vec::new();
    for _ in 0..120 {
        responses.push(client.open(&path).await);
    }
    let passed = world.since(mark).iter().filter(|line| line.user_agent == "informer").count();
    assert!((1..=50).contains(&passed), "{passed} watches at upstream");
    let (open, refused) = responses.split_at(passed);
    assert!(open.iter().all(|response| response.code == 200));
    assert!(
        refused.iter().all(|response| response.code == 429 && response.headers.contains_key("retry-after"))
    );
    // weir ends these watches between two events, which it could not find in a compressed stream.
    assert!(!world.sim.saw_accept_encoding("informer"));
    client.get("/version").await;
    assert!(world.sim.saw_accept_encoding("informer"), "other requests keep the header");
}

#[tokio::test(start_paused = true)]
async fn ov05_informers_of_a_large_idle_resource_wait_for_the_proof() {
    let world = World::with(98, |settings| {
        settings.shape.config_maps = 5_001;
        settings.proof_timeout = Some(Duration::from_millis(1));
    })
    .await;
    let maps = world.collection("configmaps");
    world.wait_for_sync(&maps).await;
    world.touch_node();
    let path = Selection::all(&maps).tier("front").path(WATCH_LIST);
    for stream in join_all((0..5).map(|_| world.client.watch(&path))).await {
        assert!(
            ["mirror; catch-up", "mirror; revision"].contains(&stream.answered_by()),
            "{}",
            stream.answered_by()
        );
    }
}
