//! Mirrors of Events: who is served, when a mirror starts, and what passed reads are spared.

mod cleanups;
mod costs;
mod expiry;
mod quiet;
mod twin;
mod work;

use std::time::Duration;

use futures_util::future::join_all;
use serde_json::json;
use tokio::time::{Instant, sleep};
use weir_core::ResourceVersion;
use weir_proxy::{Pass, Refusal};
use weir_shard_node::MemoryHolder;
use weir_sim::{Cluster, Node, Op, PolicyRule, RequestFilter, Sim, User};

use crate::client::{BufferedResponse, Protocol};
use crate::world::{Settings, Topology, WEIR, World};

const EVENTS: &str = "/api/v1/namespaces/team-0/events";
/// More than upstream may read for a direct read of a poller.
const MANY: usize = 300;

fn write(cluster: &mut Cluster, namespace: &str, job: usize, bytes: usize) -> ResourceVersion {
    let object = json!({"name": format!("job{job}")});
    let body =
        json!({"metadata": {"generateName": "job."}, "involvedObject": object, "message": "x".repeat(bytes)});
    let body = Node::parse(body.to_string().as_bytes()).unwrap();
    let resource = cluster.resource("events").unwrap();
    // Among thousands, a generated name can be taken.
    let create = |_| {
        cluster.apply(Op::Create { resource, namespace: Some(namespace.to_owned()), body: body.clone() }).ok()
    };
    (0..3).find_map(create).unwrap().object.rv()
}

fn report_to(sim: &Sim, job: usize) -> ResourceVersion {
    // Many of these take several messages between processes.
    sim.with(|cluster| write(cluster, "team-0", job, 4_000))
}

/// Adds small Events of a job that nobody reads.
fn fill(sim: &Sim, namespace: &str, count: usize) {
    sim.with(|cluster| (0..count).for_each(|_| _ = write(cluster, namespace, 1_000, 0)));
}

fn scanned(world: &World) -> usize {
    world.sim.read(Cluster::scanned)
}

/// The lists of all Events that feeds have sent since `mark`.
fn loads(world: &World, mark: usize) -> usize {
    world.since(mark).iter().filter(|line| line.uri.ends_with("/api/v1/events?limit=500")).count()
}

/// Starts a quiet mirror with so many Events in the namespace.
async fn start_with(seed: u64, topology: Topology, events: usize) -> World {
    let world = start(seed, topology, |_| {}).await;
    fill(&world.sim, "team-0", events - MANY);
    world.wait_for_sync(&world.collection("events")).await;
    sleep(Duration::from_secs(5)).await;
    world.touch_node();
    world
}

fn report_many(sim: &Sim) {
    for number in 0..MANY {
        report_to(sim, number % 100);
    }
}

fn of_job(job: usize) -> String {
    format!("{EVENTS}?fieldSelector=involvedObject.name%3Djob{job}")
}

async fn start(seed: u64, topology: Topology, change: impl FnOnce(&mut Settings)) -> World {
    let world = World::with(seed, |settings| {
        (settings.mirrors, settings.topology, settings.before) = (vec!["events"], topology, report_many);
        change(settings);
    });
    world.await
}

/// The lists of all Events in the namespace that weir has sent since `mark`.
fn comparisons(world: &World, mark: usize) -> usize {
    world.since(mark).iter().filter(|line| line.uri.contains(&format!("{EVENTS}?limit="))).count()
}

/// Lists one job's Events after another, at so many a second, and returns the responses with their waits.
async fn poll(world: &World, lists: usize, rate: u32) -> Vec<(BufferedResponse, Duration)> {
    let list = async |job: usize| {
        sleep(Duration::from_secs(job as u64) / rate).await;
        let sent = Instant::now();
        (world.client.get(&of_job(job)).await, sent.elapsed())
    };
    join_all((0..lists).map(list)).await
}

fn items(list: &BufferedResponse) -> usize {
    list.json()["items"].as_array().unwrap().len()
}

