//! Tests of the per-client and global concurrency limits.

use futures_util::{FutureExt, StreamExt};
use weir_core::GroupVersionResource;
use weir_core::interest::{Interest, Scope};

use super::*;

const FEW: AtOnce = AtOnce { lists: 2, bytes: 1_000, watches: 2, late: 1, interests: 2 };

fn few(of_all: AtOnce) -> Clients {
    Clients::new(ClientLimits { of_one: FEW, of_all, ..LIMITS })
}

/// Global limits that fit about three clients.
fn for_three() -> Clients {
    few(AtOnce { lists: 6, bytes: 3_000, watches: 6, late: 2, interests: 3 })
}

/// Admits a request and returns a response body that never ends.
fn open(clients: &Clients, asked: &Asked) -> ProxyBody {
    let body = ProxyBody::stream(futures_util::stream::pending());
    clients.admit(&asked.0, &asked.1).expect("the request is admitted").served(body)
}

#[tokio::test(start_paused = true)]
async fn the_per_client_limit_leaves_room_for_other_clients() {
    for path in [LIST, WATCH] {
        let clients = for_three();
        let (greedy, other) = (Asked::by("greedy", path), Asked::by("other", path));
        let mut held: Vec<_> = (0..2).map(|_| open(&clients, &greedy)).collect();
        assert_eq!(greedy.refused(&clients).map(|_| ()), Some(()), "{path}");
        let _others: Vec<_> = (0..2).map(|_| open(&clients, &other)).collect();
        held.pop();
        held.push(open(&clients, &greedy));
        let get = Asked::by("greedy", "/api/v1/namespaces/a/pods/b?resourceVersion=0");
        assert_eq!(get.refused(&clients), None, "one object is free");
        drop(held);
        assert_eq!(greedy.refused(&clients), None);
    }
}

#[tokio::test(start_paused = true)]
async fn the_global_limit_applies_to_all_clients_together() {
    let clients = for_three();
    let named = |number: usize| Asked::by(&format!("client-{number}"), LIST);
    let mut held: Vec<_> = (0..6).map(|number| open(&clients, &named(number))).collect();
    let waits: Vec<_> = (0..10).map(|_| named(9).refused(&clients).unwrap()).collect();
    assert!(waits.is_sorted() && waits[9] > waits[0], "retries are spread: {waits:?}");
    held.pop();
    assert_eq!(named(9).refused(&clients), None);
}

#[tokio::test(start_paused = true)]
async fn an_error_response_holds_no_permit() {
    let clients = for_three();
    let asked = Asked::by("patient", LIST);
    let errors: Vec<_> =
        (0..10).map(|_| asked.ends(&clients, asked.error(&Status::too_many_requests("busy", 1)))).collect();
    assert_eq!(asked.refused(&clients), None);
    drop(errors);
}

#[tokio::test(start_paused = true)]
async fn list_bytes_are_in_flight_until_the_next_poll() {
    let clients = for_three();
    let asked = Asked::by("slow", LIST);
    let piece = Ok(Segments::from(Bytes::from(vec![b' '; 1_200])));
    let stream = futures_util::stream::iter([piece]).chain(futures_util::stream::pending());
    let mut body = clients.admit(&asked.0, &asked.1).unwrap().served(ProxyBody::stream(stream));
    assert_eq!(asked.refused(&clients), None, "no bytes are in flight yet");
    body.frame().await.unwrap().unwrap();
    assert!(asked.refused(&clients).is_some());
    assert_eq!(Asked::by("other", LIST).refused(&clients), None);
    assert_eq!(Asked::by("slow", WATCH).refused(&clients), None, "watches are not lists");
    assert!(body.frame().now_or_never().is_none());
    assert_eq!(asked.refused(&clients), None, "the body was polled again");
    drop(body);
    let event = futures_util::stream::iter([Ok(Segments::from(Bytes::from(vec![b' '; 1_200])))]);
    let watch = Asked::by("slow", WATCH);
    let mut watch = clients.admit(&watch.0, &watch.1).unwrap().served(ProxyBody::stream(event));
    watch.frame().await.unwrap().unwrap();
    assert_eq!(clients.0.of_all.bytes(), 0, "watch events do not count as bytes in flight");
}

/// An interest in one namespace.
fn in_namespace(name: &str) -> Interest {
    let scope = Scope { namespace: Some(name.into()), name: None };
    Interest::new(scope, Default::default(), Vec::new(), None)
}

