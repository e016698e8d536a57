//! Reads from below the floor: they pass through while the apiserver can serve them. Watches beyond the fallback
//! limiter get 410.

use std::time::Duration;

use futures_util::future::join_all;
use weir_core::ResourceVersion;
use weir_core::continue_token::{ContinueToken, KeySpelling, TokenVersion};
use weir_proxy::Link;
use weir_tests::checker::{Item, ObservedList, Watch};

use crate::oracle::{Collection, HashRange, Selection};
use crate::stream::{Event, WatchStream};
use crate::world::{Settings, World};

/// Starts a world whose mirrors keep five events.
async fn short(seed: u64) -> (World, Collection) {
    let world = World::proving(seed, Settings::use_small_window).await;
    let pods = world.collection("pods");
    (world, pods)
}

/// Writes until the floor is above `before`.
async fn advance_floor(world: &World, pods: &Collection, before: ResourceVersion) {
    world.churn(60);
    world.wait_for_sync(pods).await;
    let mirror = world.mirror(pods);
    // Wait for every replica, because a read goes to whichever is furthest ahead.
    let has_moved = |link: &Link| link.status().is_some_and(|status| status.window.floor > before);
    world.until("the windows move on", || mirror.shards().links().values().all(has_moved)).await;
}

#[tokio::test(start_paused = true)]
async fn wr07_the_rest_of_a_herd_below_the_floor_gets_410_and_relists_from_the_mirror() {
    let world = World::with(101, |settings| {
        settings.use_small_window();
        settings.fallback_watches = 0;
    })
    .await;
    let pods = world.collection("pods");
    let before = world.head();
    advance_floor(&world, &pods, before).await;
    let all = Selection::all(&pods).tier("front");
    let part = all.clone().uids(HashRange { from: 0, to: 8 });
    let mark = world.mark();
    let resume = async |selection: &Selection| {
        let stream = world.client.watch(&selection.path(&format!("watch=1&resourceVersion={before}"))).await;
        let events = stream.assert_mirrored().read_to_end().await;
        assert!(events[0].is_expired() && events[1] == Event::End, "{events:?}");
        let list =
            world.client.get(&selection.path(&format!("resourceVersion={before}"))).await.assert_mirrored();
        let at = pods.items(&list).0.at();
        world.client.watch(&selection.path(&format!("watch=1&resourceVersion={at}"))).await.assert_mirrored()
    };
    join_all([&all; 60].into_iter().chain([&part]).map(resume)).await;
    world.assert_no_passthrough(mark);
}

#[tokio::test(start_paused = true)]
async fn resumes_from_before_an_on_demand_mirror_pass_through_and_move_to_it() {
    let world = World::with(106, |settings| settings.mirrors = Vec::new()).await;
    let pods = world.collection("pods");
    let selection = Selection::all(&pods);
    let list = world.client.get(&selection.path("")).await;
    assert_eq!(list.answered_by(), "passed; lone request");
    let before = pods.items(&list).0.at();
    world.churn(60);
    let query = format!("watch=1&resourceVersion={before}");
    let path = selection.path(&query);
    let streams = join_all((0..60).map(|_| world.client.watch(&path))).await;
    let part = selection.clone().uids(HashRange { from: 0, to: 8 });
    assert!(
        world.client.watch(&part.path(&query)).await.assert_mirrored().read_to_end().await[0].is_expired()
    );
    let churn = world.start_churn(Duration::from_millis(20));
    let has_moved = world.until("a watch moves", || world.interests(&pods) > 0);
    let target = std::cell::Cell::new(None);
    let finish = async {
        has_moved.await;
        churn.stop(&world).await;
        world.churn(30);
        target.set(pods.oracle(&world.sim).last_event(&selection, before));
    };
    let read = async |mut stream: WatchStream| {
        assert_eq!(stream.answered_by(), "passed; too old");
        let mut watch = Watch::starting_at(before);
        while target.get().is_none_or(|target| watch.position() < target) {
            watch.items.push(Item::Event(stream.change().await));
        }
        watch.complete_to = watch.position();
        watch
    };
    let (watches, ()) = tokio::join!(join_all(streams.into_iter().map(read)), finish);
    let oracle = pods.oracle(&world.sim);
    for watch in watches {
        oracle.check_watch(&selection, &watch);
    }
}

#[tokio::test(start_paused = true)]
async fn pg01_pages_below_the_floor_pass_through_until_the_token_expires() {
    let (world, pods) = short(102).await;
    let selection = Selection::all(&pods);
    let first = world.client.get(&selection.path("limit=9")).await;
    assert_eq!(first.code, 200);
    let (meta, mut items) = pods.items(&first);
    advance_floor(&world, &pods, meta.at()).await;
    let next = world.client.get(&selection.path(&format!("limit=9&continue={}", meta.token))).await;
    assert_eq!((next.code, next.answered_by()), (200, "passed; too old"), "{}", next.text());
    let (second, more) = pods.items(&next);
    assert_eq!(second.at(), meta.at(), "one snapshot");
    items.extend(more);
    let left = pods.oracle(&world.sim).current().snapshot(meta.at()).len() - items.len();
    let listing = ObservedList { at: meta.at(), items, left, ..ObservedList::default() };
    pods.oracle(&world.sim).check_list(&selection, &listing);
    world.sim.compact();
    let path = selection.path(&format!("limit=9&continue={}", second.token));
    let gone = world.client.get(&path).await;
    assert_eq!(gone.text(), world.upstream(0).get(&path).await.text());
    gone.assert_status(410, "Expired");
    let fresh = gone.json()["metadata"]["continue"].as_str().unwrap().to_owned();
    let rest = world.client.get(&selection.path(&format!("continue={fresh}"))).await;
    assert_eq!(rest.code, 200, "{}", rest.text());
    let (meta, rest) = pods.items(&rest);
    let now = pods.oracle(&world.sim).current().snapshot(meta.at());
    let last = &listing.items.last().unwrap().key;
    let behind: Vec<_> = now.into_iter().filter(|version| version.key.as_str() > last.as_str()).collect();
    assert_eq!(rest, behind, "what follows the last page, at a new revision");
}

