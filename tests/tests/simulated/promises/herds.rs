//! What a herd gets: "While a mirror loads" and "The review queue" in `docs/design/flow-control.md`.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;

use super::{assert_seconds, timed};
use crate::client::{Client, StreamingResponse, header};
use crate::world::{Topology, World};

const WATCH: &str = "/api/v1/configmaps?watch=1&resourceVersion=0&fieldSelector=metadata.name%3Dmount";
/// More than the 512 watches that may be passed through while their mirror loads.
const HERD: usize = 600;
const USERS: usize = 4;

/// The responses of a herd, by who answered and when.
struct Herd(Vec<(StreamingResponse, Duration)>);

impl Herd {
    async fn send(users: &[Client], path: impl Fn(usize) -> String) -> Self {
        let open = async |number: usize| timed(users[number % users.len()].open(&path(number))).await;
        Self(join_all((0..HERD).map(open)).await)
    }

    /// Asserts that `count` clients got this code from `answered_by`, all within these seconds.
    #[track_caller]
    fn assert(&self, count: usize, code: u16, answered_by: &str, seconds: std::ops::Range<f64>) {
        let is_match = |response: &StreamingResponse| {
            response.code == code && header(&response.headers, "weir-answered-by").starts_with(answered_by)
        };
        let mut waits: Vec<_> =
            self.0.iter().filter(|(one, _)| is_match(one)).map(|(_, wait)| *wait).collect();
        waits.sort();
        assert_eq!(waits.len(), count, "clients that got {code} from {answered_by:?}");
        assert_seconds(&format!("the first {code} {answered_by}"), waits[0], seconds.clone());
        assert_seconds(&format!("the last {code} {answered_by}"), waits[count - 1], seconds);
    }
}

/// A world with these mirrors, and users whose tokens the apiserver has accepted.
async fn start(topology: Topology, mirrors: Vec<&'static str>) -> (World, Vec<Client>) {
    let world = World::with(923, |settings| {
        (settings.topology, settings.mirrors) = (topology, mirrors);
        settings.add_readers(USERS);
    })
    .await;
    let user = |number| world.client.with_token(&format!("reader-{number}")).with_new_connection();
    let users: Vec<_> = (0..USERS).map(user).collect();
    for user in &users {
        assert_eq!(user.get("/api/v1/secrets").await.code, 200);
    }
    (world, users)
}

#[tokio::test(start_paused = true)]
async fn a_herd_at_a_ready_mirror_waits_only_for_its_reviews() {
    for topology in Topology::BOTH {
        let (world, users) = start(topology, vec!["configmaps"]).await;
        let mark = world.mark();
        Herd::send(&users, |number| format!("{WATCH}-{number}")).await.assert(HERD, 200, "mirror", 0.0..0.5);
        world.assert_no_passthrough(mark);
    }
}

#[tokio::test(start_paused = true)]
async fn at_a_loading_mirror_512_watches_pass_after_a_second_and_the_others_wait_ten() {
    for topology in Topology::BOTH {
        for loads in [true, false] {
            let (world, users) = start(topology, Vec::new()).await;
            world.throttle_lists_of_config_maps(Some(500));
            let load = async {
                sleep(Duration::from_secs(4)).await;
                if loads {
                    world.throttle_lists_of_config_maps(None);
                }
            };
            let (herd, ()) = tokio::join!(Herd::send(&users, |_| WATCH.to_owned()), load);
            herd.assert(512, 200, "passed; mirror is loading", 1.0..1.5);
            match loads {
                true => herd.assert(HERD - 512, 200, "mirror", 4.0..5.5),
                false => herd.assert(HERD - 512, 429, "", 10.0..10.5),
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn behind_hung_reviews_256_reads_pass_after_a_second_and_the_queue_gets_429_after_ten() {
    let (world, users) = start(Topology::OneProcess, vec!["configmaps"]).await;
    world.hold_reviews(true);
    let herd = Herd::send(&users, |number| format!("{WATCH}-{number}")).await;
    herd.assert(256, 200, "passed; ", 1.0..1.5);
    herd.assert(HERD - 256, 429, "", 10.0..10.5);
}
