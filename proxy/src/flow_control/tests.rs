//! Tests of the per-client rate limits, under paused time.

mod in_flight;
mod users;

use std::net::Ipv4Addr;
use std::time::Duration;

use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::request::Parts;
use http::{Request, Response};
use http_body_util::BodyExt;
use weir_core::Status;

use super::clients::identity_of;
use super::usage::MIN_SWEEP_SIZE;
use super::*;
use crate::handler::outcome::Outcome;
use crate::pass::Pass;
use crate::passthrough::PeerAddress;
use crate::response::body::{ProxyBody, Segments};
use crate::response::status;

const LIMITS: ClientLimits = ClientLimits {
    rejections: RateLimit { per_second: 10, burst: 50 },
    list_bytes: RateLimit { per_second: 100, burst: 10_000 },
    large_list_bytes: 500,
    time_slices: 1,
    cpu_time: RateLimit { per_second: 1, burst: 1 },
    per_client: InFlightLimits {
        lists: 100,
        bytes: 1 << 20,
        watches: 100,
        lagging_watches: 1,
        interests: 100,
    },
    total: InFlightLimits { lists: 200, bytes: 1 << 20, watches: 200, lagging_watches: 1, interests: 200 },
};

const WATCH: &str = "/api/v1/pods?watch=1&resourceVersion=1";
const LIST: &str = "/api/v1/pods?resourceVersion=0";

/// A parsed request from a client.
struct TestRequest(Parts, ReadRequest);

impl TestRequest {
    fn by(token: &str, path: &str) -> Self {
        let authorization = format!("Bearer {token}");
        let request = Request::builder().uri(path).header(AUTHORIZATION, authorization);
        Self::of(request.body(()).unwrap())
    }

    fn from(address: [u8; 4], path: &str) -> Self {
        let mut request = Request::builder().uri(path).body(()).unwrap();
        request.extensions_mut().insert(PeerAddress(Ipv4Addr::from(address).into()));
        Self::of(request)
    }

    fn of(request: Request<()>) -> Self {
        let (parts, ()) = request.into_parts();
        let read = ReadRequest::parse(&parts, false).unwrap();
        Self(parts, read)
    }

    /// The Retry-After in seconds, if the request is rejected.
    fn refused(&self, clients: &ClientLimiter) -> Option<u32> {
        let Self(parts, request) = self;
        let status = Status::from(clients.admit(parts, request).err()?);
        assert_eq!(status.code, 429);
        Some(status.retry_after_seconds().expect("Retry-After is set"))
    }

    /// A request guard, even if the client is over its rate limit, as for a request already in flight.
    fn guard(&self, clients: &ClientLimiter) -> RequestGuard {
        let Self(parts, request) = self;
        clients.acquire(parts, request, identity_of(parts).credential, &LIMITS).unwrap()
    }

    fn finish(&self, clients: &ClientLimiter, outcome: Outcome) -> Outcome {
        let guard = self.guard(clients);
        outcome.charge(&self.1, &guard);
        match outcome {
            Outcome::Respond(response) => {
                Outcome::Respond(Box::new(response.map(|body| body.with_request_guard(guard))))
            }
            outcome => outcome,
        }
    }

    /// The number of requests with this outcome before the client is rejected. `None` if 100 are accepted.
    fn accepted_until_limited(
        &self,
        clients: &ClientLimiter,
        outcome: impl Fn(&Self) -> Outcome,
    ) -> Option<usize> {
        (0..100).find(|_| {
            let is_refused = self.refused(clients).is_some();
            drop(self.finish(clients, outcome(self)));
            is_refused
        })
    }

    fn error(&self, status: &Status) -> Outcome {
        Outcome::Respond(Box::new(status::error_response(&self.0, status)))
    }