/// Admits a watch and registers its interest.
fn watched(clients: &Clients, token: &str, interest: &Interest) -> Result<Guest, Status> {
    let asked = Asked::by(token, WATCH);
    let guest = clients.admit(&asked.0, &asked.1)?;
    guest.watches(&asked.0, (&GroupVersionResource::new("", "v1", "pods"), interest))?;
    Ok(guest)
}

#[tokio::test(start_paused = true)]
async fn interests_are_counted_once_however_many_watch_them() {
    let wide = AtOnce { watches: 100, interests: 2, ..FEW };
    let all = AtOnce { watches: 100, interests: 3, ..FEW };
    let clients = Clients::new(ClientLimits { of_one: wide, of_all: all, ..LIMITS });
    let mut held = Vec::new();
    for name in ["a", "b", "a", "b"] {
        held.push(watched(&clients, "greedy", &in_namespace(name)).unwrap());
    }
    assert_eq!(watched(&clients, "greedy", &in_namespace("c")).unwrap_err().code, 429);
    let scope = Scope { namespace: Some("c".into()), name: Some("one".into()) };
    held.push(
        watched(&clients, "greedy", &Interest::new(scope, Default::default(), Vec::new(), None)).unwrap(),
    );
    held.push(watched(&clients, "other", &in_namespace("a")).unwrap());
    held.push(watched(&clients, "other", &in_namespace("c")).unwrap());
    let refused = watched(&clients, "third", &in_namespace("d")).unwrap_err();
    assert!(refused.message.starts_with("clients have"), "{}", refused.message);
    assert_eq!(clients.0.of_all.interests(), 3, "a rejected interest is not counted");
    held.clear();
    assert_eq!(clients.0.of_all.interests(), 0);
    watched(&clients, "greedy", &in_namespace("c")).unwrap();
}

#[tokio::test(start_paused = true)]
async fn lagging_watches_wait_for_replay_permits() {
    let clients = for_three();
    let guest = |token| watched(&clients, token, &in_namespace("a")).unwrap();
    let (one, two, other, third) = (guest("slow"), guest("slow"), guest("other"), guest("third"));
    let turn = one.late().await;
    assert!(two.late().now_or_never().is_none(), "the per-client limit is 1");
    let of_other = other.late().now_or_never().expect("another client gets a permit");
    assert!(third.late().now_or_never().is_none(), "the global limit is 2");
    drop(of_other);
    assert!(third.late().now_or_never().is_some());
    drop(turn);
    assert!(two.late().now_or_never().is_some());
}

#[tokio::test(start_paused = true)]
async fn initial_events_are_charged_like_lists() {
    let clients = Clients::new(LIMITS);
    let state = "/api/v1/pods?watch=1&resourceVersion=0";
    let asked = Asked::by("greedy", state);
    for _ in 0..20 {
        assert_eq!(asked.refused(&clients), None);
        asked.guest(&clients).bill().add(500);
    }
    assert_eq!(asked.refused(&clients), Some(1));
    let refused = |path| Asked::by("greedy", path).refused(&clients).is_some();
    assert!(refused("/api/v1/pods?watch=1&sendInitialEvents=true&resourceVersion=7"));
    assert!(refused("/api/v1/pods?watch=1") && refused(LIST));
    assert!(!refused(WATCH) && !refused("/api/v1/pods?watch=1&sendInitialEvents=false"));
    assert!(!refused("/api/v1/pods?watch=1&fieldSelector=metadata.name%3Da"));
}

#[tokio::test(start_paused = true)]
async fn without_limits_nothing_is_refused() {
    let clients = Clients::unlimited();
    let asked = Asked::by("anybody", WATCH);
    assert_eq!(asked.bears(&clients, |_| Outcome::Refusal), None);
    let held: Vec<_> = (0..1_000).map(|_| open(&clients, &asked)).collect();
    assert_eq!((held.len(), clients.0.of_all.watches()), (1_000, 0));
}

#[tokio::test(start_paused = true)]
async fn clients_with_nothing_in_flight_are_evicted() {
    let clients = Clients::new(ClientLimits::default());
    let _held = open(&clients, &Asked::by("lasting", WATCH));
    for number in 0..10 * SWEEP_AT {
        drop(open(&clients, &Asked::by(&format!("client-{number}"), WATCH)));
    }
    let open = clients.0.state.lock().open.len();
    assert!(open <= 2 * SWEEP_AT, "{open} entries remain");
    assert_eq!(clients.0.of_all.watches(), 1);
}
