//! Per-client in-flight limits and header size limits. Excess requests are rejected without affecting other
//! clients. The tests assert counts, not timings.

use futures_util::future::join_all;
use weir_proxy::{ClientLimits, InFlightLimits};
use weir_sim::{PolicyRule, User};

use crate::client::{Client, Protocol, StreamingResponse, header};
use crate::oracle::Selection;
use crate::scale::pick;
use crate::stream::WatchStream;
use crate::watcher::{ResumePolicy, SyncMode, Watcher};
use crate::world::{Settings, World};

/// The per-client limits of these tests.
const SMALL_LIMITS: InFlightLimits =
    InFlightLimits { lists: 6, bytes: 1 << 30, watches: 20, lagging_watches: 2, interests: 5 };

fn small_limits(settings: &mut Settings) {
    settings.limits = ClientLimits { per_client: SMALL_LIMITS, ..ClientLimits::default() };
    let right = PolicyRule::new(&["get", "list", "watch"], "", &["configmaps"]);
    settings.sim.users.push(("noisy-token".to_owned(), User::named("noisy").with_rule(right)));
}

fn noisy(world: &World) -> Client {
    let agent = "noisy-controller/v1 (linux/amd64)";
    world.client.with_new_connection().with_token("noisy-token").with_header("user-agent", agent)
}

/// Whether the request was rejected by an in-flight limit.
async fn is_refused(response: StreamingResponse) -> bool {
    if response.code != 429 {
        return false;
    }
    assert!(header(&response.headers, "retry-after").parse::<u32>().unwrap() >= 1);
    let response = response.buffer().await;
    response.assert_status(429, "TooManyRequests");
    assert!(response.text().contains("has too many lists or watches in flight"), "{}", response.text());
    true
}

