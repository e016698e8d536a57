//! Reads are passed through while their reviews hang, and upstream alone decides who may read.

use std::time::Duration;

use futures_util::future::join_all;
use weir_proxy::Pass;
use weir_sim::{RequestLine, User};

use crate::client::header;
use crate::stream::Event;
use crate::world::{BOB, Topology, World};

const LIST: &str = "/api/v1/configmaps?resourceVersion=0";
const NO_PERMIT: &str = "passed; no permit";

fn watch_path(world: &World) -> String {
    format!("/api/v1/configmaps?watch=1&resourceVersion={}", world.head())
}

#[tokio::test(start_paused = true)]
async fn a_read_is_passed_while_its_review_hangs_and_a_watch_moves_once_it_is_allowed() {
    for topology in Topology::BOTH {
        let world = World::with(801, |settings| {
            settings.topology = topology;
            settings.add_readers(2);
        })
        .await;
        let maps = world.collection("configmaps");
        world.hold_reviews(true);
        let list = world.client.with_token("reader-0").get(LIST).await;
        assert_eq!((list.code, list.answered_by()), (200, NO_PERMIT));
        assert!(world.passed_for(Pass::SlowReview) > 0);

        let mut watch = world.client.with_token("reader-1").watch(&watch_path(&world)).await;
        assert_eq!(watch.answered_by(), NO_PERMIT);
        let written = world.create("team-0", "passed");
        assert_eq!(watch.change().await.version.rv, written);
        assert_eq!(world.interests(&maps), 0, "no mirror serves it without an allow");
        world.hold_reviews(false);
        world.until("the watch has moved", || world.interests(&maps) == 1).await;
        let written = world.create("team-0", "mirrored");
        assert_eq!(watch.change().await.version.rv, written);

        world.sim.with_users(|users| users.set("reader-1", User::named("reader-1")));
        assert_eq!(watch.next().await, Event::End, "it is reauthorized like any other");
    }
}

#[tokio::test(start_paused = true)]
async fn nobody_reads_what_upstream_refuses_while_reviews_hang() {
    let world = World::start(802).await;
    world.hold_reviews(true);
    let reads = [LIST.to_owned(), watch_path(&world)];
    let tokens = (0..20).map(|number| (format!("invented-{number}"), 401)).chain([(BOB.to_owned(), 403)]);
    let refusals = tokens.map(async |(token, code)| {
        for path in &reads {
            let response = world.client.with_token(&token).get(path).await;
            assert_eq!(response.code, code, "{token} {path}");
        }
    });
    join_all(refusals).await;
}

#[tokio::test(start_paused = true)]
async fn tokens_that_upstream_has_not_accepted_take_no_permit_of_the_others() {
    let world = World::with(803, |settings| {
        settings.fallback_watches = 8;
        settings.add_readers(5);
    })
    .await;
    assert_eq!(world.client.get(LIST).await.code, 200);
    world.hold_reviews(true);
    let path = watch_path(&world);
    let open = async |number| world.client.with_token(&format!("reader-{number}")).watch(&path).await;
    let strangers = join_all((0..4).map(open)).await;
    let accepted = join_all((0..7).map(|_| world.client.watch(&path))).await;
    assert!(strangers.iter().chain(&accepted).all(|watch| watch.answered_by() == NO_PERMIT));

    let release = async {
        // This read is passed after the same wait, so by then the fifth stranger has found no permit.
        assert_eq!(world.client.get("/api/v1/pods?resourceVersion=0").await.answered_by(), NO_PERMIT);
        world.hold_reviews(false);
    };
    let (fifth, ()) = tokio::join!(open(4), release);
    fifth.assert_mirrored();
}

#[tokio::test(start_paused = true)]
async fn a_watch_is_told_to_retry_while_no_apiserver_can_be_reached() {
    let world = World::start(804).await;
    (0..2).for_each(|instance| world.kill(instance));
    world.client.get("/api/v1/secrets?watch=1&resourceVersion=1").await.assert_status(429, "TooManyRequests");
    world.client.get("/api/v1/secrets").await.assert_status(503, "ServiceUnavailable");
}

#[tokio::test(start_paused = true)]
async fn a_shard_selector_is_passed_only_for_a_resource_that_is_never_mirrored() {
    let world = World::with(805, |settings| settings.mirrors = Vec::new()).await;
    let query = "shardSelector=shardRange(object.metadata.uid,'0x0000000000000000','0x8000000000000000')";
    let mark = world.mark();
    let absent = world.client.get(&format!("/apis/later.weir.test/v1/things?{query}")).await;
    assert_eq!(absent.code, 404);
    let is_forwarded = |line: &RequestLine| line.uri.contains("things") && line.uri.contains("shardSelector");
    assert!(
        !world.since(mark).iter().any(is_forwarded),
        "it might exist by now, and its server ignore the selector"
    );

    let secrets = world.client.get(&format!("/api/v1/secrets?{query}")).await;
    assert_eq!((secrets.code, secrets.answered_by()), (200, "passed; not mirrored"));
    assert!(secrets.json()["metadata"]["shardInfo"].is_null());
}

