//! How often open watches are reviewed, and how soon a revocation ends one, in paused time.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use weir_proxy::UpstreamAuthorizers;
use weir_sim::User;

use crate::client::Client;
use crate::stream::{Event, WatchStream};
use crate::world::{BOB, Settings, World, define_rbac};

const MAPS: &str = "/api/v1/namespaces/team-0/configmaps?watch=1";

async fn start(seed: u64, change: impl FnOnce(&mut Settings)) -> World {
    let world = World::with(seed, |settings| {
        settings.mirrors = vec!["configmaps", "pods"];
        settings.before = define_rbac;
        change(settings);
    })
    .await;
    // The inputs load.
    sleep(Duration::from_secs(10)).await;
    world
}

/// Opens a watch of one config map, without initial events.
async fn watch(world: &World, client: &Client, name: &str) -> WatchStream {
    let path = format!("{MAPS}&resourceVersion={}&fieldSelector=metadata.name%3D{name}", world.head());
    client.watch(&path).await.assert_mirrored()
}

async fn seconds_until_end(watch: &mut WatchStream) -> u64 {
    let started = Instant::now();
    assert_eq!(watch.next_without_timeout().await, Event::End);
    started.elapsed().as_secs()
}

#[tokio::test(start_paused = true)]
async fn without_a_cause_a_watch_or_its_token_is_reviewed_once_in_five_minutes() {
    for (authorizers, reviews_per_round) in [(UpstreamAuthorizers::None, 3), (UpstreamAuthorizers::Rbac, 1)] {
        let world = start(894, |settings| settings.authorizers = authorizers).await;
        let client = world.client.with_token("agent");
        world.sim.with_users(|users| users.set("agent", User::admin("agent")));
        let mut watches = Vec::new();
        for name in ["a", "b", "c"] {
            watches.push(watch(&world, &client, name).await);
        }
        sleep(Duration::from_secs(20)).await;
        let mark = world.mark();
        sleep(Duration::from_secs(600)).await;
        assert_eq!(world.reviews_since(mark), 2 * reviews_per_round, "{authorizers:?}");
        world.sim.with_users(|users| users.revoke("agent"));
        assert!(seconds_until_end(&mut watches[0]).await < 300, "{authorizers:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_short_limit_shortens_the_interval_and_ends_no_healthy_watch() {
    for authorizers in [UpstreamAuthorizers::None, UpstreamAuthorizers::Rbac] {
        for seconds in [3, 60] {
            let world = start(895, |settings| {
                settings.authorizers = authorizers;
                settings.recheck_limits.max_outage = Duration::from_secs(seconds);
            })
            .await;
            let mut watch = watch(&world, &world.client, "late").await;
            sleep(Duration::from_secs(3 * seconds)).await;
            let written = world.create("team-0", "late");
            assert_eq!(watch.change().await.version.rv, written, "{authorizers:?} {seconds}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_weir_that_cannot_watch_rbac_objects_reviews_every_five_seconds() {
    let world = start(896, |settings| settings.before = |_| {}).await;
    let mut watch = watch(&world, &world.client.with_token(BOB), "a").await;
    sleep(Duration::from_secs(20)).await;
    world.sim.with_users(|users| users.set(BOB, User::named("bob")));
    // A denial has to last for 3 s.
    assert!(seconds_until_end(&mut watch).await <= 5 + 3);
}

#[tokio::test(start_paused = true)]
async fn a_kubelet_loses_the_watch_of_a_deleted_pod_although_the_apiserver_lags() {
    // The watch of an audited resource is always reviewed.
    for audited in [None, Some("configmaps")] {
        let world = start(897, |settings| {
            settings.authorizers = UpstreamAuthorizers::NodeRbac;
            settings.has_certificates = true;
            settings.audited = audited;
        })
        .await;
        let mut watch = watch(&world, &world.add_kubelet("worker"), "worker").await;
        sleep(Duration::from_secs(90)).await;
        world.delete_pod("worker");
        sleep(Duration::from_secs(20)).await;
        world.sim.with_users(|users| users.revoke("system:node:worker"));
        assert!(seconds_until_end(&mut watch).await <= 5 + 3, "{audited:?}");
    }
}
