//! Requests that no mirror serves at the memory limit when nothing is left to evict.

use weir_proxy::Pass;

use crate::oracle::Selection;
use crate::world::World;

#[tokio::test(start_paused = true)]
async fn lists_are_passed_before_watches_are_rejected_and_open_watches_continue() {
    let world = World::start(143).await;
    let maps = world.collection("configmaps");
    let (list, watch) =
        (Selection::all(&maps).path("resourceVersion=0"), Selection::all(&maps).path("watch=1"));
    let mut open =
        world.client.watch(&Selection::all(&maps).path("watch=1&resourceVersion=0")).await.assert_mirrored();
    let written = world.create("team-0", "first");
    while open.change().await.version.rv != written {}
    world.exhaust_memory(None);
    let passed = world.client.get(&list).await;
    assert_eq!((passed.code, passed.answered_by()), (200, "passed; not mirrored"));
    assert!(world.passed_for(Pass::MemoryPressure) > 0);
    drop(world.client.watch(&watch).await.assert_mirrored());
    world.exhaust_memory(None);
    let refused = world.client.get(&watch).await;
    refused.assert_status(429, "TooManyRequests");
    assert_eq!(refused.headers["retry-after"], "5");
    let get = "/api/v1/namespaces/team-0/configmaps/settings-0?resourceVersion=0";
    world.client.get(get).await.assert_mirrored();
    let written = world.create("team-0", "later");
    while open.change().await.version.rv != written {}
    for _ in 0..2 {
        world.check_memory(usize::MAX, 0);
    }
    world.client.get(&list).await.assert_mirrored();
    drop(world.client.watch(&watch).await.assert_mirrored());
}
