//! Resources that weir is not authorized to read pass through until it is.

use std::time::Duration;

use tokio::time::sleep;
use weir_sim::{PolicyRule, RequestFilter, RequestLine, Sim, User};

use super::authorization::until;
use crate::oracle::Selection;
use crate::stream::Event;
use crate::world::{WEIR, World};

/// Sets weir's permissions to reading pods plus these verbs and resources.
fn grant_to_weir(sim: &Sim, rules: &[(&[&str], &str)]) {
    let pods = User::named("weir").with_rule(PolicyRule::new(&["list", "watch"], "", &["pods"]));
    let weir =
        rules.iter().fold(pods, |weir, (verbs, kind)| weir.with_rule(PolicyRule::new(verbs, "", &[*kind])));
    sim.with_users(|users| users.set(WEIR, weir));
}

#[tokio::test(start_paused = true)]
async fn a_resource_forbidden_to_weir_passes_through_until_it_is_allowed() {
    let world = World::with(151, |settings| {
        settings.mirrors = Vec::new();
        settings.before = |sim| grant_to_weir(sim, &[(&["list"], "nodes"), (&["watch"], "services")]);
    })
    .await;
    let kinds = ["configmaps", "nodes", "services"].map(|name| world.collection(name));
    for kind in &kinds {
        let watch = world.client.watch(&Selection::all(kind).path("watch=1&resourceVersion=0")).await;
        assert_eq!(watch.answered_by(), "passed; not mirrored", "{}", kind.gvr());
    }
    let maps = world.sim.resource("configmaps").unwrap();
    let throttle = |rate| {
        for instance in [0, 1] {
            world.sim.instance(instance).throttle_only(RequestFilter::both("list", maps), rate);
        }
    };
    throttle(Some(4_000));
    let list = Selection::all(&kinds[0]).path("resourceVersion=0");
    let (mark, mut open) = (world.mark(), Vec::new());
    for _ in 0..20 {
        let response = world.client.open(&list).await;
        assert_eq!(response.code, 200, "no permit is needed");
        open.push(response);
    }
    let is_clients = |line: &RequestLine| !line.user_agent.contains("(feed)");
    assert_eq!(
        world.since(mark).into_iter().filter(is_clients).count(),
        20,
        "expected one upstream request per list"
    );
    drop(open);
    throttle(None);
    grant_to_weir(
        &world.sim,
        &["configmaps", "nodes", "services"].map(|kind| (&["list", "watch"][..], kind)),
    );
    for kind in &kinds {
        world.get_when_mirrored(&Selection::all(kind).path("resourceVersion=0")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_mirror_stops_when_weir_loses_its_permission() {
    let world = World::proving(152, |settings| {
        settings.mirrors = vec!["pods", "configmaps"];
        settings.before = |sim| grant_to_weir(sim, &[(&["list", "watch"], "configmaps")]);
    })
    .await;
    let maps = Selection::all(&world.collection("configmaps"));
    let from_now = maps.path(&format!("watch=1&resourceVersion={}", world.head()));
    let mut watch = world.client.watch(&from_now).await.assert_mirrored();
    grant_to_weir(&world.sim, &[]);
    until(&world.client, &maps.path(""), |response| response.answered_by() == "passed; not mirrored").await;
    // Shard nodes report a lack of permission like a lack of memory, after which a watch ends cleanly.
    let end = watch.next().await;
    assert!(if world.shard_nodes() > 0 { end == Event::End } else { end.is_expired() }, "{end:?}");
    let watch = world.client.watch(&from_now).await;
    assert_eq!(watch.answered_by(), "passed; not mirrored");
    world.client.get("/api/v1/pods?resourceVersion=0").await.assert_mirrored();
}

#[tokio::test(start_paused = true)]
async fn a_mirror_outlasts_the_403_of_starting_apiservers_for_a_minute() {
    for (seconds, is_kept) in [(50, true), (75, false)] {
        let world = World::with(153, |settings| settings.mirrors = vec!["configmaps"]).await;
        let maps = Selection::all(&world.collection("configmaps"));
        let from_now = maps.path(&format!("watch=1&resourceVersion={}", world.head()));
        let mut watch = world.client.watch(&from_now).await.assert_mirrored();
        let instances = [0, 1].map(|index| world.sim.instance(index));
        grant_to_weir(&world.sim, &[]);
        for instance in &instances {
            instance.set_failing_check(Some("poststarthook/rbac/bootstrap-roles"));
            instance.end_streams();
        }
        sleep(Duration::from_secs(seconds)).await;
        let list = maps.path("resourceVersion=0");
        if !is_kept {
            assert!(!world.client.get(&list).await.is_mirrored());
            until(&world.client, &list, |response| response.answered_by() == "passed; not mirrored").await;
            continue;
        }
        world.client.get(&list).await.assert_mirrored();
        world.sim.with_users(|users| users.set(WEIR, User::admin("weir")));
        instances.iter().for_each(|instance| instance.set_failing_check(None));
        let written = world.create("team-0", "after");
        assert_eq!(watch.change().await.version.rv, written);
    }
}
