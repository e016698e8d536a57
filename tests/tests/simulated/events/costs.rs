//! A read of Events costs the Events that etcd scans for it. That decides what starts a mirror, and who waits.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;
use weir_core::MirrorId;
use weir_sim::RequestFilter;

use super::{EVENTS, MANY, comparisons, fill, items, of_job, poll, scanned, start, start_with};
use crate::world::{Topology, WEIR, World};

const SECOND: Duration = Duration::from_secs(1);

async fn without_mirror(seed: u64) -> World {
    start(seed, Topology::OneProcess, |settings| settings.mirrors = Vec::new()).await
}

fn has_mirror(world: &World) -> bool {
    world.mirrors.state(&MirrorId::json("", "v1", "events")).is_some()
}

fn any_of_job(job: usize) -> String {
    format!("{}&resourceVersion=0", of_job(job))
}

#[tokio::test(start_paused = true)]
async fn occasional_reads_and_kubectl_cause_no_request_of_weir() {
    let world = without_mirror(1341).await;
    let mark = world.mark();
    let _watch = world.client.watch(&format!("{EVENTS}?watch=1")).await;
    let kubectl = world.client.with_header("user-agent", "kubectl/v1.37.0 (linux/amd64)");
    for job in 0..20 {
        assert_eq!(world.client.get(&any_of_job(job)).await.answered_by(), "passed; lone request");
        assert_eq!(kubectl.get(&any_of_job(job)).await.answered_by(), "passed; lone request");
        sleep(8 * SECOND).await;
    }
    assert_eq!(world.reviews_since(mark), 0);
    assert_eq!(world.since(mark).iter().filter(|line| line.uri.contains("/events")).count(), 41);
}

#[tokio::test(start_paused = true)]
async fn a_mirror_starts_once_the_reads_that_it_would_serve_have_cost_as_much_as_loading_it() {
    let world = without_mirror(1342).await;
    fill(&world.sim, "team-1", 9 * MANY);
    let mut reads = 0;
    while !has_mirror(&world) {
        reads += 1;
        assert!(reads < 30);
        world.client.get(&any_of_job(1)).await;
        sleep(SECOND).await;
    }
    assert!(reads >= 20, "ten make the demand sustained, and ten pay for the list: {reads}");
}

#[tokio::test(start_paused = true)]
async fn reads_that_would_be_direct_reads_start_no_mirror() {
    let world = without_mirror(1343).await;
    fill(&world.sim, "team-1", 30);
    for _ in 0..100 {
        for path in ["/api/v1/namespaces/team-1/events", &format!("{EVENTS}?limit=250")] {
            world.client.get(path).await;
        }
        sleep(SECOND / 100).await;
    }
    for job in 0..30 {
        sleep(2 * SECOND).await;
        world.client.get(&of_job(job)).await;
    }
    assert!(!has_mirror(&world));
}

#[tokio::test(start_paused = true)]
async fn the_tenth_open_watch_starts_a_mirror() {
    let world = without_mirror(1344).await;
    let mut open = Vec::new();
    for job in 0..20 {
        assert!(!has_mirror(&world), "{job}");
        open.push(world.client.watch(&format!("{}&watch=1", of_job(job))).await);
        if job < 10 {
            open.clear();
        }
        sleep(20 * SECOND).await;
    }
    assert!(has_mirror(&world));
}

#[tokio::test(start_paused = true)]
async fn a_count_that_fails_or_is_slow_delays_no_read_and_is_repeated_after_a_minute() {
    for is_slow in [false, true] {
        let world = start(1345, Topology::OneProcess, |settings| {
            (settings.mirrors, settings.sim.cluster.instances) = (Vec::new(), 1);
        })
        .await;
        let lists = RequestFilter::both("list", world.sim.resource("events").unwrap());
        let instance = world.sim.instance(0);
        let mark = world.mark();
        for _ in 0..9 {
            world.client.get(&any_of_job(1)).await;
        }
        match is_slow {
            true => instance.throttle_only(lists.clone(), Some(1)),
            false => instance.refuse(lists.clone(), 20, 429),
        }
        for _ in 0..20 {
            let opened = tokio::time::timeout(SECOND, world.client.open(&any_of_job(1))).await;
            assert!(opened.is_ok() && !has_mirror(&world));
            sleep(SECOND).await;
        }
        assert_eq!(world.since(mark).iter().filter(|line| line.uri.ends_with("?limit=1")).count(), 1);
        instance.throttle_only(lists, None);
        for _ in 0..80 {
            world.client.get(&any_of_job(1)).await;
            sleep(SECOND).await;
        }
        assert!(has_mirror(&world));
    }
}

#[tokio::test(start_paused = true)]
async fn pages_and_lone_pollers_cost_what_they_cost_directly() {
    let world = start_with(1346, Topology::OneProcess, 1_000).await;
    let (before, mark) = (scanned(&world), world.mark());
    for _ in 0..30 {
        assert_eq!(items(&world.client.get(&format!("{EVENTS}?limit=20")).await), 20);
        sleep(SECOND / 50).await;
    }
    assert_eq!(scanned(&world) - before, 30 * 20);
    for (list, wait) in poll(&world, 12, 2).await {
        assert_eq!(list.answered_by(), "passed; freshness");
        assert!(wait < SECOND / 20, "{wait:?}");
    }
    assert!(world.since(mark).iter().all(|line| line.user != WEIR || !line.uri.starts_with(EVENTS)));
}

#[tokio::test(start_paused = true)]
async fn reads_wait_for_a_slow_comparison_and_a_proxy_fetches_it_once() {
    for topology in Topology::BOTH {
        let world = start_with(1347, topology, 1_000).await;
        let poll_at_once =
            async || join_all((0..40).map(async |job| world.client.get(&of_job(job)).await)).await;
        poll_at_once().await;
        world.touch_node();
        let lists = RequestFilter::both("list", world.sim.resource("events").unwrap());
        // A comparison takes over five seconds.
        (0..2).for_each(|index| world.sim.instance(index).throttle_only(lists.clone(), Some(15_000)));
        let (mark, sent) = (world.mark(), tokio::time::Instant::now());
        let late = async {
            sleep(SECOND).await;
            poll_at_once().await
        };
        let (early, late) = tokio::join!(poll_at_once(), late);
        // The first read after a pause has nobody to share with.
        for list in early[1..].iter().chain(&late[1..]) {
            assert_eq!((list.answered_by(), items(list)), ("mirror; comparison", 3));
        }
        assert!(sent.elapsed() > 5 * SECOND, "{:?}", sent.elapsed());
        assert_eq!(
            comparisons(&world, mark),
            1,
            "the late reads know that nothing was written since it began"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_stops_waiting_for_a_comparison_after_half_of_its_time() {
    let world = start_with(1348, Topology::OneProcess, 1_000).await;
    let poll_at_once = async || {
        let open = async |job| world.client.open(&format!("{}&timeout=8s", of_job(job))).await;
        join_all((0..40).map(open)).await
    };
    poll_at_once().await;
    world.touch_node();
    let lists = RequestFilter::both("list", world.sim.resource("events").unwrap());
    (0..2).for_each(|index| world.sim.instance(index).throttle_only(lists.clone(), Some(5_000)));
    let sent = tokio::time::Instant::now();
    assert!(poll_at_once().await.iter().all(|list| list.code == 200));
    assert_eq!(sent.elapsed().as_secs(), 4);
}
