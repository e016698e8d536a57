//! Kubelets after a restart of all apiservers, when the pods take a minute to list. In paused time.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::join_all;
use http::StatusCode;
use tokio::time::{Instant, sleep, sleep_until};
use weir_core::ResourceVersion;
use weir_proxy::UpstreamAuthorizers;
use weir_sim::{Fault, InstanceId, RequestFilter, RequestLine};

use crate::client::Client;
use crate::stream::{Event, WatchStream};
use crate::world::{World, define_rbac};

const NODES: usize = 40;
/// Each kubelet watches its config map so often, with different selectors, as if it had so many.
const MAPS_PER_NODE: usize = 50;
const RELIST_TIME: Duration = Duration::from_secs(60);

/// An informer as client-go's: it resumes a watch that has ended, lists again after a 410, and waits after a 429.
struct Informer {
    client: Client,
    path: String,
    position: Cell<Option<ResourceVersion>>,
    /// The number of watches that it has opened.
    watches: Cell<usize>,
    /// The revision of the last change that it has seen.
    last_change: Cell<ResourceVersion>,
}

impl Informer {
    fn new(client: &Client, path: String) -> Self {
        Self {
            client: client.clone(),
            path,
            position: Cell::default(),
            watches: Cell::default(),
            last_change: Cell::default(),
        }
    }

    async fn run(&self, world: &World) {
        loop {
            let start = self.position.get().unwrap_or_default();
            let path = format!("{}&watch=1&timeoutSeconds=3600&resourceVersion={start}", self.path);
            let response = self.client.open(&path).await;
            if response.code == 429 {
                sleep(Duration::from_secs(1)).await;
                continue;
            }
            assert_eq!(response.code, 200, "{path}");
            self.watches.set(self.watches.get() + 1);
            self.position.set(self.position.get().or(Some(world.head())));
            self.follow(WatchStream::new(&path, response)).await;
        }
    }

    async fn follow(&self, mut watch: WatchStream) {
        loop {
            match watch.next_without_timeout().await {
                Event::Change(change) => {
                    self.last_change.set(self.last_change.get().max(change.version.rv));
                    self.position.set(self.position.get().max(Some(change.version.rv)));
                }
                Event::End | Event::Break => return,
                event if event.is_expired() => return self.position.set(None),
                _ => {}
            }
        }
    }
}

fn informers_of(world: &World, node: &str) -> Vec<Informer> {
    let kubelet = world.add_kubelet(node);
    let maps = (0..MAPS_PER_NODE).map(|number| {
        format!("/api/v1/namespaces/team-0/configmaps?fieldSelector=metadata.name%3D{node}&labelSelector=!l{number}")
    });
    let pods = format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{node}");
    maps.chain([pods]).map(|path| Informer::new(&kubelet, path)).collect()
}

/// Restarts both instances at a revision beyond all feeds, and makes a whole list of pods take about a minute.
async fn restart_with_slow_pods(world: &World) {
    let bytes = world.upstream(0).get("/api/v1/pods").await.body.len() as u64;
    let rate = u32::try_from(bytes / RELIST_TIME.as_secs()).unwrap();
    let lists = RequestFilter::both("list", world.sim.resource("pods").unwrap());
    for instance in [0, 1] {
        world.sim.instance(instance).throttle_only(lists.clone(), Some(rate));
    }
    // A proxy hears of its feeds once a second, so over shard nodes the restart must take that long.
    if world.shard_nodes() > 0 {
        for instance in [0, 1].map(|index| world.sim.instance(index)) {
            instance.set_gateway_status(Some(StatusCode::BAD_GATEWAY));
            instance.cut_streams();
        }
        sleep(Duration::from_millis(1_500)).await;
    }
    world.churn_then_apply(20, |cluster| {
        for instance in [0, 1] {
            cluster.inject(Fault::Restart(InstanceId(instance)));
        }
    });
    for instance in [0, 1] {
        world.sim.instance(instance).set_gateway_status(None);
    }
}

fn is_of_client(line: &RequestLine) -> bool {
    line.user.starts_with("system:node:")
}

#[tokio::test(start_paused = true)]
async fn a_long_relist_of_pods_causes_no_storm_and_all_watches_end_up_at_mirrors() {
    let world = World::with(899, |settings| {
        settings.mirrors = vec!["configmaps", "pods"];
        settings.authorizers = UpstreamAuthorizers::NodeRbac;
        settings.has_certificates = true;
        settings.before = define_rbac;
    })
    .await;
    let informers: Vec<_> =
        (0..NODES).flat_map(|node| informers_of(&world, &format!("worker-{node}"))).collect();
    let scenario = async {
        world.until("all informers watch", || informers.iter().all(|one| one.watches.get() > 0)).await;
        sleep(Duration::from_secs(30)).await;
        let mirror = world.mirror(&world.collection("pods"));
        let (mark, restarted) = (world.mark(), Instant::now());
        restart_with_slow_pods(&world).await;
        let head = world.head();
        for seconds in [5, 20, 50] {
            sleep_until(restarted + Duration::from_secs(seconds)).await;
            // Waiting reads get 20 reviews a second, after a burst of 50 for each input. Re-checks get 12 a second.
            let reviews = world.reviews_since(mark) as u64;
            assert!(reviews <= 2 * 50 + 20 + (20 + 12) * seconds, "{reviews} reviews in {seconds} s");
        }
        let has_relisted = || mirror.window().is_some_and(|window| window.floor >= head);
        world.until_within(3 * RELIST_TIME, "the pods are listed", has_relisted).await;
        let took = restarted.elapsed();
        assert!(took > RELIST_TIME * 9 / 10, "{took:?}");
        sleep(Duration::from_secs(20)).await;

        let passed: Vec<_> = world.since(mark).into_iter().filter(is_of_client).collect();
        // Only the pods' mirror was stale, and its watches went upstream for their initial events, but not for their 410.
        assert!(
            passed.len() <= NODES && passed.iter().all(|line| line.uri.contains("/pods?")),
            "{passed:#?}"
        );
        assert!(informers.iter().all(|one| one.watches.get() > 1), "every watch has ended");

        // A watch that is still upstream would end here.
        let watches: usize = informers.iter().map(|one| one.watches.get()).sum();
        sleep(Duration::from_secs(140)).await;
        for instance in [0, 1] {
            world.sim.instance(instance).throttle(None);
            world.sim.instance(instance).cut_streams();
        }
        let before = world.head();
        for node in 0..NODES {
            world.patch("team-0", &format!("worker-{node}"), r#"{"data":{"n":"last"}}"#);
            world.delete_pod(&format!("worker-{node}"));
        }
        world
            .until("all informers are current", || informers.iter().all(|one| one.last_change.get() > before))
            .await;
        assert_eq!(informers.iter().map(|one| one.watches.get()).sum::<usize>(), watches);
    };
    tokio::select! {
        _ = join_all(informers.iter().map(|informer| informer.run(&world))) => unreachable!("informers do not end"),
        () = Box::pin(scenario) => {}
    }
}
