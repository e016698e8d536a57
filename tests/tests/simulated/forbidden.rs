//! What weir itself may not read: upstream answers, as if weir were not there, until weir may.

use weir_sim::{PolicyRule, RequestFilter, RequestLine, Sim, User};

use super::rules::until;
use crate::oracle::Selection;
use crate::stream::Event;
use crate::world::{WEIR, World};

/// Lets weir read pods, and do with others what these rights say.
fn grant_to_weir(sim: &Sim, rules: &[(&[&str], &str)]) {
    let pods = User::named("weir").with_rule(PolicyRule::new(&["list", "watch"], "", &["pods"]));
    let weir =
        rules.iter().fold(pods, |weir, (verbs, kind)| weir.with_rule(PolicyRule::new(verbs, "", &[*kind])));
    sim.with_users(|users| users.set(WEIR, weir));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_weir_may_not_read_is_upstreams_at_once_and_mirrored_when_weir_may() {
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
        assert_eq!(response.code, 200, "nobody waits for a place");
        open.push(response);
    }
    let is_clients = |line: &RequestLine| !line.user_agent.contains("(feed)");
    assert_eq!(world.since(mark).into_iter().filter(is_clients).count(), 20, "each is one request upstream");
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_ends_that_weir_may_not_read_any_more() {
    let world = World::with(152, |settings| {
        settings.mirrors = vec!["pods", "configmaps"];
        settings.before = |sim| grant_to_weir(sim, &[(&["list", "watch"], "configmaps")]);
    })
    .await;
    let maps = Selection::all(&world.collection("configmaps"));
    let from_now = maps.path(&format!("watch=1&resourceVersion={}", world.head()));
    let mut watch = world.client.watch(&from_now).await.assert_mirrored();
    grant_to_weir(&world.sim, &[]);
    until(&world.client, &maps.path(""), |response| response.answered_by() == "passed; not mirrored").await;
    assert!(matches!(watch.next().await, Event::Error { code: 410, .. }), "nothing would lead it on");
    let watch = world.client.watch(&from_now).await;
    assert_eq!(watch.answered_by(), "passed; not mirrored");
    world.client.get("/api/v1/pods?resourceVersion=0").await.assert_mirrored();
}
