//! Watches of weir's that hang while all new requests work, as behind a gateway that balances each request.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use weir_core::{GroupVersionResource, ResourceVersion};
use weir_proxy::UpstreamAuthorizers;
use weir_sim::{Node, Op, Preconditions, ResourceInfo, Scope, Sim, StoreKey, User};

use crate::stream::{Event, WatchStream};
use crate::world::{BOB, Topology, World, define_rbac};

const MAPS: &str = "/api/v1/namespaces/team-0/configmaps";
const BINDINGS: &str = "rolebindings.rbac.authorization.k8s.io";

async fn start(seed: u64, topology: Topology) -> World {
    World::proving(seed, |settings| (settings.mirrors, settings.topology) = (vec!["configmaps"], topology))
        .await
}

async fn watch(world: &World) -> WatchStream {
    world.client.watch(&format!("{MAPS}?watch=1&resourceVersion={}", world.head())).await.assert_mirrored()
}

fn hang_open_watches(world: &World) {
    (0..2).for_each(|instance| world.sim.instance(instance).hang_open_watches());
}

/// Passes the time, while another resource is written as in any cluster.
async fn pass_seconds(world: &World, seconds: u64) {
    for _ in 0..seconds {
        world.touch_node();
        sleep(Duration::from_secs(1)).await;
    }
}

/// The seconds until a watch has the change at `revision`.
async fn seconds_until(watch: &mut WatchStream, revision: ResourceVersion) -> u64 {
    let started = Instant::now();
    match watch.next_without_timeout().await {
        Event::Change(change) => assert_eq!(change.version.rv, revision),
        other => panic!("{other:?} instead of the change at {revision}"),
    }
    started.elapsed().as_secs()
}

/// The main watches of all feeds since `mark`.
fn main_watches(world: &World, mark: usize) -> usize {
    let of_feeds = world.since(mark).into_iter().filter(|line| line.user_agent.contains("(feed)"));
    of_feeds.filter(|line| line.verb == "watch" && !line.uri.ends_with("timeoutSeconds=3")).count()
}

#[tokio::test(start_paused = true)]
async fn a_busy_mirror_is_current_again_within_30_seconds_and_a_quiet_one_within_3_minutes() {
    for (quiet_seconds, limit) in [(0, 30), (10, 30), (30, 180), (100, 180), (170, 180)] {
        let world = start(901, Topology::OneProcess).await;
        let mut watch = watch(&world).await;
        seconds_until(&mut watch, world.create("team-0", "before")).await;
        pass_seconds(&world, quiet_seconds).await;
        let mark = world.mark();
        hang_open_watches(&world);
        let late = seconds_until(&mut watch, world.create("team-0", "missed")).await;
        assert!((1..limit).contains(&late), "{late} s late after {quiet_seconds} quiet seconds");

        pass_seconds(&world, 6).await;
        assert_eq!(seconds_until(&mut watch, world.create("team-0", "after")).await, 0);
        assert_eq!(main_watches(&world, mark), 1);
        assert_eq!(world.feed_lists(&world.collection("configmaps"), mark), []);
    }
}

#[tokio::test(start_paused = true)]
async fn a_feed_on_a_shard_node_opens_its_watch_again() {
    let world = start(902, Topology::Nodes).await;
    let maps = world.collection("configmaps");
    let mut watch = watch(&world).await;
    let mark = world.mark();
    hang_open_watches(&world);
    let missed = world.create("team-0", "missed");
    // A read of that revision causes the catch-up that would otherwise come in the pause.
    world.get_when_mirrored(&format!("{MAPS}?resourceVersion={missed}")).await;
    world.feed_instance_since(&maps, mark).await;
    let after = world.create("team-0", "after");
    assert_eq!([watch.change().await.version.rv, watch.change().await.version.rv], [missed, after]);
    assert_eq!(world.feed_lists(&maps, mark), []);
}