    /// The in-flight body of a list of `bytes` bytes in two chunks.
    fn list(&self, clients: &ClientLimiter, bytes: usize) -> ProxyBody {
        let chunks =
            [bytes / 2, bytes - bytes / 2].map(|length| Ok(Segments::from(Bytes::from(vec![b' '; length]))));
        let body = ProxyBody::stream(futures_util::stream::iter(chunks));
        let Outcome::Respond(response) =
            self.finish(clients, Outcome::Respond(Box::new(Response::new(body))))
        else {
            panic!("the outcome is a response")
        };
        response.into_body()
    }
}

fn too_old() -> Status {
    Status::list_too_old()
}

#[tokio::test(start_paused = true)]
async fn too_many_rejections_throttle_only_that_client() {
    let clients = ClientLimiter::new(LIMITS);
    let (broken, other) = (TestRequest::by("broken", WATCH), TestRequest::by("other", WATCH));
    assert_eq!(broken.accepted_until_limited(&clients, |request| request.error(&too_old())), Some(50));
    for _ in 0..50 {
        drop(broken.finish(&clients, broken.error(&too_old())));
    }
    assert_eq!(broken.refused(&clients), Some(6), "in-flight requests count too");
    assert!(TestRequest::by("broken", LIST).refused(&clients).is_some(), "all reads are throttled");
    assert_eq!(other.refused(&clients), None);
    tokio::time::advance(Duration::from_millis(5_200)).await;
    assert_eq!(broken.refused(&clients), None);
    drop(broken.finish(&clients, broken.error(&too_old())));
    assert_eq!(broken.refused(&clients), Some(1), "one request at a time is admitted");
}

#[tokio::test(start_paused = true)]
async fn server_side_failures_do_not_count_against_a_client() {
    let clients = ClientLimiter::new(LIMITS);
    let busy = [
        Status::too_many_requests("busy", 1),
        Status::service_unavailable("away", 1),
        Status::timeout("slow", 1),
        Status::unclassified("broken"),
    ];
    let request = TestRequest::by("patient", WATCH);
    for status in busy {
        assert_eq!(
            request.accepted_until_limited(&clients, |request| request.error(&status)),
            None,
            "{status:?}"
        );
    }
    let passed = [Pass::Loading, Pass::Freshness, Pass::NoPermit, Pass::Encoding];
    for reason in passed {
        assert_eq!(request.accepted_until_limited(&clients, |_| Outcome::pass(reason)), None, "{reason:?}");
    }
    let old = TestRequest::by("patient", "/api/v1/pods?resourceVersion=1&resourceVersionMatch=Exact");
    assert_eq!(old.accepted_until_limited(&clients, |_| Outcome::pass(Pass::TooOld)), None);
    assert!(clients.0.rates.clients.lock().is_empty(), "the client was never charged");
}

#[tokio::test(start_paused = true)]
async fn all_watches_of_a_client_may_expire_once_before_they_count_as_refusals() {
    let expired: [fn(&TestRequest) -> Outcome; 2] = [
        |_| Outcome::Respond(Box::new(Response::new(ProxyBody::full("an error")))),
        |_| Outcome::pass(Pass::TooOld),
    ];
    for (index, expired) in expired.into_iter().enumerate() {
        let clients = ClientLimiter::new(LIMITS);
        let fleet = TestRequest::by("fleet", WATCH);
        assert_eq!(
            fleet.accepted_until_limited(&clients, expired),
            None,
            "{index}: its limit of 100 watches"
        );
        assert_eq!(TestRequest::by("fleet", LIST).refused(&clients), None, "{index}: it can relist");
        assert_eq!(fleet.accepted_until_limited(&clients, expired), Some(50), "{index}: a loop is stopped");
    }
}

#[tokio::test(start_paused = true)]
async fn a_rejected_watch_counts_immediately() {
    let outcome: [fn(&TestRequest) -> Outcome; 2] = [
        |_| Outcome::RelayDenial(Pass::NoPermit, Box::new(Status::unauthorized())),
        |request| request.error(&Status::bad_request("what?")),
    ];
    for (index, outcome) in outcome.into_iter().enumerate() {
        let clients = ClientLimiter::new(LIMITS);
        assert_eq!(
            TestRequest::by("broken", WATCH).accepted_until_limited(&clients, outcome),
            Some(50),
            "{index}"
        );
    }
    let clients = ClientLimiter::new(LIMITS);
    let over = |_: &TestRequest| Outcome::Respond(Box::new(Response::new(ProxyBody::Full(None))));
    assert_eq!(
        TestRequest::by("brief", WATCH).accepted_until_limited(&clients, over),
        None,
        "a zero-length watch is not a rejection"
    );
}