/// The noisy client's rejections under this limit, according to the metrics.
fn rejection_count(world: &World, limit: &str) -> usize {
    let mut registry = prometheus_client::registry::Registry::default();
    world.clients.register(&mut registry);
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
    let series = format!(r#"client_limited_total{{client="noisy-controller/v1",limit="{limit}"}} "#);
    let line = text.lines().find_map(|line| line.strip_prefix(&series));
    line.unwrap_or_else(|| panic!("{series} in {text}")).parse().unwrap()
}

/// Opens `times` watches. Returns the admitted ones and the number rejected.
async fn open_watches(client: &Client, path: &str, times: usize) -> (Vec<WatchStream>, usize) {
    let (mut open, mut refused) = (Vec::new(), 0);
    for _ in 0..times {
        let response = client.open(path).await;
        match response.code {
            200 => open.push(WatchStream::new(path, response)),
            _ => refused += usize::from(is_refused(response).await),
        }
    }
    (open, refused)
}

#[tokio::test(start_paused = true)]
async fn ov09_the_watch_limit_rejects_only_the_noisy_client() {
    let world = World::with(421, small_limits).await;
    let maps = world.collection("configmaps");
    let all = Selection::all(&maps);
    let watcher = Watcher::start(&world, all.clone(), SyncMode::Stream, ResumePolicy::WhenEnded, 1).await;
    let (noisy, mark) = (noisy(&world), world.mark());
    let watch = all.path(&format!("watch=1&resourceVersion={}", world.head()));
    let (in_flight, refused) = open_watches(&noisy, &watch, 100).await;
    assert_eq!((in_flight.len(), refused), (20, 80));
    assert_eq!(rejection_count(&world, "watches"), 80);
    let upstream_requests = world.since(mark).into_iter().filter(|line| line.user == "noisy");
    assert!(upstream_requests.count() < 20, "rejected requests caused access reviews");

    // Other clients have their own limits and are still served.
    for round in 0..30 {
        world.client.get(&all.path("resourceVersion=0")).await.assert_mirrored();
        world.patch("team-0", "settings-0", &format!(r#"{{"data":{{"round":"{round}"}}}}"#));
    }
    let (others, refused) = open_watches(&world.client, &watch, 15).await;
    assert_eq!((others.len(), refused), (15, 0));
    // Closing watches frees their permits.
    drop(in_flight);
    let retry = async { while is_refused(noisy.open(&watch).await).await {} };
    tokio::time::timeout(crate::client::TIMEOUT, retry).await.expect("a permit is released");
    let observed = watcher.finish(&world, &maps.oracle(&world.sim)).await;
    assert_eq!(
        (observed.rounds.len(), observed.breaks, observed.refusals),
        (1, 0, 0),
        "another client was disrupted"
    );
}

#[tokio::test(start_paused = true)]
async fn ov09_unread_lists_count_against_the_list_limit() {
    let world = World::with(422, |settings| {
        small_limits(settings);
        settings.shape.config_maps = 3_000;
    })
    .await;
    let maps = world.collection("configmaps");
    let list = Selection::all(&maps).path("resourceVersion=0");
    let noisy = noisy(&world);
    let (mut in_flight, mut refused) = (Vec::new(), 0);
    for _ in 0..30 {
        let response = noisy.with_small_window().open(&list).await;
        match response.code {
            200 => in_flight.push(response),
            _ => refused += usize::from(is_refused(response).await),
        }
    }
    assert_eq!((in_flight.len(), refused), (6, 24));
    assert_eq!(rejection_count(&world, "lists at once"), 24);
    for _ in 0..pick(8, 30) {
        world.client.get(&list).await.assert_mirrored();
    }
    let read = join_all(in_flight.into_iter().map(StreamingResponse::buffer)).await;
    assert!(
        read.into_iter().all(|list| list.assert_mirrored().body.len() > 100_000),
        "admitted lists must complete"
    );
    let retry = async { while is_refused(noisy.open(&list).await).await {} };
    tokio::time::timeout(crate::client::TIMEOUT, retry).await.expect("a permit is released");
}

#[tokio::test(start_paused = true)]
async fn ov09_the_interest_limit_exempts_single_object_watches() {
    let world = World::with(423, small_limits).await;
    let maps = world.collection("configmaps");
    let (noisy, after) = (noisy(&world), world.head());
    let labelled = |value: usize| {
        Selection::all(&maps).path(&format!("watch=1&resourceVersion={after}&labelSelector=team%3Dt{value}"))
    };
    let mut in_flight = Vec::new();
    for value in 0..5 {
        in_flight.push(noisy.watch(&labelled(value)).await.assert_mirrored());
        in_flight.push(noisy.watch(&labelled(value)).await.assert_mirrored());
    }
    for value in 5..10 {
        assert!(is_refused(noisy.open(&labelled(value)).await).await);
    }
    assert_eq!(rejection_count(&world, "interests"), 5);
    for number in 0..8 {
        let one = Selection::all(&maps).in_namespace("team-0").named(&format!("settings-{number}"));
        in_flight.push(
            noisy.watch(&one.path(&format!("watch=1&resourceVersion={after}"))).await.assert_mirrored(),
        );
    }
    world.client.watch(&labelled(9)).await.assert_mirrored();
    drop(in_flight);
    let retry = async { while is_refused(noisy.open(&labelled(9)).await).await {} };
    tokio::time::timeout(crate::client::TIMEOUT, retry).await.expect("a permit is released");
}

#[tokio::test(start_paused = true)]
async fn header_limits_match_upstream() {
    let world = World::start(424).await;
    let list = "/api/v1/configmaps?resourceVersion=0";
    for protocol in [Protocol::Http1, Protocol::Http2] {
        let client = world.client.with_protocol(protocol);
        let many = (0..400).map(|number| format!("one-of-many-values-of-this-header-{number}"));
        client.with_headers("x-many", many).get(list).await.assert_mirrored();
        let large = client.with_header("x-large", &"x".repeat(100 << 10));
        assert_eq!(large.get(list).await.code, 200, "{protocol:?}");
        let beyond = client.with_headers("x-large", (0..11).map(|_| "x".repeat(100 << 10)));
        // Over HTTP/1.1 the connection may break before the client has sent all of it.
        let refused = beyond.try_open(list).await.map(|response| response.code);
        assert!(refused == Some(431) || refused.is_none() && protocol == Protocol::Http1, "{refused:?}");
        client.get(list).await.assert_mirrored();
    }
}
