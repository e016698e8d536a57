//! Which consistent reads go upstream at once, and which take a proof.

use tokio::time::Instant;
use weir_sim::User;

use crate::client::BufferedResponse;
use crate::world::{WEIR, World};

const MAPS: &str = "/api/v1/namespaces/team-0/configmaps";
const DIRECT: &str = "passed; freshness";

async fn start(seed: u64, direct_reads: u32) -> World {
    World::with(seed, |settings| {
        settings.mirrors = vec!["configmaps"];
        settings.direct_reads = direct_reads;
        settings.sim.users.extend((0..40).map(|member| (format!("member-{member}"), User::admin("agent"))));
    })
    .await
}

#[tokio::test(start_paused = true)]
async fn a_fleet_takes_proofs_and_another_program_does_not() {
    let world = start(711, 10_000).await;
    for member in 0..40 {
        let list = world.client.with_token(&format!("member-{member}")).get(MAPS).await;
        assert_eq!((list.code, list.is_mirrored()), (200, member >= 31), "member {member}");
    }
    assert_eq!(world.client.with_header("user-agent", "operator").get(MAPS).await.answered_by(), DIRECT);
    assert_eq!(world.metric(r#"weir_direct_reads_total{verb="list"}"#), 32.0);
}

#[tokio::test(start_paused = true)]
async fn reads_beyond_the_budget_take_proofs() {
    let world = start(712, 2).await;
    let started = Instant::now();
    let mut direct = 0;
    for _ in 0..20 {
        let list = world.client.get(MAPS).await;
        assert_eq!(list.code, 200);
        direct += u128::from(!list.is_mirrored());
    }
    assert!((1..=2 + started.elapsed().as_millis() / 500).contains(&direct), "{direct}");
}

#[tokio::test(start_paused = true)]
async fn a_few_large_objects_are_no_small_result() {
    let world = start(713, 100).await;
    for name in ["a", "b", "c"] {
        world.create("team-0", name);
        world.patch("team-0", name, &format!(r#"{{"data":{{"text":"{}"}}}}"#, "x".repeat(800_000)));
    }
    world.wait_for_sync(&world.collection("configmaps")).await;
    world.client.get(MAPS).await.assert_mirrored();
    assert_eq!(world.client.get(&format!("{MAPS}?limit=1")).await.answered_by(), DIRECT);
}

#[tokio::test(start_paused = true)]
async fn a_crowd_that_lists_many_namespaces_shares_lists_of_the_whole_resource() {
    let world = start(714, 0).await;
    world.touch_node();
    let mark = world.mark();
    let list = async |number| {
        world.client.get(&format!("/api/v1/namespaces/n{number}/configmaps")).await.assert_mirrored()
    };
    futures_util::future::join_all((0..200).map(list)).await;
    let lists = world.since(mark).iter().filter(|line| line.verb == "list").count();
    assert!(lists < 150, "{lists}");
}

async fn start_with_a_long_list(seed: u64) -> World {
    let world = World::with(seed, |settings| {
        settings.mirrors = vec!["configmaps"];
        settings.shape.config_maps = 1_001;
    })
    .await;
    world.touch_node();
    world
}

async fn next_page(world: &World, page: &BufferedResponse, limit: usize) -> BufferedResponse {
    let token = page.json()["metadata"]["continue"].as_str().unwrap().to_owned();
    world.client.get(&format!("/api/v1/configmaps?limit={limit}&continue={token}")).await
}

#[tokio::test(start_paused = true)]
async fn small_pages_of_a_long_list_are_direct_until_the_mirror_has_caught_up() {
    let world = start_with_a_long_list(715).await;
    let first = world.client.get("/api/v1/configmaps?limit=100").await;
    let second = next_page(&world, &first, 100).await;
    assert_eq!((first.answered_by(), second.answered_by()), (DIRECT, DIRECT));
    let mirror = world.mirror(&world.collection("configmaps"));
    world.until("the mirror has caught up", || mirror.newest() == Some(world.head())).await;
    next_page(&world, &second, 100).await.assert_mirrored();
}

#[tokio::test(start_paused = true)]
async fn a_later_page_is_passed_if_the_feed_cannot_probe() {
    let world = start_with_a_long_list(716).await;
    let first = world.upstream(0).get("/api/v1/configmaps?limit=100").await;
    world.sim.with_users(|users| users.set(WEIR, User::named("weir")));
    let second = next_page(&world, &first, 500).await;
    assert_eq!((second.code, second.is_mirrored()), (200, false), "{}", second.answered_by());
}
