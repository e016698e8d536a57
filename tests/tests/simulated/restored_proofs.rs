//! Proofs that a restore overtakes. A test polls the proof by hand, to stop it between its probe and its result.

use futures_util::FutureExt;
use weir_core::interest::Scope;
use weir_core::options::Freshness;
use weir_core::{History, ObjectKey};
use weir_proxy::{ProofFallback, is_reached_upstream, prove};

use crate::restores::delay_comparisons;
use crate::world::World;

#[tokio::test(start_paused = true)]
async fn events_of_a_restored_cluster_do_not_complete_a_proof_by_revision() {
    let world = World::with(49, |settings| {
        settings.mirrors = vec!["configmaps"];
        settings.shape.config_maps = 600;
    })
    .await;
    let maps = world.collection("configmaps");
    let mirror = world.mirror(&maps);
    world.sim.back_up();
    world.create("team-0", "lost");
    // The newest change is a deletion, so the restore passes the cheap checks.
    world.create("team-0", "deleted");
    world.delete("team-0", "deleted");
    world.wait_for_sync(&maps).await;
    let probed = world.touch_node();
    delay_comparisons(&world);
    let scope = Scope { namespace: Some("team-0".into()), name: None };
    let mut proof = Box::pin(prove(&mirror, &scope, Freshness::Consistent, ProofFallback::Upstream));
    assert!(proof.as_mut().now_or_never().is_none());
    // This probe is answered with the proof's, or after it.
    assert_eq!(mirror.feed().newest(false).await, Some(probed));
    assert!(proof.as_mut().now_or_never().is_none());
    world.sim.restore();
    for number in 0..5 {
        world.create("team-0", &format!("new-{number}"));
    }
    world.wait_for_sync(&maps).await;
    let mixed = mirror.shards().get(&ObjectKey::new("team-0", "lost"), world.head()).await;
    assert!(matches!(mixed, Ok(Some(_))), "the mirror should not have noticed the restore yet");
    let result = proof.await;
    assert!(result.is_err(), "{result:?}");
}

#[tokio::test(start_paused = true)]
async fn a_late_probe_does_not_vouch_for_a_revision_of_the_old_history() {
    let world = World::with(50, |settings| settings.mirrors = vec!["configmaps"]).await;
    let maps = world.collection("configmaps");
    let mirror = world.mirror(&maps);
    world.sim.back_up();
    world.create("team-0", "lost");
    world.wait_for_sync(&maps).await;
    let old = world.touch_node();
    let mut late = Box::pin(is_reached_upstream(&mirror, old));
    let early = late.as_mut().now_or_never();
    assert_eq!(mirror.feed().newest(false).await, Some(old));
    let mark = world.mark();
    world.sim.restore();
    world.until("the new history is loaded", || mirror.shards().history() > Some(History::FIRST)).await;
    world.feed_instance_since(&maps, mark).await;
    if early.is_none() {
        late.await;
    }
    assert_eq!(is_reached_upstream(&mirror, old).await, Some(false));
}
