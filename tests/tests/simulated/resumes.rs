//! Watches that resume from below a mirror's first list, as after a restart. Each mirror here starts on demand, after
//! the revisions that its clients hold.

use futures_util::future::join_all;
use weir_core::ResourceVersion;
use weir_sim::RequestLine;

use crate::stream::{Event, WatchStream};
use crate::world::{Topology, World};

const ALL: &str = "/api/v1/configmaps?";

async fn start(seed: u64) -> World {
    World::with(seed, |settings| settings.mirrors = Vec::new()).await
}

async fn resume(world: &World, path: &str, after: ResourceVersion) -> WatchStream {
    world.client.watch(&format!("{path}watch=1&resourceVersion={after}")).await
}

/// The feed's short watches from below `floor`.
fn gap_watches(world: &World, floor: ResourceVersion) -> usize {
    let is_below = |line: &&RequestLine| {
        let after =
            line.uri.strip_suffix("&timeoutSeconds=3").and_then(|uri| uri.rsplit_once("resourceVersion="));
        after.and_then(|(_, after)| after.parse().ok()).is_some_and(|after: ResourceVersion| after < floor)
    };
    world.requests().iter().filter(is_below).count()
}

#[tokio::test(start_paused = true)]
async fn watchers_of_an_unchanged_resource_resume_in_the_mirror_and_share_the_check() {
    let world = start(481).await;
    let revisions = [world.create("team-0", "last"), world.touch_node(), world.touch_node()];
    let floor = world.touch_node();
    let mark = world.mark();
    let resumes = revisions.iter().rev().cycle().take(150).map(|after| resume(&world, ALL, *after));
    let watches = join_all(resumes).await;
    let written = world.create("team-0", "next");
    for watch in watches {
        assert_eq!(watch.assert_mirrored().change().await.version.rv, written);
    }
    world.assert_no_passthrough(mark);
    assert!((1..=6).contains(&gap_watches(&world, floor)), "{:#?}", world.since(mark));
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_needs_a_second_check_is_not_passed_through() {
    let world = World::with(486, |settings| {
        settings.mirrors = Vec::new();
        settings.topology = Topology::OneProcess;
    })
    .await;
    let earlier = world.touch_node();
    let later = world.touch_node();
    let floor = world.touch_node();
    resume(&world, ALL, floor).await;
    world.get_when_mirrored("/api/v1/configmaps?resourceVersion=0").await;
    let second = async {
        world.until("the first check has begun", || gap_watches(&world, floor) > 0).await;
        resume(&world, ALL, earlier).await
    };
    let (first, second) = tokio::join!(resume(&world, ALL, later), second);
    assert_eq!((first.answered_by(), second.answered_by()), ("mirror", "mirror"));
    assert_eq!(gap_watches(&world, floor), 2);
}

#[tokio::test(start_paused = true)]
async fn only_a_watch_whose_scope_has_not_changed_resumes_in_the_mirror() {
    let world = start(482).await;
    let before = world.head();
    // The first list shows no trace of it.
    let (created, deleted) = (world.create("team-0", "brief"), world.delete("team-0", "brief"));
    world.touch_node();
    let team = |number: u8, query: &str| format!("/api/v1/namespaces/team-{number}/configmaps?{query}");
    for (path, after, missed) in [
        (team(1, ""), before, None),
        (team(0, "fieldSelector=metadata.name%3Dother&"), before, None),
        (ALL.to_owned(), deleted, None),
        (ALL.to_owned(), created, Some(deleted)),
        (team(0, "fieldSelector=metadata.name%3Dbrief&"), before, Some(created)),
        (team(0, "labelSelector=tier%3Dfront&"), before, Some(created)),
    ] {
        let mut watch = resume(&world, &path, after).await;
        let expected = if missed.is_some() { "passed; too old" } else { "mirror" };
        assert_eq!(watch.answered_by(), expected, "{path} after {after}");
        if let Some(missed) = missed {
            assert_eq!(watch.change().await.version.rv, missed, "{path} after {after}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn revisions_that_the_apiserver_rejects_are_rejected_and_checked_only_once() {
    let world = start(483).await;
    let expired = [world.touch_node(), world.touch_node(), world.touch_node()];
    let oldest = world.touch_node();
    for instance in [0, 1] {
        world.sim.instance(instance).forget_history(world.sim.resource("configmaps").unwrap());
    }
    let floor = world.touch_node();
    for after in expired {
        assert!(resume(&world, ALL, after).await.next().await.is_expired(), "{after}");
    }
    assert_eq!(gap_watches(&world, floor), 1);
    resume(&world, ALL, oldest).await.assert_mirrored();
}

#[tokio::test(start_paused = true)]
async fn a_watch_does_not_skip_the_changes_that_have_left_the_window() {
    let world = World::with(484, |settings| {
        settings.mirrors = Vec::new();
        settings.use_small_window();
    })
    .await;
    let before = world.head();
    let floor = world.touch_node();
    resume(&world, ALL, before).await.assert_mirrored();
    let written: Vec<_> = (0..60).map(|number| world.create("team-0", &format!("new-{number}"))).collect();
    let mirror = world.mirror(&world.collection("configmaps"));
    world.until("the floor rises", || mirror.window().is_some_and(|window| window.floor > floor)).await;
    let mut watch = resume(&world, ALL, before).await;
    assert_eq!(watch.answered_by(), "passed; too old");
    assert_eq!(watch.change().await.version.rv, written[0]);
}

#[tokio::test(start_paused = true)]
async fn a_resumed_watch_does_not_survive_a_restore() {
    let world = start(485).await;
    world.sim.back_up();
    let before = world.touch_node();
    world.touch_node();
    let watch = resume(&world, ALL, before).await.assert_mirrored();
    world.sim.restore();
    assert!(watch.read_to_end().await.iter().any(Event::is_expired));
    world.get_when_mirrored("/api/v1/configmaps?resourceVersion=0").await;
    assert!(resume(&world, ALL, before).await.next().await.is_expired());
}