#[tokio::test(start_paused = true)]
async fn pg12_forged_continue_tokens_behave_as_upstream() {
    let world = World::proving(103, |_| {}).await;
    world.create("team-0", "last");
    let maps = world.collection("configmaps");
    world.wait_for_sync(&maps).await;
    let head = world.head();
    let token = |rv, start: &str, spelling| ContinueToken { rv, start: start.to_owned() }.encode(spelling);
    let mut tokens = vec!["e30".to_owned(), "eyJ2IjoieCJ9".to_owned(), "%00".to_owned()];
    for start in
        ["", "/", "a", "../team-1/", "team-1/", "settings-3\0", "\u{10ffff}", "./", "settings-0/../x"]
    {
        for rv in [TokenVersion::At(head), TokenVersion::Latest, TokenVersion::At(ResourceVersion::new(1))] {
            tokens.extend([KeySpelling::Slash, KeySpelling::Bare].map(|spelling| token(rv, start, spelling)));
        }
    }
    for namespace in [None, Some("team-0")] {
        for token in &tokens {
            let path = format!("{}?limit=2&continue={token}", maps.path(namespace));
            let (ours, theirs) = (world.client.get(&path).await, world.upstream(0).get(&path).await);
            let code = (ours.code, theirs.code);
            if code == (200, 200) {
                let ((_, ours), (_, theirs)) = (maps.items(&ours), maps.items(&theirs));
                assert_eq!(ours, theirs, "{path}");
            } else {
                assert_eq!((ours.code, ours.text()), (theirs.code, theirs.text()), "{path}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn exact_lists_below_the_floor_pass_through() {
    let (world, pods) = short(104).await;
    let before = world.head();
    advance_floor(&world, &pods, before).await;
    let path = Selection::all(&pods).path(&format!("resourceVersion={before}&resourceVersionMatch=Exact"));
    let list = world.client.get(&path).await;
    assert_eq!((list.code, list.answered_by()), (200, "passed; too old"));
    assert_eq!(list.text(), world.upstream(0).get(&path).await.text());
    world.sim.compact();
    let gone = world.client.get(&path).await;
    gone.assert_status(410, "Expired");
    // A list with a shard selector expires too.
    let part = Selection::all(&pods).uids(HashRange { from: 0, to: 8 });
    let part = part.path(&format!("resourceVersion={before}&resourceVersionMatch=Exact"));
    let mark = world.mark();
    world.client.get(&part).await.assert_status(410, "Expired");
    // An expired continue token is replaced by a usable one, as without a shard selector.
    let token = ContinueToken { rv: TokenVersion::At(before), start: "team-0/a".to_owned() };
    let page = format!("limit=1&continue={}", token.encode(KeySpelling::Bare));
    let page = Selection::all(&pods).uids(HashRange { from: 0, to: 8 }).path(&page);
    let gone = world.client.get(&page).await;
    gone.assert_status(410, "Expired");
    let status: serde_json::Value = serde_json::from_str(gone.text()).unwrap();
    let token = ContinueToken::decode(status["metadata"]["continue"].as_str().unwrap_or_default());
    assert_eq!(token.unwrap(), ContinueToken { rv: TokenVersion::Latest, start: "team-0/a".to_owned() });
    world.assert_no_passthrough(mark);
}

#[tokio::test(start_paused = true)]
async fn the_mirror_serves_an_old_revision_until_upstream_confirms_its_compaction() {
    let world =
        World::proving(105, |settings| settings.compaction_interval = Duration::from_millis(20)).await;
    let pods = world.collection("pods");
    let (all, part) = (Selection::all(&pods), Selection::all(&pods).uids(HashRange { from: 0, to: 8 }));
    let (first, _) = pods.items(&world.client.get(&all.path("limit=9")).await.assert_consistent());
    let exact = format!("resourceVersion={}&resourceVersionMatch=Exact", first.at());
    let old = [format!("limit=9&continue={}", first.token), exact];
    world.churn(60);
    world.wait_for_sync(&pods).await;
    let mirror = world.mirror(&pods);
    world.until("the state is old", || mirror.compaction().may_be_compacted(first.at())).await;
    for query in &old {
        world.client.get(&all.path(query)).await.assert_mirrored();
    }
    world.sim.compact();
    for query in &old {
        let gone = world.client.get(&all.path(query)).await;
        assert_eq!(gone.text(), world.upstream(0).get(&all.path(query)).await.text());
        assert_eq!(gone.answered_by(), "passed; too old");
        gone.assert_status(410, "Expired");
        // A request with a shard selector cannot pass through.
        world.client.get(&part.path(query)).await.assert_mirrored();
    }
    // An unreachable upstream has not confirmed the compaction.
    for instance in [0, 1] {
        world.kill(instance);
    }
    for query in &old {
        world.client.get(&all.path(query)).await.assert_mirrored();
    }
}