#[tokio::test(start_paused = true)]
async fn pollers_wait_for_the_next_event_and_a_person_does_not() {
    for topology in Topology::BOTH {
        let world = start_with(1302, topology, 2_000).await;
        let mark = world.mark();
        let write = async {
            for _ in 0..80 {
                report_to(&world.sim, 100);
                world.touch_node();
                sleep(Duration::from_millis(100)).await;
            }
        };
        let describe = async {
            sleep(Duration::from_secs(2)).await;
            world.client.with_header("user-agent", "kubectl").get(&of_job(1)).await
        };
        let ((), polled, described) = tokio::join!(write, poll(&world, 30, 6), describe);
        assert_eq!(described.answered_by(), "passed; freshness");
        for (list, _) in &polled[2..] {
            assert_eq!((list.answered_by(), items(list)), ("mirror; revision", 3));
        }
        assert_eq!(comparisons(&world, mark), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn without_new_events_pollers_share_comparisons_and_wait_by_the_size_of_the_namespace() {
    for topology in Topology::BOTH {
        let world = start_with(1303, topology, 2_000).await;
        let head = world.head();
        let mark = world.mark();
        let polled = poll(&world, 60, 30).await;
        for (list, wait) in &polled[2..] {
            assert_eq!((list.answered_by(), items(list)), ("mirror; comparison", 3));
            // At this rate, the probe before the comparison waits 200 ms too.
            assert!(*wait < Duration::from_millis(450), "{wait:?}");
        }
        assert!((9..=12).contains(&comparisons(&world, mark)), "{}", comparisons(&world, mark));

        // The mirror has not reached the revision of those lists, yet serves the lists that follow them.
        world.touch_node();
        let mark = world.mark();
        let next = format!("{}&resourceVersionMatch=NotOlderThan&resourceVersion={head}", of_job(7));
        let list = world.client.get(&next).await;
        assert_eq!((list.answered_by(), items(&list)), ("mirror; comparison", 3));
        assert_eq!(list.json()["metadata"]["resourceVersion"], head.to_string());
        assert_eq!(comparisons(&world, mark), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_consistent_list_has_the_event_that_the_feed_has_yet_to_get() {
    let world = start(1304, Topology::OneProcess, |settings| settings.direct_reads = 0).await;
    (0..2).for_each(|instance| world.sim.instance(instance).mute(world.sim.resource("events").unwrap()));
    report_to(&world.sim, 1);
    assert_eq!(items(&world.client.get(&of_job(1)).await), 4);
}

#[tokio::test(start_paused = true)]
async fn pages_and_errors_are_those_of_the_apiserver() {
    let world = start(1305, Topology::OneProcess, |settings| settings.direct_reads = 0).await;
    let head = report_to(&world.sim, 1);
    world.wait_for_sync(&world.collection("events")).await;
    let future = format!("resourceVersionMatch=NotOlderThan&resourceVersion={}", head.get() + 9);
    for (query, is_mirrored) in [
        ("resourceVersion=0&limit=2", true),
        ("limit=2", true),
        ("fieldSelector=note%3Dx", false),
        (&future, false),
    ] {
        let path = format!("{EVENTS}?{query}");
        let (ours, theirs) = (world.client.get(&path).await, world.upstream(0).get(&path).await);
        assert_eq!((ours.code, ours.json()), (theirs.code, theirs.json()), "{query}");
        assert_eq!(ours.is_mirrored(), is_mirrored, "{query}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_from_a_future_revision_gets_no_older_state() {
    let world = start(1310, Topology::OneProcess, |_| {}).await;
    let future = report_to(&world.sim, 1).get() + 9;
    world.wait_for_sync(&world.collection("events")).await;
    let options = "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
    let path = format!("{}&{options}&timeoutSeconds=10&resourceVersion={future}", of_job(1));
    let (ours, theirs) = (world.client.get(&path).await, world.upstream(0).get(&path).await);
    assert!(!ours.text().contains("ADDED"), "{}", ours.text());
    assert_eq!((ours.code, ours.text()), (theirs.code, theirs.text()));
}

#[tokio::test(start_paused = true)]
async fn passed_reads_bypass_the_fallback_limiter() {
    let world = start(1306, Topology::OneProcess, |settings| {
        (settings.fallback_watches, settings.direct_reads) = (1, 0);
    })
    .await;
    let events = world.sim.resource("events").unwrap();
    for instance in (0..2).map(|index| world.sim.instance(index)) {
        instance.throttle_only(RequestFilter::both("list", events), Some(4_000));
    }
    // Both are from below the mirror's floor.
    let old = world.head().previous();
    for query in ["watch=1", "resourceVersionMatch=Exact"] {
        let path = format!("{EVENTS}?{query}&resourceVersion={old}");
        let open = join_all((0..40).map(async |_| world.client.open(&path).await)).await;
        assert!(open.iter().all(|response| response.code == 200), "{query}");
    }
    assert_eq!(world.passed_for(Pass::TooOld), 80);
}

#[tokio::test(start_paused = true)]
async fn a_watch_is_passed_at_the_limits_on_selectors_and_on_memory() {
    let world = start(1320, Topology::OneProcess, |settings| settings.limits.per_client.interests = 1).await;
    let watch = async |job| world.client.open(&format!("{}&watch=1&resourceVersion=0", of_job(job))).await;
    let _first = watch(0).await;
    assert_eq!((watch(1).await.code, world.passed_for(Pass::TooManySelectors)), (200, 1));
    for _ in 0..2 {
        world.exhaust_memory(None);
    }
    assert_eq!((watch(0).await.code, world.passed_for(Pass::MemoryPressure)), (200, 1));
}

#[tokio::test(start_paused = true)]
async fn upstream_authorizes_the_lists_that_a_full_review_queue_rejects_for_other_kinds() {
    let names = || (0..300).map(|number| format!("stranger-{number}"));
    for (path, expected) in [(EVENTS, &[403][..]), ("/api/v1/configmaps", &[403, 429])] {
        let world = start(1321, Topology::OneProcess, |settings| {
            settings.mirrors.push("configmaps");
            settings.sim.users.extend(names().map(|name| (name.clone(), User::named(&name))));
        })
        .await;
        world.hold_reviews(true);
        let list =
            async |name: String| world.client.with_new_connection().with_token(&name).get(path).await.code;
        let mut codes = join_all(names().map(list)).await;
        codes.sort_unstable();
        codes.dedup();
        assert_eq!(codes, expected, "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn reads_are_passed_without_the_permission() {
    for topology in Topology::BOTH {
        let world = start(1307, topology, |settings| settings.mirrors = Vec::new()).await;
        let weir = User::named("weir").with_rule(PolicyRule::new(&["list", "watch"], "", &["pods"]));
        world.sim.with_users(|users| users.set(WEIR, weir));
        for (list, wait) in poll(&world, 90, 6).await {
            assert_eq!((list.code, list.is_mirrored(), items(&list), wait.as_secs()), (200, false, 3, 0));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_mirror_of_events_is_given_up_first_however_many_read_it() {
    let world = start(1308, Topology::OneProcess, |settings| settings.mirrors.push("pods")).await;
    let _watch = world.client.watch(&format!("{EVENTS}?watch=1&resourceVersion=0")).await.assert_mirrored();
    let used: usize = world.mirrors.cells().iter().map(|cell| cell.stats().accounted()).sum();
    world.check_memory(used - 1, 400);
    sleep(Duration::from_secs(1)).await;
    for _ in 0..3 {
        assert_eq!(items(&world.client.get(&format!("{EVENTS}?resourceVersion=0")).await), MANY);
        sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(world.passed_for(Pass::Refused(Refusal::MemoryLimit)), 2);
    world.client.get("/api/v1/pods?resourceVersion=0").await.assert_mirrored();
}

#[tokio::test(start_paused = true)]
async fn each_chunk_of_a_watch_over_http1_is_one_event() {
    let world = start(1309, Topology::OneProcess, |_| {}).await;
    let client = world.client.with_protocol(Protocol::Http1);
    // An unknown parameter has the watch passed.
    for (query, is_mirrored) in [("", true), ("&later=1", false)] {
        let mut watch = client.open(&format!("{}&watch=1&resourceVersion=0{query}", of_job(1))).await;
        assert_eq!(watch.headers["weir-answered-by"] == "mirror", is_mirrored);
        let mut events = 0;
        // The client may split a chunk into frames, but does not join chunks.
        while events < 3 {
            let frame = http_body_util::BodyExt::frame(&mut watch.body).await.unwrap().unwrap();
            let (last, rest) = frame.data_ref().unwrap().split_last().unwrap();
            assert!(!rest.contains(&b'\n'), "a chunk goes on after an event");
            events += usize::from(*last == b'\n');
        }
    }
}
