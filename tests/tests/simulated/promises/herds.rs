//! The responses and waits of many clients that arrive at once: "While a mirror loads" and "The review queue" in
//! `docs/design/flow-control.md`.

use std::ops::Range;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;

use super::timed;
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

    /// Asserts that `count` clients got this code from `answered_by` within these seconds.
    #[track_caller]
    fn assert(&self, count: usize, code: u16, answered_by: &str, seconds: Range<f64>) {
        let outcomes = self.0.iter().map(|(response, wait)| {
            (response.code, header(&response.headers, "weir-answered-by"), wait.as_secs_f64())
        });
        let matches = outcomes.clone().filter(|(got, source, wait)| {
            *got == code && source.starts_with(answered_by) && seconds.contains(wait)
        });
        assert_eq!(
            matches.count(),
            count,
            "{code} {answered_by} in {seconds:?} s: {:?}",
            Vec::from_iter(outcomes)
        );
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
async fn behind_hung_reviews_all_watches_of_one_object_pass_after_a_second() {
    let (world, users) = start(Topology::OneProcess, vec!["configmaps"]).await;
    world.hold_reviews(true);
    let herd = Herd::send(&users, |number| format!("{WATCH}-{number}")).await;
    herd.assert(HERD, 200, "passed; no permit", 1.0..1.5);
}

#[tokio::test(start_paused = true)]
async fn behind_hung_reviews_256_lists_pass_after_a_second_and_the_others_queue_for_ten() {
    let (world, users) = start(Topology::OneProcess, vec!["configmaps"]).await;
    world.hold_reviews(true);
    let herd =
        Herd::send(&users, |number| format!("/api/v1/configmaps?resourceVersion=0&labelSelector=l{number}"))
            .await;
    herd.assert(256, 200, "passed; no permit", 1.0..1.5);
    // The first reviews time out after 10 s, and those of 256 further lists take their places.
    herd.assert(256, 200, "passed; no permit", 10.0..11.5);
    herd.assert(HERD - 512, 429, "", 10.0..10.5);
}
