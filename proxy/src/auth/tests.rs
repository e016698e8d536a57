//! The authorizer against a scripted apiserver that refuses, fails or hangs.

use std::collections::HashSet;
use std::convert::Infallible;
use std::future::poll_fn;
use std::num::NonZeroU32;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;
use tokio::sync::watch;
use weir_core::ObjectKey;
use weir_core::query::Query;
use weir_daemon::Lifecycle;
use weir_upstream::{Origin, UpstreamOptions};

use super::audit_policy::DefaultAudit;
use super::grants::{RbacChange, Subject};
use super::identity::bound_token;
use super::local::Input;
use super::local::pods::Pod;
use super::local::rbac::RbacKind;
use super::*;

const ALLOWED: Script = Script::Respond(201, r#"{"status":{"allowed":true,"userInfo":{"username":"bob"}}}"#);

/// Only ends a test that would hang.
const DEADLINE: Duration = Duration::from_secs(30);

/// How the apiserver treats requests.
#[derive(Clone, Copy, Debug)]
enum Script {
    Respond(u16, &'static str),
    /// Probes get a response, reviews wait for another script.
    DelayReviews,
    /// Every request waits for another script.
    Hang,
}

#[derive(Clone)]
struct Apiserver {
    script: watch::Sender<Script>,
    reviews: watch::Sender<usize>,
    probes: watch::Sender<usize>,
}

impl Apiserver {
    /// Returns it with an authorizer that reviews every request and re-checks watches without delay.
    async fn start(lifecycle: &Lifecycle, upstream_authorizers: UpstreamAuthorizers) -> (Self, Authorizer) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let urls = vec![format!("http://{}", listener.local_addr().unwrap()).parse().unwrap()];
        let server = Self {
            script: watch::Sender::new(ALLOWED),
            reviews: watch::Sender::new(0),
            probes: watch::Sender::new(0),
        };
        lifecycle.spawn("apiserver", server.clone().accept(listener, lifecycle.clone()));
        let upstream = Upstream::load(UpstreamOptions::new(Origin::Nothing, urls), lifecycle).await.unwrap();
        let options = AuthorizerOptions {
            upstream_authorizers,
            decisions: DecisionLimits { allowed: Duration::ZERO, ..DecisionLimits::default() },
            rechecks: RecheckLimits { interval: Duration::ZERO, ..RecheckLimits::default() },
            audit_policy: AuditPolicy { default: DefaultAudit::All, ..AuditPolicy::default() },
            ..AuthorizerOptions::default()
        };
        (server, Authorizer::new(upstream, options))
    }

    async fn accept(self, listener: TcpListener, lifecycle: Lifecycle) {
        while let Ok((stream, _)) = listener.accept().await {
            let server = self.clone();
            lifecycle.spawn("apiserver connection", async move {
                let service = service_fn(|request| server.clone().respond(request));
                let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
            });
        }
    }

    async fn respond(self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
        let is_probe = request.uri().path() == "/livez";
        let counter = if is_probe { &self.probes } else { &self.reviews };
        counter.send_modify(|count| *count += 1);
        let mut scripts = self.script.subscribe();
        loop {
            let script = *scripts.borrow_and_update();
            let (status, body) = match script {
                Script::Respond(status, body) => (status, body),
                Script::DelayReviews if is_probe => (200, "ok"),
                Script::DelayReviews | Script::Hang => {
                    scripts.changed().await.unwrap();
                    continue;
                }
            };
            return Ok(Response::builder().status(status).body(body.into()).unwrap());
        }
    }
}

async fn wait_for_more(counter: &watch::Sender<usize>, more: usize) {
    let target = *counter.borrow() + more;
    let mut counts = counter.subscribe();
    let reached = tokio::time::timeout(DEADLINE, counts.wait_for(|count| *count >= target)).await;
    assert!(reached.is_ok(), "timed out waiting for requests");
}

fn watch_pods() -> RequestInfo {
    RequestInfo::parse("GET", "/api/v1/pods", &Query::parse("watch=1")).unwrap()
}

async fn authorize(authorizer: &Authorizer) -> Result<Permit, NoPermit> {
    let request = Request::builder().header("authorization", "Bearer bob").body(()).unwrap();
    authorizer.authorize(&request.into_parts().0, &watch_pods(), &SlowReview::never()).await
}

async fn revoked(grant: &mut WatchGrant) {
    poll_fn(|context| grant.poll_revoked(context)).await;
}

#[tokio::test]
async fn a_permit_from_before_a_401_opens_no_watch() {
    let lifecycle = Lifecycle::new();
    let (server, authorizer) = Apiserver::start(&lifecycle, UpstreamAuthorizers::None).await;
    let before = authorize(&authorizer).await.unwrap();
    server.script.send_replace(Script::Respond(401, "{}"));
    assert_eq!(authorize(&authorizer).await.unwrap_err(), NoPermit::Denied);
    let mut grant = authorizer.watch_grant(&before, &watch_pods());
    assert!(revoked(&mut grant).now_or_never().is_some());
    assert_eq!(authorizer.grants.counts().watches, 0);

    let after = Permit { allowed_at: Instant::now() + Duration::from_millis(1), ..before };
    assert!(revoked(&mut authorizer.watch_grant(&after, &watch_pods())).now_or_never().is_none());
}

#[tokio::test]
async fn a_watch_outlives_a_failing_webhook_until_an_rbac_change_affects_it() {
    let lifecycle = Lifecycle::new();
    let (server, authorizer) = Apiserver::start(&lifecycle, UpstreamAuthorizers::None).await;
    let mut grant = authorizer.watch_grant(&authorize(&authorizer).await.unwrap(), &watch_pods());
    server.script.send_replace(Script::Respond(201, r#"{"status":{"evaluationError":"webhook: 503"}}"#));
    lifecycle.spawn("rechecks", Rechecks::new(authorizer.clone(), NonZeroU32::new(1_000).unwrap()).run());
    wait_for_more(&server.reviews, 5).await;
    assert!(revoked(&mut grant).now_or_never().is_none());
    let change = RbacChange { subjects: HashSet::from([Subject::User("bob".into())]), namespace: None };
    authorizer.grants.on_rbac_change(&change, Instant::now());
    tokio::time::timeout(DEADLINE, revoked(&mut grant)).await.expect("the watch ends");
}

#[tokio::test]
async fn a_cached_decision_and_identity_are_used_when_the_apiserver_hangs() {
    let lifecycle = Lifecycle::new();
    let (server, authorizer) = Apiserver::start(&lifecycle, UpstreamAuthorizers::None).await;
    let permit = authorize(&authorizer).await.unwrap();
    authorizer.user_of(&permit, Duration::MAX).await.unwrap();
    authorizer.identities.expire(authorizer.decisions.caller_key(&permit.caller)).await;
    server.script.send_replace(Script::Hang);
    let cached = authorize(&authorizer).await.unwrap();
    assert_eq!(authorizer.user_of(&cached, Duration::MAX).await.unwrap().username, "bob");
    assert_eq!(authorizer.decision_metrics.get(DecisionSource::Grace), 1);
    assert_eq!(*server.reviews.borrow(), 4, "both reviews were given up before their first timeout");
}

#[tokio::test]
async fn a_cached_decision_is_not_used_when_only_the_review_is_slow() {
    let lifecycle = Lifecycle::new();
    let (server, authorizer) = Apiserver::start(&lifecycle, UpstreamAuthorizers::None).await;
    authorize(&authorizer).await.unwrap();
    server.script.send_replace(Script::DelayReviews);
    let deny = async {
        wait_for_more(&server.probes, 3).await;
        server.script.send_replace(Script::Respond(201, r#"{"status":{"allowed":false}}"#));
    };
    let (result, ()) = tokio::join!(authorize(&authorizer), deny);
    assert_eq!(result.unwrap_err(), NoPermit::Denied);
}

#[tokio::test]
async fn a_cached_decision_is_used_after_an_error_of_a_gateway_but_not_of_the_apiserver() {
    for (body, expected) in
        [("no healthy upstream", None), (r#"{"kind":"Status"}"#, Some(NoPermit::Undecided))]
    {
        let lifecycle = Lifecycle::new();
        let (server, authorizer) = Apiserver::start(&lifecycle, UpstreamAuthorizers::None).await;
        authorize(&authorizer).await.unwrap();
        server.script.send_replace(Script::Respond(503, body));
        assert_eq!(authorize(&authorizer).await.err(), expected, "{body}");
    }
}

#[tokio::test]
async fn the_grace_of_an_outage_ends_with_the_token_or_a_revocation_that_weir_has_seen() {
    fn add_and_delete(authorizer: &Authorizer, input: Input, json: &str) {
        authorizer.local.set(input, serde_json::from_str(json).unwrap(), Instant::now());
        authorizer.local.delete(input, &ObjectKey::new("", "gone"), Instant::now());
    }
    fn delete_pod(authorizer: &Authorizer, uid: &str) {
        let pod = Pod::from_json(format!(r#"{{"metadata":{{"uid":"{uid}"}},"spec":{{}}}}"#).as_bytes());
        authorizer.local.update_pod(&ObjectKey::new("harbor", "crane"), pod, false, Instant::now());
    }
    const ACCOUNT: &str = r#"{"metadata":{"name":"gone","uid":"a1"}}"#;
    const BINDING: &str = r#"{"metadata":{"name":"gone"},"roleRef":{"kind":"ClusterRole","name":"reader"},
        "subjects":[{"kind":"User","name":"bob"}]}"#;
    type Change = fn(&Authorizer);
    let cases: [(&str, u64, Change); 6] = [
        ("another pod", u64::MAX, |authorizer| delete_pod(authorizer, "p2")),
        ("expired", 1_000, |_| {}),
        ("pod", u64::MAX, |authorizer| delete_pod(authorizer, "p1")),
        ("account", u64::MAX, |authorizer| add_and_delete(authorizer, Input::ServiceAccounts, ACCOUNT)),
        ("binding", u64::MAX, |authorizer| {
            add_and_delete(authorizer, Input::Rbac(RbacKind::ClusterRoleBinding), BINDING);
        }),
        ("a 401 that may have been its own", u64::MAX, |authorizer| {
            (0..=20_000).for_each(|number| authorizer.decisions.revoke(CallerKey([number, 0])));
        }),
    ];
    for (name, exp, change) in cases {
        let lifecycle = Lifecycle::new();
        let (server, authorizer) = Apiserver::start(&lifecycle, UpstreamAuthorizers::None).await;
        let request = Request::builder().header("authorization", bound_token::test_header(exp, ""));
        let (parts, ()) = request.body(()).unwrap().into_parts();
        let permit = authorizer.authorize(&parts, &watch_pods(), &SlowReview::never()).await.unwrap();
        let mut grant = authorizer.watch_grant(&permit, &watch_pods());
        change(&authorizer);
        server.script.send_replace(Script::Respond(503, "no healthy upstream"));
        let expected = (name != "another pod").then_some(NoPermit::Unavailable);
        assert_eq!(
            authorizer.authorize(&parts, &watch_pods(), &SlowReview::never()).await.err(),
            expected,
            "{name}"
        );
        if name == "another pod" || name.contains("401") {
            authorizer
                .end_watches_without_grace(authorizer.decisions.caller_key(&permit.caller), &permit.caller);
            assert!(revoked(&mut grant).now_or_never().is_none(), "{name}");
        } else {
            lifecycle.spawn("rechecks", Rechecks::new(authorizer, NonZeroU32::new(20).unwrap()).run());
            tokio::time::timeout(DEADLINE, revoked(&mut grant)).await.expect(name);
        }
    }
}

#[tokio::test]
async fn pods_are_followed_for_as_long_as_a_token_that_is_bound_to_one_is_reviewed() {
    let lifecycle = Lifecycle::new();
    let (server, authorizer) = Apiserver::start(&lifecycle, UpstreamAuthorizers::Rbac).await;
    authorize(&authorizer).await.unwrap();
    assert!(!authorizer.local.take_pods_used(), "an opaque token");
    let request = Request::builder().header("authorization", bound_token::test_header(u64::MAX, ""));
    let (parts, ()) = request.body(()).unwrap().into_parts();
    let permit = authorizer.authorize(&parts, &watch_pods(), &SlowReview::never()).await.unwrap();
    let _grant = authorizer.watch_grant(&permit, &watch_pods());
    assert!(authorizer.local.take_pods_used(), "a new request");
    lifecycle.spawn("rechecks", Rechecks::new(authorizer.clone(), NonZeroU32::new(1_000).unwrap()).run());
    wait_for_more(&server.reviews, 5).await;
    assert!(authorizer.local.take_pods_used(), "an open watch");
}

#[tokio::test]
async fn an_allow_late_in_the_termination_of_a_pod_gets_no_grace() {
    let lifecycle = Lifecycle::new();
    let (_, authorizer) = Apiserver::start(&lifecycle, UpstreamAuthorizers::None).await;
    let pod =
        Pod::from_json(br#"{"metadata":{"uid":"p1","deletionTimestamp":"2026-01-01T00:00:00Z"},"spec":{}}"#);
    authorizer.local.update_pod(&ObjectKey::new("harbor", "crane"), pod, true, Instant::now());
    let caller = Caller::Token(bound_token::test_header(u64::MAX, ""));
    let allowed_at = Instant::now() + Duration::from_secs(85);
    assert!(authorizer.has_grace_ended(&caller, &watch_pods(), allowed_at).await);
}
