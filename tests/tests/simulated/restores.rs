//! Restores from backup: revisions go back and are reused. Every watch ends with 410, and no client sees the
//! old history afterwards.

use futures_util::StreamExt;
use futures_util::future::join_all;
use weir_core::ResourceVersion;
use weir_sim::{
    AWKWARD_NAMES, Cluster, Fault, Node, Op, Preconditions, RequestFilter, Seed, StoreKey, object,
};
use weir_tests::checker::{History, ObservedList};

use crate::fault_plans::seeds;
use crate::oracle::{Collection, Oracle, Selection};
use crate::stream::Event;
use crate::world::{Settings, World};

/// Checks a list at `resourceVersion=0` against upstream's current history, and returns its revision.
async fn check_list(world: &World, collection: &Collection, selection: &Selection) -> ResourceVersion {
    let list = world.client.get(&selection.path("resourceVersion=0")).await;
    assert_eq!(list.code, 200, "{}", list.text());
    let (meta, items) = collection.items(&list);
    let listing = ObservedList { at: meta.at(), items, ..ObservedList::default() };
    collection.oracle(&world.sim).check_list(selection, &listing);
    meta.at()
}

#[tokio::test(start_paused = true)]
async fn cs05_after_a_restore_all_watches_end_and_the_old_history_is_gone() {
    let world = World::start(41).await;
    let pods = world.collection("pods");
    world.churn(20);
    world.sim.back_up();
    let fork = world.head();
    world.churn(60);
    world.wait_for_sync(&pods).await;
    let old = pods.oracle(&world.sim).current().last();
    let all = Selection::all(&pods);
    let selections = [all.clone(), all.clone().tier("front"), all.clone().in_namespace("nowhere")];
    let mut streams = Vec::new();
    for selection in &selections {
        for after in [fork, old] {
            let path = selection.path(&format!("watch=1&allowWatchBookmarks=true&resourceVersion={after}"));
            streams.push(world.client.watch(&path).await.assert_mirrored());
        }
    }
    world.sim.restore();
    for stream in streams {
        let rest = stream.read_to_end().await;
        assert!(rest[rest.len() - 2].is_expired(), "{rest:?}");
    }
    // A mirror's streams end one by one. All have ended by now.
    let at = check_list(&world, &pods, &all).await;
    assert!(at < old, "{at} is of the new history, {old} of the old one");
    for after in [old.get(), old.get() - 1, fork.get() + 1] {
        let stream = world.client.watch(&all.path(&format!("watch=1&resourceVersion={after}"))).await;
        assert!(stream.read_to_end().await[0].is_expired(), "{after} may be of the old history");
    }
    world.churn(30);
    world.wait_for_sync(&pods).await;
    for selection in &selections {
        check_list(&world, &pods, selection).await;
    }
}

#[tokio::test(start_paused = true)]
async fn cs05_a_new_history_that_has_overtaken_the_old_one_is_noticed() {
    let world = World::start(42).await;
    let pods = world.collection("pods");
    world.churn(20);
    world.sim.back_up();
    world.churn(10);
    world.wait_for_sync(&pods).await;
    let old = pods.oracle(&world.sim).current().last();
    let all = Selection::all(&pods);
    let path = all.path(&format!("watch=1&resourceVersion={old}"));
    let stream = world.client.watch(&path).await.assert_mirrored();
    // Revisions alone reveal nothing: upstream is already ahead when weir reconnects.
    world.apply_then_churn(|cluster| cluster.inject(Fault::Restore), 60);
    let rest = stream.read_to_end().await;
    let is_new = |event: &Event| matches!(event, Event::Change(seen) if seen.version.rv > old);
    assert!(rest[rest.len() - 2].is_expired() && !rest.iter().any(is_new), "{rest:?}");
    world.wait_for_sync(&pods).await;
    check_list(&world, &pods, &all).await;
}