#[tokio::test(start_paused = true)]
async fn one_large_read_is_passed_while_reviews_are_slow_and_the_others_wait_for_theirs() {
    for topology in Topology::BOTH {
        let world = World::with(806, |settings| {
            settings.topology = topology;
            settings.shape.config_maps = 1_000;
        })
        .await;
        world.enlarge_config_maps();
        world.client.get("/api/v1/secrets").await;
        world.hold_reviews(true);
        let unread = world.client.with_small_window().open(LIST).await;
        assert_eq!(header(&unread.headers, "weir-answered-by"), NO_PERMIT);
        let small = async {
            for path in
                [&format!("{LIST}&fieldSelector=metadata.name%3Dlarge-0"), "/api/v1/nodes?resourceVersion=0"]
            {
                assert_eq!(world.client.get(path).await.answered_by(), NO_PERMIT, "{path}");
            }
            world.hold_reviews(false);
        };
        let informer = "/api/v1/namespaces/team-1/configmaps?watch=1&resourceVersion=0";
        let (list, informer, ()) = tokio::join!(world.client.get(LIST), world.client.watch(informer), small);
        list.assert_mirrored();
        informer.assert_mirrored();
    }
}

#[tokio::test(start_paused = true)]
async fn resumed_watches_leave_a_queue_of_slow_reviews_and_invented_tokens_take_none_of_their_permits() {
    let world = World::with(807, |settings| {
        // Seven eighths are for one client, and 64 reviews of one client are in flight.
        settings.fallback_watches = 80;
    })
    .await;
    world.client.get("/api/v1/secrets").await;
    world.hold_reviews(true);
    let path = watch_path(&world);
    let strangers = world.client.with_new_connection();
    let invent = async |number| strangers.with_token(&format!("invented-{number}")).get(&path).await.code;
    let resume = async {
        let watches = join_all((0..70).map(|_| world.client.watch(&path))).await;
        world.hold_reviews(false);
        watches
    };
    let (codes, watches) = tokio::join!(join_all((0..70).map(invent)), resume);
    assert_eq!(codes, [401; 70]);
    assert_eq!(watches.iter().filter(|watch| watch.answered_by() == NO_PERMIT).count(), 70);
    world.until("the watches move", || world.interests(&world.collection("configmaps")) == 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_has_left_the_review_queue_asks_for_its_own_review_and_moves() {
    /// The reviews that one client may have in flight.
    const IN_FLIGHT: usize = 64;
    let world = World::with(809, |settings| {
        (settings.mirrors, settings.topology) = (vec!["pods", "configmaps"], Topology::OneProcess);
    })
    .await;
    let [pods, maps] = ["pods", "configmaps"].map(|name| world.collection(name));
    world.client.get("/api/v1/secrets").await;
    world.hold_reviews(true);
    // Their decision is about pods, so it allows no watch of config maps.
    let path = format!("/api/v1/pods?watch=1&resourceVersion={}", world.head());
    let _under_review = join_all((0..IN_FLIGHT).map(|_| world.client.watch(&path))).await;
    let mut queued = world.client.watch(&watch_path(&world)).await;
    assert_eq!(queued.answered_by(), NO_PERMIT);

    world.hold_reviews(false);
    world.until("the watches under review move", || world.interests(&pods) == 1).await;
    assert_eq!(world.interests(&maps), 0, "the queued watch has had no review");
    let has_moved = || world.interests(&maps) == 1;
    world.until_within(Duration::from_secs(60), "the queued watch moves", has_moved).await;
    let written = world.create("team-0", "mirrored");
    assert_eq!(queued.change().await.version.rv, written);
}

#[tokio::test(start_paused = true)]
async fn resumes_from_a_wrong_history_get_410_behind_slow_reviews() {
    let world = World::start(808).await;
    let maps = world.collection("configmaps");
    let written = world.create("team-0", "doubted");
    world.wait_for_sync(&maps).await;
    world.client.get("/api/v1/secrets").await;
    let mirror = world.mirror(&maps);
    mirror.feed().invalidate(weir_core::History::FIRST).await;
    world.until("the history is dropped", || !mirror.may_resume(written)).await;
    world.hold_reviews(true);
    let path = format!("/api/v1/configmaps?watch=1&resourceVersion={written}");
    for mut watch in join_all((0..150).map(|_| world.client.watch(&path))).await {
        assert!(watch.next().await.is_expired());
    }
}
