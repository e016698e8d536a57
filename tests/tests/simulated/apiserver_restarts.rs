//! After a restart of all apiservers, the herd of clients stays at weir.

use futures_util::future::join_all;
use weir_core::{GroupVersionResource, ResourceVersion};
use weir_sim::{Cluster, Fault, InstanceId, Node, Op, StoreKey};

use crate::stream::Event;
use crate::world::{Topology, World};

const MAPS: &str = "/api/v1/configmaps?watch=1&resourceVersion=";

#[tokio::test(start_paused = true)]
async fn weir_answers_410_itself_only_below_the_oldest_revision_of_any_apiserver() {
    for topology in Topology::BOTH {
        let world = World::with(898, |settings| {
            settings.mirrors = vec!["configmaps"];
            settings.topology = topology;
        })
        .await;
        let maps = world.collection("configmaps");
        let position = world.create("team-0", "seen");
        world.wait_for_sync(&maps).await;
        let open = world.client.watch(&format!("{MAPS}{position}")).await.assert_mirrored();
        let [proved, first_start, listed] = restart_in_turn(&world);
        assert_eq!(open.read_to_end().await, [Event::End]);
        let mirror = world.mirror(&maps);
        world.until("the relist ends", || mirror.window().is_some_and(|window| window.floor == listed)).await;

        let mark = world.mark();
        let resume = async |after: &ResourceVersion| world.client.get(&format!("{MAPS}{after}")).await;
        let herd = join_all([position, proved].iter().cycle().take(40).map(resume)).await;
        world.assert_no_passthrough(mark);
        let upstream = world.upstream(0).get(&format!("{MAPS}{proved}")).await;
        assert!(upstream.text().contains(&format!("{proved} ({first_start})")), "{}", upstream.text());
        assert_eq!(herd[1].text(), upstream.text(), "{topology:?}");
        assert!(herd.iter().all(|response| Event::parse(&response.body).is_expired()), "{herd:?}");

        let servable = world.client.watch(&format!("{MAPS}{first_start}")).await;
        assert_eq!(servable.answered_by(), "passed; too old", "{topology:?}");
    }
}

/// Restarts both instances before any feed can react. Returns a revision from before, and the revisions at which they start.
fn restart_in_turn(world: &World) -> [ResourceVersion; 3] {
    world.sim.with(|cluster| {
        let before = touch_node(cluster);
        let [first, second] = [0, 1].map(|instance| {
            let start = touch_node(cluster);
            cluster.inject(Fault::Restart(InstanceId(instance)));
            start
        });
        [before, first, second]
    })
}

fn touch_node(cluster: &mut Cluster) -> ResourceVersion {
    let resource = cluster.catalog().find_version(&GroupVersionResource::new("", "v1", "nodes")).unwrap();
    let patch = format!(r#"{{"metadata":{{"labels":{{"touched":"{}"}}}}}}"#, cluster.log().head());
    let patch = Node::parse(patch.as_bytes()).unwrap();
    cluster.apply(Op::Patch { resource, key: StoreKey::new(None, "node-0"), patch }).unwrap().object.rv()
}