#[tokio::test(start_paused = true)]
async fn cs05_a_watch_list_after_a_restore_follows_the_new_history() {
    let world = World::start(43).await;
    let maps = world.collection("configmaps");
    let selection = Selection::all(&maps).in_namespace("team-0");
    world.create("team-0", "kept");
    world.sim.back_up();
    world.create("team-0", "lost");
    world.wait_for_sync(&maps).await;
    let path = selection.path(&format!("watch=1&resourceVersion={}", world.head()));
    let stream = world.client.watch(&path).await.assert_mirrored();
    world.sim.restore();
    assert!(stream.read_to_end().await[0].is_expired());
    let query = "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&resourceVersion=0\
                 &allowWatchBookmarks=true";
    let mut stream = world.client.watch(&selection.path(query)).await;
    let lines = stream.initial_lines().await;
    let text = String::from_utf8(lines.concat()).unwrap();
    assert!(text.contains(r#""name":"kept""#) && !text.contains(r#""name":"lost""#), "{text}");
    let written = world.create("team-0", "new");
    loop {
        match stream.next().await {
            Event::Bookmark { .. } => {}
            Event::Change(seen) => {
                assert_eq!(seen.version.rv, written);
                break;
            }
            event => panic!("{event:?}"),
        }
    }
}

/// Whether both histories wrote the same object at `at`, which weir's cheap checks cannot distinguish.
fn looks_alike(oracle: &Oracle, at: ResourceVersion) -> bool {
    let written = |history: &History| {
        let before = ResourceVersion::new(at.get() - 1);
        history.between(before, at).first().map(|change| (change.version.uid.clone(), change.kind))
    };
    let [.., old, new] = &oracle.histories[..] else { return false };
    written(old) == written(new)
}

async fn restore_again_and_again(number: u64) {
    let world = World::with(number, |settings| settings.mirrors = vec!["pods"]).await;
    let pods = world.collection("pods");
    let all = Selection::all(&pods);
    let mut seed = Seed::new(number);
    for _ in 0..4 {
        world.sim.back_up();
        let fork = world.head();
        while pods.oracle(&world.sim).current().last() <= fork {
            world.churn(1 + seed.below(20));
        }
        world.wait_for_sync(&pods).await;
        let stream = world.client.watch(&all.path("watch=1&resourceVersion=0")).await.assert_mirrored();
        let old = pods.oracle(&world.sim).current().last();
        // When weir reconnects, the new history may be behind the old one or ahead of it.
        world.apply_then_churn(|cluster| cluster.inject(Fault::Restore), seed.below(40));
        if looks_alike(&pods.oracle(&world.sim), old) {
            return;
        }
        let rest = stream.read_to_end().await;
        assert!(rest[rest.len() - 2].is_expired(), "fork {fork}, old {old}: {rest:?}");
        world.churn(5);
        world.wait_for_sync(&pods).await;
        check_list(&world, &pods, &all).await;
    }
}

#[tokio::test(start_paused = true)]
async fn cs05_each_of_several_restores_ends_open_watches() {
    // A lower revision counts as a restore only after two seconds, so several seeds run at once.
    let runs = futures_util::stream::iter(0..seeds());
    runs.for_each_concurrent(6, |seed| Box::pin(restore_again_and_again(seed))).await;
}

#[tokio::test(start_paused = true)]
async fn rf01_while_the_new_history_is_listed_few_requests_reach_upstream() {
    let world = World::with(45, |settings| {
        settings.mirrors = vec!["pods"];
        settings.add_readers(5);
    })
    .await;
    let pods = world.collection("pods");
    let all = Selection::all(&pods);
    world.sim.back_up();
    world.churn(20);
    world.wait_for_sync(&pods).await;
    let stream = world.client.watch(&all.path("watch=1&resourceVersion=0")).await.assert_mirrored();
    // The relist takes several seconds, during which all clients that got 410 list again.
    for instance in [0, 1] {
        world.sim.instance(instance).throttle(Some(60_000));
    }
    world.sim.restore();
    stream.read_to_end().await;
    let path = all.path("resourceVersion=0");
    let reader = |number: usize| world.client.with_token(&format!("reader-{}", number % 5));
    // The timeout ends the wait for a permit.
    let impatient = format!("{path}&timeout=200ms");
    let responses = join_all((0..20).map(async |number| reader(number).open(&impatient).await)).await;
    let codes = |code| responses.iter().filter(|response| response.code == code).count();
    assert_eq!((codes(200), codes(429)), (8, 12));
    for instance in [0, 1] {
        // Unlike `None`, this leaves the relist slow.
        world.sim.instance(instance).throttle(Some(u32::MAX));
    }
    drop(responses);
    // A watch is neither rejected nor passed through: it waits for the relist.
    let mark = world.mark();
    let mut stream = world.client.watch(&all.path("watch=1&resourceVersion=0")).await.assert_mirrored();
    assert!(matches!(stream.next().await, Event::Change(_)));
    world.client.get(&path).await.assert_mirrored();
    world.assert_no_passthrough(mark);
}

/// A new connection reads the newest object by its name, to check for a restore.
#[tokio::test(start_paused = true)]
async fn a_name_that_needs_escaping_is_not_mistaken_for_a_restore() {
    let world = World::proving(46, |settings| settings.mirrors = vec!["configmaps"]).await;
    let maps = world.collection("configmaps");
    let all = Selection::all(&maps);
    let path = all.path(&format!("watch=1&resourceVersion={}", world.head()));
    let mut stream = world.client.watch(&path).await.assert_mirrored();
    let mark = world.mark();
    for name in AWKWARD_NAMES {
        let body = object([("metadata", object([("name", Node::from(name))]))]);
        let create = Op::Create { resource: maps.id, namespace: Some("team-0".to_owned()), body };
        let created = world.sim.apply(create).unwrap().object.rv();
        assert_eq!(stream.change().await.version.rv, created, "{name}");
        let list = world
            .client
            .get(&all.clone().in_namespace("team-0").named(name).path(""))
            .await
            .assert_consistent();
        assert_eq!(maps.items(&list).1.len(), 1, "{name}");
        world.sim.instance(world.feed_instance(&maps).await).cut_streams();
    }
    let created = world.create("team-0", "plain");
    assert_eq!(stream.change().await.version.rv, created);
    assert_eq!(world.feed_lists(&maps, mark), []);
}

/// Starts a world whose restore will pass the cheap checks: the history that it loses ends with a deletion, so
/// the newest object looks the same afterwards. The mirror of nodes is too large for a proof by comparison.
pub(crate) async fn with_lost_nodes(seed: u64, change: impl FnOnce(&mut Settings)) -> World {
    let world = World::with(seed, |settings| {
        settings.mirrors = vec!["nodes"];
        settings.before = |sim| sim.with(|cluster| create_nodes(cluster, "filler", 5_010));
        change(settings);
    })
    .await;
    let nodes = world.collection("nodes");
    world.sim.back_up();
    world.sim.with(|cluster| create_nodes(cluster, "lost", 2));
    let key = StoreKey::new(None, "lost-1");
    world.sim.apply(Op::Delete { resource: nodes.id, key, only_if: Preconditions::default() }).unwrap();
    world.wait_for_sync(&nodes).await;
    world
}

/// Makes a list of several hundred objects take a minute or more. The cheap checks and the probes have short responses.
pub(crate) fn delay_comparisons(world: &World) {
    for instance in [0, 1] {
        world.sim.instance(instance).throttle_only(RequestFilter::verb("list"), Some(2_000));
    }
}

/// Restores the backup, and overtakes the lost history with new nodes.
pub(crate) fn restore_and_overtake(world: &World) {
    world.sim.with(|cluster| {
        cluster.inject(Fault::Restore);
        create_nodes(cluster, "new", 5);
    });
}

#[tokio::test(start_paused = true)]
async fn a_list_that_waits_for_a_catch_up_does_not_mix_histories() {
    let world = with_lost_nodes(48, |_| {}).await;
    let path = Selection::all(&world.collection("nodes")).path("");
    // Only a catch-up reaches the revision of a write to another resource.
    world.create("team-0", "elsewhere");
    let mark = world.mark();
    let restore = async {
        let is_catching_up = || world.since(mark).iter().any(|line| line.uri.ends_with("timeoutSeconds=3"));
        world.until("the catch-up starts", is_catching_up).await;
        restore_and_overtake(&world);
    };
    let (list, ()) = tokio::join!(world.client.get(&path), restore);
    // The list is usually passed through. The mirror may serve it before the restore or after the relist.
    let list = list.assert_consistent();
    let has = |name| list.text().contains(&format!(r#""name":"{name}""#));
    // The probe's revision was reused for `new-3`.
    assert_ne!(has("lost-0"), has("new-3"), "a mixed list by {}", list.answered_by());
}

#[tokio::test(start_paused = true)]
async fn no_consistent_list_is_wrong_after_a_restore_that_passes_the_cheap_checks() {
    let world = with_lost_nodes(47, |_| {}).await;
    let all = Selection::all(&world.collection("nodes"));
    let path = all.path(&format!("watch=1&resourceVersion={}", world.head()));
    let stream = world.client.watch(&path).await.assert_mirrored();
    restore_and_overtake(&world);
    let is_right = |text: &str| text.contains(r#""name":"new-0""#) && !text.contains(r#""name":"lost-0""#);
    let consistent_lists = async {
        let deadline = tokio::time::Instant::now() + crate::client::TIMEOUT;
        loop {
            let list = world.client.get(&all.path("")).await;
            assert!(list.code != 200 || is_right(list.text()), "a wrong list by {}", list.answered_by());
            if list.is_mirrored() {
                break;
            }
            assert!(tokio::time::Instant::now() < deadline, "the mirror does not return");
        }
    };
    let (events, ()) = tokio::join!(stream.read_to_end(), consistent_lists);
    assert!(events[events.len() - 2].is_expired(), "{events:?}");
}

/// Creates small Nodes named `PREFIX-0`, `PREFIX-1` and so on.
pub(crate) fn create_nodes(cluster: &mut Cluster, prefix: &str, count: usize) {
    let resource = cluster.resource("nodes").unwrap();
    for index in 0..count {
        let body = object([("metadata", object([("name", Node::from(format!("{prefix}-{index}")))]))]);
        cluster.apply(Op::Create { resource, namespace: None, body }).unwrap();
    }
}
