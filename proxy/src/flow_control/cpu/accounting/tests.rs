//! Tests of how the connections of several clients are scheduled.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use http::header::AUTHORIZATION;
use http::request::Parts;
use http::{Request, StatusCode};
use tokio::task::JoinSet;

use super::*;
use crate::flow_control::cpu::scheduler::{ACTIVE_PERIOD, HEAVY_PERIOD};
use crate::flow_control::{ClientLimiter, RateLimit};

const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);
/// More CPU time than any test uses.
const PLENTY: Duration = Duration::from_secs(3_600);

impl ConnectionClient {
    /// Runs a future in the time slices of a client that stays light.
    fn work<'a, T: Send + 'a>(&self, future: impl Future<Output = T> + Send + 'a) -> BoxFuture<'a, T> {
        let work = self.begin_work();
        self.deliver(future.inspect(move |_| drop(work)))
    }

    /// Like [`Self::work`], for a connection whose watches have caught up.
    fn deliver<'a, T: Send + 'a>(&self, future: impl Future<Output = T> + Send + 'a) -> BoxFuture<'a, T> {
        let mut polls =
            ChargedFuture { future: Box::pin(future), connection: self.clone(), needs_slices: true };
        Box::pin(async move { polls.run_while(ClientWeight::Light).await.expect("it is light") })
    }

    /// Whether a guard of the connection is held.
    pub(crate) fn has_work(&self) -> bool {
        self.client.lock().has_work()
    }

    /// Whether the current poll is charged to the user although no guard may be left.
    pub(crate) fn has_new_work(&self) -> bool {
        self.client.lock().has_new_work
    }

    /// Charges a poll that takes `time`, and returns whether the client is heavy then. Polls take no simulated time.
    fn is_heavy_after(&self, time: Duration, poll: impl FnOnce()) -> bool {
        let (scheduler, had_work) = (self.scheduler().expect("limits"), self.has_work());
        poll();
        self.client.lock().charge(&scheduler, had_work, time);
        scheduler.is_heavy()
    }

    fn spend(&self, time: Duration) {
        self.scheduler().expect("limits").spend(time);
    }
}

/// The headers of a request on `connection`.
fn request(token: &str, connection: &ConnectionClient) -> Parts {
    let request =
        Request::builder().header(AUTHORIZATION, format!("Bearer {token}")).extension(connection.clone());
    request.body(()).unwrap().into_parts().0
}

fn clients(time_slices: usize) -> ClientLimiter {
    let micros = PLENTY.as_micros() as u64;
    let cpu_time = RateLimit { per_second: micros, burst: micros };
    ClientLimiter::new(ClientLimits { time_slices, cpu_time, ..ClientLimits::default() })
}

/// Simulates a successful request by the client with `token`.
fn send_request(clients: &ClientLimiter, token: &str, connection: &ConnectionClient) {
    let mut request = request(token, connection);
    clients.identify(&mut request);
    if let Some(attribution) = Attribution::of(&request) {
        attribution.confirm(None, ResponseSource::Mirror, StatusCode::OK);
    }
}

/// A new connection that is attributed to the client with `token`.
fn connection(clients: &ClientLimiter, token: &str) -> ConnectionClient {
    let connection = clients.cpu().connect(ADDRESS);
    send_request(clients, token, &connection);
    connection
}

/// Whether `other` gets a time slice while `one` holds one.
fn run_concurrently(one: &ConnectionClient, other: &ConnectionClient) -> bool {
    one.work(async { other.work(async {}).now_or_never().is_some() })
        .now_or_never()
        .expect("a time slice is free")
}

#[tokio::test(start_paused = true)]
async fn a_clients_connections_share_time_slices_while_others_are_active() {
    let clients = clients(1);
    let [one, two] = [(); 2].map(|()| connection(&clients, "noisy"));
    tokio::time::advance(ACTIVE_PERIOD).await;
    send_request(&clients, "noisy", &one);
    assert!(run_concurrently(&one, &two), "a lone client is not limited");
    let other = connection(&clients, "other");
    assert!(!run_concurrently(&one, &two));
    assert!(run_concurrently(&one, &other) && run_concurrently(&other, &one));
    send_request(&clients, "other", &two);
    assert!(run_concurrently(&one, &two), "the connection changed clients");
    tokio::time::advance(ACTIVE_PERIOD).await;
    send_request(&clients, "other", &two);
    assert!(run_concurrently(&two, &other), "it is alone again");
    assert!(!run_concurrently(&one, &one.clone()), "an inactive client is still limited");
}

#[tokio::test(start_paused = true)]
async fn without_limits_no_connection_waits() {
    let clients = ClientLimiter::unlimited();
    let [one, two, _other] = ["noisy", "noisy", "other"].map(|token| connection(&clients, token));
    assert!(run_concurrently(&one, &two));
}

#[tokio::test(start_paused = true)]
async fn waiters_are_woken_in_order_and_a_dropped_one_wakes_the_next() {
    let clients = clients(1);
    let [one, two, three, four] = [(); 4].map(|()| connection(&clients, "noisy"));
    let _other = connection(&clients, "other");
    let (called, work) = (AtomicUsize::new(0), |connection: &ConnectionClient| connection.work(async {}));
    let (mut second, mut third, mut fourth) = (work(&two), work(&three), work(&four));
    one.work(async {
        assert!((&mut second).now_or_never().is_none());
        assert!((&mut third).now_or_never().is_none() && (&mut fourth).now_or_never().is_none());
    })
    .now_or_never()
    .expect("a time slice is free");
    assert!((&mut third).now_or_never().is_none(), "the second is ahead in the queue");
    let last = async {
        fourth.await;
        called.fetch_add(1, Ordering::Relaxed);
    };
    let first = async {
        tokio::task::yield_now().await;
        assert_eq!(called.load(Ordering::Relaxed), 0, "two waiters are ahead");
        drop(second);
        third.await;
    };
    tokio::join!(last, first);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn concurrency_stays_within_the_limit_and_all_work_completes() {
    const SLICES: usize = 2;
    let clients = clients(SLICES);
    let _other = connection(&clients, "other");
    let (now, peak) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let mut tasks = JoinSet::new();
    for number in 0..200 {
        let (connection, other) = (connection(&clients, "noisy"), clients.cpu().connect(ADDRESS));
        let (clients, now, peak) = (clients.clone(), now.clone(), peak.clone());
        let mut left = 100;
        let work = poll_fn(move |context| {
            peak.fetch_max(now.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
            send_request(&clients, "other", &other);
            send_request(&clients, "noisy", &other);
            left -= 1;
            context.waker().wake_by_ref();
            now.fetch_sub(1, Ordering::SeqCst);
            if left == 0 { Poll::Ready(()) } else { Poll::Pending }
        });
        let work = connection.work(work);
        tasks.spawn(async move {
            if number % 10 == 0 {
                // A connection that closes while it waits.
                let _ = futures_util::future::select(work, Box::pin(tokio::task::yield_now())).await;
            } else {
                work.await;
            }
        });
    }
    let all = tasks.join_all();
    tokio::time::timeout(Duration::from_secs(60), all).await.expect("all tasks complete");
    assert!((1..=SLICES).contains(&peak.load(Ordering::SeqCst)), "{peak:?}");
}

fn is_in_background() -> bool {
    std::thread::current().name() == Some("background")
}

#[tokio::test(start_paused = true)]
async fn only_a_heavy_clients_connections_run_in_the_background() {
    let clients = clients(1);
    let [one, two, other] = ["noisy", "noisy", "other"].map(|token| connection(&clients, token));
    one.spend(2 * PLENTY);
    assert!(!other.serve(Box::pin(async { is_in_background() })).await, "another client");
    let work = async {
        let mut begun = JoinSet::new();
        begun.spawn(async { is_in_background() });
        assert_eq!(begun.join_all().await, [false], "spawned tasks use the main runtime");
        assert!(is_in_background(), "another connection of the same client");
        tokio::time::sleep(HEAVY_PERIOD).await;
        tokio::task::yield_now().await;
        assert!(!is_in_background(), "the client is light again");
    };
    two.serve(Box::pin(work)).await;
}

#[tokio::test(start_paused = true)]
async fn made_up_tokens_get_no_time_slices() {
    let clients = clients(1);
    let tries = |token, connection: &ConnectionClient, status| {
        let mut request = request(token, connection);
        clients.identify(&mut request);
        Attribution::of(&request).unwrap().confirm(None, ResponseSource::Upstream, status);
    };
    let [one, two] = [(); 2].map(|()| clients.cpu().connect(ADDRESS));
    tries("made", &one, StatusCode::UNAUTHORIZED);
    tries("up", &two, StatusCode::UNAUTHORIZED);
    assert!(!run_concurrently(&one, &two), "both connections belong to the address");
    tries("noisy", &one, StatusCode::OK);
    tries("overlooked", &one, StatusCode::OK);
    assert!(run_concurrently(&one, &two) && !run_concurrently(&one, &connection(&clients, "noisy")));
}

#[tokio::test(start_paused = true)]
async fn heaviness_applies_to_new_connections_and_pending_requests_unless_alone() {
    let clients = clients(1);
    connection(&clients, "noisy").spend(2 * PLENTY);
    let waiting = || tokio::task::yield_now().map(|()| is_in_background()).boxed();
    assert!(!connection(&clients, "noisy").run_handler(waiting()).await);
    connection(&clients, "other");
    assert!(connection(&clients, "noisy").run_handler(waiting()).await);
}

#[tokio::test]
async fn background_work_is_aborted_with_its_caller() {
    let clients = clients(1);
    let (noisy, (held, gone)) = (connection(&clients, "noisy"), tokio::sync::oneshot::channel::<()>());
    connection(&clients, "other");
    noisy.spend(2 * PLENTY);
    let endless = std::future::pending().map(move |()| drop(held));
    assert!(noisy.serve(Box::pin(endless)).now_or_never().is_none());
    tokio::time::timeout(Duration::from_secs(60), gone).await.expect("it is dropped").unwrap_err();
}

#[tokio::test]
async fn a_success_that_may_owe_nothing_to_the_token_attributes_no_connection() {
    let clients = clients(1);
    let mut request = request("invented", &clients.cpu().connect(ADDRESS));
    clients.identify(&mut request);
    assert!(Attribution::of(&request).is_some());
    let mut options = request.clone();
    options.method = Method::OPTIONS;
    assert!(Attribution::of(&options).is_none());
    let protocols = "v4, base64url.bearer.authorization.k8s.io.Ym9i".parse().unwrap();
    request.headers.insert("sec-websocket-protocol", protocols);
    assert!(Attribution::of(&request).is_none());
}

#[tokio::test(start_paused = true)]
async fn the_tokens_of_a_user_share_time_slices_unless_they_write_a_lease() {
    let clients = clients(1);
    let fleet = User::named("fleet");
    let send = |token: &str, connection: &ConnectionClient, method: Method, source| {
        let mut request = request(token, connection);
        request.method = method;
        request.uri = "/apis/coordination.k8s.io/v1/namespaces/a/leases/b".parse().unwrap();
        request.extensions.insert(fleet);
        clients.identify(&mut request);
        Attribution::of(&request).unwrap().confirm(Some(fleet), source, StatusCode::OK);
    };
    // The first request of each came before its user was known.
    let [one, two] = ["one", "two"].map(|token| connection(&clients, token));
    tokio::time::advance(ACTIVE_PERIOD).await;
    send("one", &one, Method::GET, ResponseSource::Mirror);
    send("two", &two, Method::GET, ResponseSource::Upstream);
    assert!(run_concurrently(&one, &two), "a lone fleet is not limited");
    let other = connection(&clients, "other");
    assert!(!run_concurrently(&one, &two) && run_concurrently(&one, &other));
    send("two", &two, Method::PUT, ResponseSource::Upstream);
    send("two", &two, Method::GET, ResponseSource::Mirror);
    assert!(run_concurrently(&one, &two), "the leader does not wait for its fleet");
    tokio::time::advance(ACTIVE_PERIOD).await;
    send("two", &two, Method::PUT, ResponseSource::Upstream);
    assert!(run_concurrently(&two, &two.clone()), "a lone leader is not limited");
}

/// The connections of a user with a token for each, beside another active client.
fn fleet<const SIZE: usize>(clients: &ClientLimiter) -> [ConnectionClient; SIZE] {
    let user = User::named("fleet");
    let fleet = std::array::from_fn(|number| {
        let connection = clients.cpu().connect(ADDRESS);
        let mut request = request(&format!("pod-{number}"), &connection);
        clients.identify(&mut request);
        Attribution::of(&request).unwrap().confirm(Some(user), ResponseSource::Mirror, StatusCode::OK);
        connection
    });
    connection(clients, "other");
    fleet
}

#[tokio::test(start_paused = true)]
async fn a_fleet_that_only_receives_events_is_neither_queued_nor_heavy() {
    let fleet: [_; 10] = fleet(&clients(1));
    assert!(fleet.iter().all(|node| !node.is_heavy_after(PLENTY / 2, || ())));
    let [one, two, ..] = &fleet;
    assert!(!run_concurrently(one, two), "its requests share a time slice");
    let is_delivered = one.work(async { two.deliver(async {}).now_or_never().is_some() });
    assert_eq!(is_delivered.now_or_never(), Some(true));
}

#[tokio::test(start_paused = true)]
async fn a_fleet_is_heavy_by_its_requests_even_if_each_ends_within_one_poll() {
    let time = PLENTY * 2 / 5;
    let short = fleet(&clients(1)).map(|node| node.is_heavy_after(time, || drop(node.begin_work())));
    assert_eq!(short, [false, false, true]);
    let long = fleet(&clients(1)).map(|node| {
        let work = node.begin_work();
        node.is_heavy_after(Duration::ZERO, || ());
        node.is_heavy_after(time, || drop(work))
    });
    assert_eq!(long, [false, false, true]);
}

#[tokio::test(start_paused = true)]
async fn events_beyond_the_rate_of_one_credential_are_charged_to_its_user() {
    let [node] = fleet(&clients(1));
    assert_eq!(
        [(); 5].map(|()| node.is_heavy_after(PLENTY * 2 / 5, || ())),
        [false, false, false, false, true]
    );
}
