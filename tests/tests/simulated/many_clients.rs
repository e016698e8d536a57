//! Many callers at once, as kubelets are: what upstream sees of them.

use std::time::Duration;

use futures_util::future::join_all;
use weir_sim::RequestFilter;

use crate::oracle::Selection;
use crate::world::World;

const WATCH_LIST: &str =
    "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crowd_shares_lists_of_the_whole_kind_and_each_is_shown_their_own_write() {
    const CALLERS: usize = 60;
    const ROUNDS: usize = 5;
    let world = World::with(95, |settings| settings.proof_timeout = Duration::from_secs(3)).await;
    let (maps, mark) = (world.collection("configmaps"), world.mark());
    world.wait_for_sync(&maps).await;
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
    let shared =
        world.since(mark).iter().filter(|line| line.uri.contains("/v1/configmaps?limit=5000")).count();
    assert!((1..CALLERS).contains(&shared), "{shared} lists of the whole kind");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crowd_that_upstream_is_slow_to_judge_waits_here_and_is_not_passed_on() {
    /// More than upstream is ever asked at once.
    const CALLERS: usize = 1_200;
    let world = World::start(96).await;
    let maps = world.collection("configmaps");
    world.wait_for_sync(&maps).await;
    let instances = [0, 1].map(|instance| world.sim.instance(instance));
    instances.iter().for_each(|instance| instance.throttle_only(RequestFilter::verb("create"), Some(1_000)));
    let clients = [world.client.with_new_connection(), world.client.with_new_connection()];
    // Else each caller dials, and so many handshakes give way to one another.
    for client in &clients {
        client.get("/version").await;
    }
    let path = |caller| {
        Selection::all(&maps).in_namespace("team-0").named(&format!("m{caller}")).path("resourceVersion=0")
    };
    let responses =
        join_all((0..CALLERS).map(async |caller| clients[caller % 2].get(&path(caller)).await)).await;
    assert!(responses.iter().any(|response| response.code == 200));
    assert!(responses.iter().all(|response| response.code == 429 || response.answered_by() == "mirror"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ov05_an_upstream_that_has_no_time_for_reviews_is_not_given_the_watches_instead() {
    let world = World::start(97).await;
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ov05_informers_of_a_large_quiet_kind_wait_for_the_proof_and_list_nothing_at_upstream() {
    let world = World::with(98, |settings| {
        settings.shape.config_maps = 1_001;
        settings.proof_timeout = Duration::from_millis(1);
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
