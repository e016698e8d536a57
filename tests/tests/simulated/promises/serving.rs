//! When `/readyz?serving` fails: its row in `docs/guides/high-availability.md`.

use std::time::Duration;

use tokio::time::sleep;
use weir_daemon::Readiness;

use super::{assert_seconds, timed};
use crate::network::timeout;
use crate::world::World;

#[tokio::test(start_paused = true)]
async fn weir_stops_serving_once_no_apiserver_has_responded_for_20_seconds() {
    let readiness = Readiness::new();
    let world = World::with(923, |settings| settings.readiness = Some(readiness.clone())).await;
    let fails = async {
        while readiness.probe_serving().iter().all(|check| check.holds) {
            sleep(Duration::from_millis(100)).await;
        }
    };
    sleep(Duration::from_secs(5)).await;
    let mut fails = std::pin::pin!(fails);
    world.kill(0);
    assert!(timeout(Duration::from_secs(60), &mut fails).await.is_err(), "one apiserver is enough");
    world.kill(1);
    // The last response is up to 3.5 s old, and the check runs once a second.
    let (_, took) = timed(timeout(Duration::from_secs(60), fails)).await;
    assert_seconds("the failure", took, 16.5..21.2);
}
