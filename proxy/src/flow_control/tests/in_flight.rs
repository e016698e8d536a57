//! Tests of the per-client and global concurrency limits.

use futures_util::{FutureExt, StreamExt};
use weir_core::GroupVersionResource;
use weir_core::interest::{Interest, Scope};

use super::*;

const FEW: InFlightLimits =
    InFlightLimits { lists: 2, bytes: 1_000, watches: 2, lagging_watches: 1, interests: 2 };

fn few(total: InFlightLimits) -> ClientLimiter {
    ClientLimiter::new(ClientLimits { per_client: FEW, total, ..LIMITS })
}

/// Global limits that fit about three clients.
fn for_three() -> ClientLimiter {
    few(InFlightLimits { lists: 6, bytes: 3_000, watches: 6, lagging_watches: 2, interests: 3 })
}

/// Admits a request and returns a response body that never ends.
fn open(clients: &ClientLimiter, request: &TestRequest) -> ProxyBody {
    let body = ProxyBody::stream(futures_util::stream::pending());
    body.with_request_guard(clients.admit(&request.0, &request.1).expect("the request is admitted"))
}

#[tokio::test(start_paused = true)]
async fn the_per_client_limit_leaves_room_for_other_clients() {
    for path in [LIST, WATCH] {
        let clients = for_three();
        let (greedy, other) = (TestRequest::by("greedy", path), TestRequest::by("other", path));
        let mut guards: Vec<_> = (0..2).map(|_| open(&clients, &greedy)).collect();
        assert_eq!(greedy.refused(&clients).map(|_| ()), Some(()), "{path}");
        let _others: Vec<_> = (0..2).map(|_| open(&clients, &other)).collect();
        guards.pop();
        guards.push(open(&clients, &greedy));
        let get = TestRequest::by("greedy", "/api/v1/namespaces/a/pods/b?resourceVersion=0");
        assert_eq!(get.refused(&clients), None, "one object is free");
        drop(guards);
        assert_eq!(greedy.refused(&clients), None);
    }
}

#[tokio::test(start_paused = true)]
async fn the_global_limit_applies_to_all_clients_together() {
    let clients = for_three();
    let named = |number: usize| TestRequest::by(&format!("client-{number}"), LIST);
    let mut guards: Vec<_> = (0..6).map(|number| open(&clients, &named(number))).collect();
    let waits: Vec<_> = (0..10).map(|_| named(9).refused(&clients).unwrap()).collect();
    assert!(waits.is_sorted() && waits[9] > waits[0], "retries are spread: {waits:?}");
    guards.pop();
    assert_eq!(named(9).refused(&clients), None);
}

#[tokio::test(start_paused = true)]
async fn an_error_response_holds_no_permit() {
    let clients = for_three();
    let request = TestRequest::by("patient", LIST);
    let errors: Vec<_> = (0..10)
        .map(|_| request.finish(&clients, request.error(&Status::too_many_requests("busy", 1))))
        .collect();
    assert_eq!(request.refused(&clients), None);
    drop(errors);
}

#[tokio::test(start_paused = true)]
async fn list_bytes_are_in_flight_until_the_next_poll() {
    let clients = for_three();
    let request = TestRequest::by("slow", LIST);
    let chunk = Ok(Segments::from(Bytes::from(vec![b' '; 1_200])));
    let stream = futures_util::stream::iter([chunk]).chain(futures_util::stream::pending());
    let mut body =
        ProxyBody::stream(stream).with_request_guard(clients.admit(&request.0, &request.1).unwrap());
    assert_eq!(request.refused(&clients), None, "no bytes are in flight yet");
    body.frame().await.unwrap().unwrap();
    assert!(request.refused(&clients).is_some());
    assert_eq!(TestRequest::by("other", LIST).refused(&clients), None);
    assert_eq!(TestRequest::by("slow", WATCH).refused(&clients), None, "watches are not lists");
    assert!(body.frame().now_or_never().is_none());
    assert_eq!(request.refused(&clients), None, "the body was polled again");
    drop(body);
    let event = futures_util::stream::iter([Ok(Segments::from(Bytes::from(vec![b' '; 1_200])))]);
    let watch = TestRequest::by("slow", WATCH);
    let mut watch = ProxyBody::stream(event).with_request_guard(clients.admit(&watch.0, &watch.1).unwrap());
    watch.frame().await.unwrap().unwrap();
    assert_eq!(clients.0.total.bytes(), 0, "watch events do not count as bytes in flight");
}

/// An interest in one namespace.
fn in_namespace(name: &str) -> Interest {
    let scope = Scope { namespace: Some(name.into()), name: None };
    Interest::new(scope, Default::default(), Vec::new(), None)
}

/// Admits a watch and registers its interest.
fn watched(clients: &ClientLimiter, token: &str, interest: &Interest) -> Result<RequestGuard, Status> {
    let request = TestRequest::by(token, WATCH);
    let guard = clients.admit(&request.0, &request.1)?;
    guard.register_interest(&request.0, &GroupVersionResource::new("", "v1", "pods"), interest)?;
    Ok(guard)
}

