//! A token is one caller however its header is written, and only upstream says whose it is.

use std::sync::{Arc, Mutex};

use weir_proxy::{Observer, RequestRecord, RequestSink, ResponseOutput, Stage};
use weir_sim::User;

use crate::client::Client;
use crate::world::{BOB, World};

const MAPS: &str = "/api/v1/namespaces/team-0/configmaps?resourceVersion=0";
/// A JWT whose subject is `system:serviceaccount:shop:operator`.
const JWT: &str = "e30.eyJzdWIiOiJzeXN0ZW06c2VydmljZWFjY291bnQ6c2hvcDpvcGVyYXRvciJ9.c2ln";

/// The finished requests.
#[derive(Debug, Default)]
struct Records(Mutex<Vec<RequestRecord>>);

impl RequestSink for Records {
    fn record(&self, request: &RequestRecord, stage: Stage, _new: ResponseOutput) {
        if matches!(stage, Stage::Finished { .. }) {
            self.0.lock().unwrap().push(request.clone());
        }
    }
}

impl Records {
    /// Sends a request, and returns the user in its record.
    async fn user_of(&self, world: &World, client: &Client, path: &str, code: u16) -> Option<String> {
        assert_eq!(client.get(path).await.code, code, "{path}");
        world.until("the request is recorded", || !self.0.lock().unwrap().is_empty()).await;
        self.0.lock().unwrap().remove(0).user.as_deref().map(str::to_owned)
    }
}

/// A world in which `JWT` belongs to `user`, who has no permissions.
async fn observed(seed: u64, user: &str) -> (World, Arc<Records>) {
    let records = Arc::new(Records::default());
    let world = World::with(seed, |settings| {
        settings.sim.users.push((JWT.to_owned(), User::named(user)));
        settings.observer = Observer::new(vec![records.clone()]);
    })
    .await;
    (world, records)
}

#[tokio::test(start_paused = true)]
async fn a_request_has_only_the_name_that_upstream_gave_its_one_token() {
    let (world, records) = observed(901, "carol").await;
    let carol = world.client.with_token(JWT);
    assert_eq!(records.user_of(&world, &carol, "/version", 200).await, None, "a claim is not a name");
    // A denial makes weir ask who the caller is.
    assert_eq!(records.user_of(&world, &carol, MAPS, 403).await.as_deref(), Some("carol"));
    assert_eq!(records.user_of(&world, &carol, "/version", 200).await.as_deref(), Some("carol"));
    let two = carol.with_header("sec-websocket-protocol", "v4, base64url.bearer.authorization.k8s.io.Ym9i");
    assert_eq!(records.user_of(&world, &two, "/version", 200).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_long_name_is_cut() {
    let (world, records) = observed(902, &"n".repeat(5_000)).await;
    let user = records.user_of(&world, &world.client.with_token(JWT), MAPS, 403).await;
    assert_eq!(user.unwrap().len(), 256);
}

#[tokio::test(start_paused = true)]
async fn all_spellings_of_a_token_are_one_caller() {
    let world = World::start(903).await;
    let mut watches = Vec::new();
    for header in [format!("Bearer {BOB}"), format!("bEARER {BOB}"), format!("Bearer {BOB} 1 2")] {
        let client = world.client.with_header("authorization", &header);
        watches.push(client.watch(&format!("{MAPS}&watch=1")).await);
    }
    assert_eq!(world.metric("weir_recheck_callers"), 1.0);
}
