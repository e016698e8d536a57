//! The proof of a consistent get, without the time limit that a request has.

use std::time::Duration;

use tokio::time::timeout;
use weir_core::ObjectKey;
use weir_core::options::{Freshness, GetIntent};
use weir_proxy::{Pass, get};

use crate::world::World;

#[tokio::test(start_paused = true)]
async fn a_get_waits_for_acknowledged_writes_unless_the_mirror_lacks_its_object() {
    let world = World::with(51, |settings| settings.mirrors = vec!["configmaps"]).await;
    let maps = world.collection("configmaps");
    let mirror = world.mirror(&maps);
    world.create("team-0", "replaced");
    world.wait_for_sync(&maps).await;
    let instance = world.sim.instance(world.feed_instance(&maps).await);
    instance.hold();
    world.create("team-0", "new");
    world.delete("team-0", "replaced");
    let written = world.create("team-0", "replaced");
    let consistent = GetIntent::Point(Freshness::Consistent);
    let missing = get(&mirror, &ObjectKey::new("team-0", "new"), consistent).await;
    assert_eq!(missing.unwrap_err(), Pass::NotFound);
    let key = ObjectKey::new("team-0", "replaced");
    let mut get = Box::pin(get(&mirror, &key, consistent));
    timeout(Duration::from_millis(100), &mut get).await.expect_err("the mirror has the old object");
    instance.catch_up();
    assert_eq!(get.await.unwrap().rv(), written);
}