#[tokio::test(start_paused = true)]
async fn interests_are_counted_once_however_many_watch_them() {
    let wide = InFlightLimits { watches: 100, interests: 2, ..FEW };
    let all = InFlightLimits { watches: 100, interests: 3, ..FEW };
    let clients = ClientLimiter::new(ClientLimits { per_client: wide, total: all, ..LIMITS });
    let mut guards = Vec::new();
    for name in ["a", "b", "a", "b"] {
        guards.push(watched(&clients, "greedy", &in_namespace(name)).unwrap());
    }
    assert_eq!(watched(&clients, "greedy", &in_namespace("c")).unwrap_err().code, 429);
    let scope = Scope { namespace: Some("c".into()), name: Some("one".into()) };
    guards.push(
        watched(&clients, "greedy", &Interest::new(scope, Default::default(), Vec::new(), None)).unwrap(),
    );
    guards.push(watched(&clients, "other", &in_namespace("a")).unwrap());
    guards.push(watched(&clients, "other", &in_namespace("c")).unwrap());
    let refused = watched(&clients, "third", &in_namespace("d")).unwrap_err();
    assert!(refused.message.starts_with("all clients together"), "{}", refused.message);
    assert_eq!(clients.0.total.interests(), 3, "a rejected interest is not counted");
    guards.clear();
    assert_eq!(clients.0.total.interests(), 0);
    watched(&clients, "greedy", &in_namespace("c")).unwrap();
}

#[tokio::test(start_paused = true)]
async fn lagging_watches_wait_for_replay_permits() {
    let clients = for_three();
    let guard = |token| watched(&clients, token, &in_namespace("a")).unwrap();
    let (one, two, other, third) = (guard("slow"), guard("slow"), guard("other"), guard("third"));
    let permit = one.replay_limits().permit(4).await;
    assert!(two.replay_limits().permit(4).now_or_never().is_none(), "the per-client limit is 1");
    let of_other = other.replay_limits().permit(4).now_or_never().expect("another client gets a permit");
    assert!(third.replay_limits().permit(4).now_or_never().is_none(), "the global limit is 2");
    drop(of_other);
    assert!(third.replay_limits().permit(4).now_or_never().is_some());
    drop(permit);
    assert!(two.replay_limits().permit(4).now_or_never().is_some());
    let _of_many_shards =
        one.replay_limits().permit(64).now_or_never().expect("it takes all permits, and no more");
    assert!(other.replay_limits().permit(1).now_or_never().is_none());
}

#[tokio::test(start_paused = true)]
async fn a_replay_permit_returns_while_its_client_stalls_but_not_while_a_shard_is_slow() {
    let clients = for_three();
    let guard = || watched(&clients, "slow", &in_namespace("a")).unwrap();
    let (stalled, waiting) = (guard(), guard());
    let mut permit = stalled.replay_limits().permit(1).await;
    permit.start_sending();
    assert!(permit.resume(), "a prompt client keeps its turn");
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(waiting.replay_limits().permit(1).now_or_never().is_none());
    let sent = tokio::time::Instant::now();
    permit.start_sending();
    waiting.replay_limits().permit(1).await;
    assert_eq!((sent.elapsed().as_secs(), permit.resume()), (2, false));
}

#[tokio::test(start_paused = true)]
async fn initial_events_are_charged_like_lists() {
    let clients = ClientLimiter::new(LIMITS);
    let state = "/api/v1/pods?watch=1&resourceVersion=0";
    let request = TestRequest::by("greedy", state);
    for _ in 0..20 {
        assert_eq!(request.refused(&clients), None);
        request.guard(&clients).start_byte_charge().unwrap().add(500);
    }
    assert_eq!(request.refused(&clients), Some(1));
    let refused = |path| TestRequest::by("greedy", path).refused(&clients).is_some();
    assert!(refused("/api/v1/pods?watch=1&sendInitialEvents=true&resourceVersion=7"));
    assert!(refused("/api/v1/pods?watch=1") && refused(LIST));
    assert!(!refused(WATCH) && !refused("/api/v1/pods?watch=1&sendInitialEvents=false"));
    assert!(!refused("/api/v1/pods?watch=1&fieldSelector=metadata.name%3Da"));
}

#[tokio::test(start_paused = true)]
async fn without_limits_nothing_is_refused() {
    let clients = ClientLimiter::unlimited();
    let request = TestRequest::by("anybody", WATCH);
    assert_eq!(
        request.accepted_until_limited(&clients, |_| Outcome::RelayDenial(
            Pass::NoPermit,
            Box::new(Status::unauthorized())
        )),
        None
    );
    let guards: Vec<_> = (0..1_000).map(|_| open(&clients, &request)).collect();
    assert_eq!((guards.len(), clients.0.total.watches.in_flight()), (1_000, 0));
}

#[tokio::test(start_paused = true)]
async fn clients_with_nothing_in_flight_are_evicted() {
    let clients = ClientLimiter::new(ClientLimits::default());
    let _held = open(&clients, &TestRequest::by("lasting", WATCH));
    for number in 0..10 * MIN_SWEEP_SIZE {
        drop(open(&clients, &TestRequest::by(&format!("client-{number}"), WATCH)));
    }
    let open = clients.0.by_client.lock().clients.len();
    assert!(open <= 2 * MIN_SWEEP_SIZE, "{open} entries remain");
    assert_eq!(clients.0.total.watches.in_flight(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_text_of_open_requests_is_bounded_in_bytes() {
    let by_selector =
        |token: &str| TestRequest::by(token, &format!("{WATCH}&labelSelector={}a", "a,".repeat(3_500)));
    let by_audit_id = |token: &str| {
        let mut request = TestRequest::by(token, LIST);
        request.0.headers.insert("audit-id", "a".repeat(7_000).parse().unwrap());
        request
    };
    for long in [&by_selector as &dyn Fn(&str) -> TestRequest, &by_audit_id] {
        // A client has 4 KiB, and all together have 12 KiB.
        let clients = for_three();
        let first = open(&clients, &long("first"));
        assert!(long("first").refused(&clients).is_some());
        let _second = open(&clients, &long("second"));
        assert!(long("third").refused(&clients).is_some());
        drop(first);
        assert_eq!(long("first").refused(&clients), None);
    }
}