#[tokio::test(start_paused = true)]
async fn an_unauthenticated_client_is_keyed_by_address() {
    let clients = ClientLimiter::new(LIMITS);
    let (broken, other) = (TestRequest::from([10, 0, 0, 1], WATCH), TestRequest::from([10, 0, 0, 2], WATCH));
    assert_eq!(
        broken.accepted_until_limited(&clients, |_| Outcome::RelayDenial(
            Pass::NoPermit,
            Box::new(Status::unauthorized())
        )),
        Some(50)
    );
    assert_eq!(other.refused(&clients), None);
    let mut credible = TestRequest::by("credible", WATCH);
    credible.0.extensions.insert(PeerAddress(Ipv4Addr::new(10, 0, 0, 1).into()));
    assert_eq!(credible.refused(&clients), None, "a client with a token is keyed by the token");
}

#[tokio::test(start_paused = true)]
async fn large_lists_are_charged_and_small_ones_and_pages_are_free() {
    let clients = ClientLimiter::new(LIMITS);
    let request = TestRequest::by("greedy", LIST);
    for _ in 0..1_000 {
        request.list(&clients, 499).collect().await.unwrap();
    }
    assert_eq!(request.refused(&clients), None, "small ones are not counted");
    for _ in 0..20 {
        assert_eq!(request.refused(&clients), None);
        request.list(&clients, 500).collect().await.unwrap();
    }
    assert_eq!(request.refused(&clients), Some(1));
    assert_eq!(TestRequest::by("greedy", WATCH).refused(&clients), None);
    assert_eq!(TestRequest::by("greedy", "/api/v1/pods?limit=500").refused(&clients), None);
    assert_eq!(TestRequest::by("greedy", "/api/v1/pods/a?resourceVersion=0").refused(&clients), None);
    assert!(
        TestRequest::by("greedy", "/api/v1/pods?limit=500&resourceVersion=0").refused(&clients).is_some()
    );
    assert_eq!(TestRequest::by("modest", LIST).refused(&clients), None);
    request.list(&clients, 1_000).collect().await.unwrap();
    assert_eq!(request.refused(&clients), Some(11), "the time to refill the bucket");
    tokio::time::advance(Duration::from_secs(11)).await;
    assert_eq!(request.refused(&clients), None);
}

#[tokio::test(start_paused = true)]
async fn aborted_lists_cost_the_bytes_sent_and_concurrent_lists_reserve_theirs() {
    let clients = ClientLimiter::new(LIMITS);
    let request = TestRequest::by("greedy", LIST);
    let mut broken = request.list(&clients, 1_000);
    broken.frame().await.unwrap().unwrap();
    drop(broken);
    // 9,500 bytes remain, and each further list reserves 500.
    let mut open = Vec::new();
    while request.refused(&clients).is_none() {
        open.push(request.list(&clients, 600));
    }
    assert_eq!(open.len(), 19);
    open.truncate(10);
    assert_eq!(request.refused(&clients), None, "unsent bytes are refunded");
    for list in open {
        list.collect().await.unwrap();
    }
    // 10,000 − 500 − 10 × 600 bytes remain.
    let mut more = Vec::new();
    while request.refused(&clients).is_none() {
        more.push(request.list(&clients, 600));
    }
    assert_eq!(more.len(), 6);
}

#[tokio::test]
async fn a_token_is_one_client_however_its_header_is_written() {
    let [one, same, other] = ["Bearer t", "bEARER t more", "Bearer u"].map(|value| {
        identity_of(&Request::get(LIST).header(AUTHORIZATION, value).body(()).unwrap().into_parts().0)
            .credential
    });
    assert!(one == same && one != other);
}