#[tokio::test(start_paused = true)]
async fn a_mirror_lists_again_within_3_minutes_if_no_apiserver_has_the_missed_events() {
    let world = start(903, Topology::OneProcess).await;
    let mut watch = watch(&world).await;
    pass_seconds(&world, 30).await;
    hang_open_watches(&world);
    world.create("team-0", "missed");
    for instance in 0..2 {
        world.sim.instance(instance).forget_history(world.sim.resource("configmaps").unwrap());
    }
    let hung = Instant::now();
    assert_eq!(watch.next_without_timeout().await, Event::End);
    assert!(world.get_when_mirrored(&format!("{MAPS}?resourceVersion=0")).await.text().contains("missed"));
    assert!(hung.elapsed().as_secs() < 180, "{:?}", hung.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_misses_no_event_is_opened_again_after_its_timeout() {
    let world = start(904, Topology::OneProcess).await;
    let mark = world.mark();
    hang_open_watches(&world);
    pass_seconds(&world, 290).await;
    assert_eq!(main_watches(&world, mark), 0);
    pass_seconds(&world, 320).await;
    assert_ne!(main_watches(&world, mark), 0);
}

const MIRRORS: usize = 300;

fn many(number: usize) -> GroupVersionResource {
    GroupVersionResource::new("many.weir.test", "v1", &format!("kind{number}s"))
}

fn define_many(sim: &Sim) {
    for number in 0..MIRRORS {
        let info = ResourceInfo::built_in(many(number), &format!("Kind{number}"), Scope::Cluster);
        sim.with(|cluster| cluster.register(info));
    }
}

#[tokio::test(start_paused = true)]
async fn pauses_of_300_mirrors_cost_two_requests_each_and_a_restart_no_list() {
    let names = (0..MIRRORS).map(|number| &*many(number).group_resource().to_string().leak()).collect();
    let world = World::with(905, |settings| {
        (settings.before, settings.mirrors, settings.topology) = (define_many, names, Topology::OneProcess);
    })
    .await;
    let write_all = |name: &str| {
        let body = Node::parse(format!(r#"{{"metadata":{{"name":"{name}"}}}}"#).as_bytes()).unwrap();
        for number in 0..MIRRORS {
            let resource = world.sim.read(|cluster| cluster.catalog().find_version(&many(number))).unwrap();
            world.sim.apply(Op::Create { resource, namespace: None, body: body.clone() }).unwrap();
        }
    };
    let requests = |mark| world.since(mark).into_iter().filter(|line| line.uri.contains("/v1/kind"));
    let mark = world.mark();
    write_all("first");
    pass_seconds(&world, 30).await;
    assert_eq!((requests(mark).count(), main_watches(&world, mark)), (2 * MIRRORS, 0));

    write_all("second");
    pass_seconds(&world, 10).await;
    let mark = world.mark();
    world.sim.instance(0).restart();
    pass_seconds(&world, 30).await;
    // The comparison after a break in contact is at an exact revision, and a probe selects a name.
    let is_full_list =
        |uri: &str| !["watch=", "Exact", "fieldSelector"].iter().any(|part| uri.contains(part));
    let lists: Vec<_> = requests(mark).filter(|line| is_full_list(&line.uri)).collect();
    assert_eq!(lists, []);
    assert!((1..MIRRORS).contains(&main_watches(&world, mark)), "only the feeds of that apiserver move");
}

pub(crate) fn bind_bob(sim: &Sim) {
    let role = r#"{"metadata":{"name":"reader"},"rules":[{"apiGroups":[""],"resources":["configmaps"],"verbs":["*"]}]}"#;
    let resource = sim.resource("clusterroles.rbac.authorization.k8s.io").unwrap();
    sim.apply(Op::Create { resource, namespace: None, body: Node::parse(role.as_bytes()).unwrap() }).unwrap();
    let binding = r#"{"metadata":{"name":"readers"},"roleRef":{"kind":"ClusterRole","name":"reader"},
        "subjects":[{"kind":"User","name":"bob"}]}"#;
    let body = Node::parse(binding.as_bytes()).unwrap();
    let resource = sim.resource(BINDINGS).unwrap();
    sim.apply(Op::Create { resource, namespace: Some("team-0".to_owned()), body }).unwrap();
}

/// Undoes [`bind_bob`].
pub(crate) fn unbind_bob(sim: &Sim) {
    sim.with_users(|users| users.set(BOB, User::named("bob")));
    let resource = sim.resource(BINDINGS).unwrap();
    let key = StoreKey::new(Some("team-0"), "readers");
    sim.apply(Op::Delete { resource, key, only_if: Preconditions::default() }).unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_revocation_that_a_hung_watch_hides_ends_new_requests_within_15_seconds_and_then_open_watches() {
    for authorizers in [UpstreamAuthorizers::None, UpstreamAuthorizers::Rbac] {
        for (quiet_seconds, limit) in [(5, 30), (40, 180), (100, 180)] {
            let world = World::with(906, |settings| {
                (settings.before, settings.authorizers) = (define_rbac, authorizers);
                (settings.mirrors, settings.topology) = (vec!["configmaps"], Topology::OneProcess);
            })
            .await;
            pass_seconds(&world, 10).await;
            bind_bob(&world.sim);
            let bob = world.client.with_token(BOB);
            let path = format!("{MAPS}?watch=1&resourceVersion={}", world.head());
            let mut watch = bob.watch(&path).await.assert_mirrored();
            pass_seconds(&world, quiet_seconds).await;

            hang_open_watches(&world);
            unbind_bob(&world.sim);
            let revoked = Instant::now();
            let case = format!("{authorizers:?} after {quiet_seconds} quiet seconds");
            let ended = async {
                assert_eq!(watch.next_without_timeout().await, Event::End, "{case}");
                assert!(revoked.elapsed().as_secs() < limit, "{case}: {:?}", revoked.elapsed());
            };
            let refused = async {
                pass_seconds(&world, 15).await;
                assert_eq!(bob.get(&format!("{MAPS}?resourceVersion=0")).await.code, 403, "{case}");
            };
            tokio::join!(ended, refused);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_changed_definition_that_hung_watches_hide_is_noticed_within_3_minutes() {
    const GAUGES: &str = "gauges.metering.weir.test";
    let world = World::with(907, |settings| {
        (settings.mirrors, settings.topology) = (vec![GAUGES], Topology::OneProcess);
    })
    .await;
    let path = format!("/apis/metering.weir.test/v1/gauges?watch=1&resourceVersion={}", world.head());
    let mut watch = world.client.watch(&path).await.assert_mirrored();
    pass_seconds(&world, 30).await;
    hang_open_watches(&world);
    let patch = Node::parse(br#"{"spec":{"conversion":{"strategy":"None"}}}"#).unwrap();
    let resource = world.sim.resource("customresourcedefinitions.apiextensions.k8s.io").unwrap();
    world.sim.apply(Op::Patch { resource, key: StoreKey::new(None, GAUGES), patch }).unwrap();
    world.sim.add_default(world.sim.resource(GAUGES).unwrap(), &["spec", "new"], Node::parse(b"1").unwrap());
    let changed = Instant::now();
    assert_eq!(watch.next_without_timeout().await, Event::End);
    assert!(changed.elapsed().as_secs() < 180, "{:?}", changed.elapsed());
}
