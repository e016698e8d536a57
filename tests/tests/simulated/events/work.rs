//! The work that weir reports for its mirrors equals what clients have received, and what etcd scans for the same reads.

use std::time::Duration;

use tokio::time::sleep;
use weir_proxy::{Observer, ResponseOutput};

use super::{EVENTS, MANY, items, of_job, report_to, scanned, start};
use crate::world::Topology;

/// The objects that were sent, and the Events that were not scanned.
fn work(observer: &Observer) -> [usize; 2] {
    observer.flush();
    let ResponseOutput { objects, unscanned_events, .. } =
        observer.work().remove("events").unwrap_or_default();
    [objects, unscanned_events].map(|count| count.try_into().unwrap())
}

#[tokio::test(start_paused = true)]
async fn a_served_list_counts_with_its_objects_and_with_the_scan_of_a_passed_one() {
    for topology in Topology::BOTH {
        let observer = Observer::default();
        let world = start(1371, topology, |settings| settings.observer = observer.clone()).await;
        let person = world.client.with_header("user-agent", "kubectl");
        let compressing = world.client.with_header("accept-encoding", "gzip");
        // weir's own checks at the start scan an Event too.
        sleep(Duration::from_secs(5)).await;
        for path in [of_job(1), format!("{EVENTS}?limit=20"), format!("{EVENTS}?limit=1000")] {
            let [sent, unscanned] = work(&observer);
            let before = scanned(&world);
            let passed = person.get(&path).await;
            assert_eq!(passed.answered_by(), "passed; freshness");
            let scan = scanned(&world) - before;
            assert_eq!(work(&observer), [sent, unscanned], "a passed list is no work of a mirror");

            for client in [&world.client, &compressing] {
                client.get(&format!("{path}&resourceVersion=0")).await.assert_mirrored();
            }
            let expected = [sent + 2 * items(&passed), unscanned + 2 * scan];
            world.until("both lists are counted", || work(&observer)[0] >= expected[0]).await;
            assert_eq!(work(&observer), expected, "{path}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_open_watch_counts_its_initial_events_and_its_changes() {
    for topology in Topology::BOTH {
        let observer = Observer::default();
        let world = start(1372, topology, |settings| settings.observer = observer.clone()).await;
        let path = format!("{}&watch=1&resourceVersion=0&allowWatchBookmarks=true", of_job(1));
        let mut watches = [world.client.watch(&path).await, world.client.watch(&path).await];
        for job in [1, 2, 1] {
            report_to(&world.sim, job);
        }
        for watch in &mut watches {
            assert!(watch.is_mirrored());
            let mut events = 0;
            while events < 5 {
                events += usize::from(watch.next().await.item().is_some());
            }
        }
        assert_eq!(work(&observer), [2 * 5, 2 * MANY]);
    }
}
