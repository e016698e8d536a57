//! Client certificates: weir verifies them, authorizes with its own credentials, and forwards requests as a
//! front proxy.

use bytes::Bytes;
use serde_json::json;

use crate::client::{Client, TIMEOUT};
use crate::oracle::Selection;
use crate::world::{BOB, World};

const OWN: &str = "/api/v1/namespaces/team-0/configmaps?resourceVersion=0";
const FOREIGN: &str = "/api/v1/pods?resourceVersion=0";
const SELF_SUBJECT_REVIEWS: &str = "/apis/authentication.k8s.io/v1/selfsubjectreviews";

async fn world(seed: u64) -> World {
    World::with(seed, |settings| settings.has_certificates = true).await
}

/// The user that upstream authenticates the client as.
async fn self_subject_review(client: &Client) -> serde_json::Value {
    let response = client.send("POST", SELF_SUBJECT_REVIEWS, Bytes::from_static(b"{}")).await.buffer().await;
    assert_eq!(response.code, 201, "{}", response.text());
    response.json()["status"]["userInfo"].clone()
}

#[tokio::test(start_paused = true)]
async fn au13_a_certificate_authenticates_its_user_at_weir_and_upstream() {
    let world = world(191).await;
    let bob = world.client.anonymous().with_certificate(world.pki().client("bob", &["devs", "ops"]));
    bob.get(OWN).await.assert_mirrored();
    let upstream_client = world.upstream(0).with_token(BOB);
    for path in [FOREIGN, "/api/v1/namespaces/team-1/configmaps?watch=1&resourceVersion=0", "/api/v1/nodes/x"]
    {
        let (ours, theirs) = (bob.get(path).await, upstream_client.get(path).await);
        assert_eq!((ours.code, ours.text()), (403, theirs.text()), "{path}");
    }
    let user = self_subject_review(&bob).await;
    assert_eq!(user["username"], "bob");
    assert_eq!(user["uid"], "7-7");
    assert_eq!(user["groups"], json!(["devs", "ops", "system:authenticated"]));
    let credential = &user["extra"]["authentication.kubernetes.io/credential-id"][0];
    assert!(credential.as_str().is_some_and(|id| id.starts_with("X509SHA256=") && id.len() == 75), "{user}");
    bob.send("POST", "/api/v1/namespaces/team-0/configmaps", Bytes::from_static(b"{}")).await.buffer().await;
    let writes =
        world.requests().into_iter().filter(|line| line.verb == "create" && line.uri.ends_with("configmaps"));
    assert_eq!(writes.map(|line| (line.user, line.code)).collect::<Vec<_>>(), [("bob".to_owned(), 403)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn au13_a_mirror_serves_a_watch_with_a_client_certificate() {
    let world = world(192).await;
    let maps = world.collection("configmaps");
    let bob = world.client.anonymous().with_certificate(world.pki().client("bob", &[]));
    let path = Selection::all(&maps)
        .in_namespace("team-0")
        .path(&format!("watch=1&resourceVersion={}", world.head()));
    let mut stream = bob.watch(&path).await.assert_mirrored();
    let written = world.create("team-0", "seen");
    assert_eq!(stream.change().await.version.rv, written);
    // One review for the watch and one, cached, for the lists. weir sends both with its own credentials.
    for _ in 0..10 {
        bob.get(OWN).await.assert_mirrored();
    }
    let reviews = world.requests().into_iter().filter(|line| line.uri.contains("accessreviews"));
    let reviews: Vec<_> = reviews.map(|line| (line.uri, line.user)).collect();
    assert!((2..10).contains(&reviews.len()), "{reviews:?}");
    for (uri, user) in reviews {
        assert_eq!((uri.rsplit('/').next(), user.as_str()), (Some("subjectaccessreviews"), "weir"));
    }
}

#[tokio::test(start_paused = true)]
async fn au13_a_trusted_certificate_overrides_a_token_and_an_untrusted_one_is_ignored() {
    let world = world(193).await;
    let (pki, admin) = (world.pki(), &world.client);
    let both = admin.with_certificate(pki.client("bob", &[]));
    assert_eq!(both.get(FOREIGN).await.code, 403, "the token must be ignored");
    assert_eq!(self_subject_review(&both).await["username"], "bob");
    let theirs = world.upstream(0).with_token("of-nobody").get(FOREIGN).await;
    for certificate in [pki.untrusted("admin"), pki.expired("admin")] {
        let certificate_only = admin.anonymous().with_certificate(certificate.clone());
        for path in [FOREIGN, "/api/v1/services", "/healthz"] {
            let refused = certificate_only.get(path).await;
            assert_eq!((refused.code, refused.text()), (401, theirs.text()), "{path}");
            assert_eq!(refused.headers["content-type"], theirs.headers["content-type"]);
        }
        let with_token = admin.with_token(BOB).with_certificate(certificate);
        with_token.get(OWN).await.assert_mirrored();
        assert_eq!(self_subject_review(&with_token).await["username"], "bob");
    }
    assert_eq!(admin.anonymous().get(FOREIGN).await.code, 403, "a client without credentials is anonymous");
}

#[tokio::test(start_paused = true)]
async fn au02_a_certificate_client_cannot_spoof_front_proxy_headers() {
    let world = world(194).await;
    let bob = world.client.anonymous().with_certificate(world.pki().client("bob", &["devs"]));
    let expected = self_subject_review(&bob).await;
    for (name, value) in [
        ("x-remote-user", "admin"),
        ("x-remote-group", "system:masters"),
        ("x_remote_group", "system:masters"),
        ("x-remote.group", "system:masters"),
        ("x-remote-uid", "0"),
        ("x-remote-extra-authentication.kubernetes.io%2fcredential-id", "X509SHA256=00"),
        ("x-remote-extra-scopes", "all"),
    ] {
        let spoofing = bob.with_header(name, value);
        assert_eq!(self_subject_review(&spoofing).await, expected, "{name}");
        assert_eq!(spoofing.get(FOREIGN).await.code, 403, "{name}");
    }
    let one_hop = bob.with_protocol(crate::client::Protocol::Http1);
    let one_hop = one_hop.with_header("connection", "x-remote-user, x-remote-group, close");
    assert_eq!(self_subject_review(&one_hop).await, expected);
}

#[tokio::test(start_paused = true)]
async fn au13_requests_are_not_forwarded_while_upstream_distrusts_the_front_proxy() {
    let world = world(195).await;
    world.sim.with_users(weir_sim::Users::distrust_front_proxies);
    let admin = world.client.anonymous().with_certificate(world.pki().client("admin", &["system:masters"]));
    let refused = admin.get("/api/v1/services").await;
    assert_eq!(
        (refused.code, refused.headers.contains_key("retry-after")),
        (503, true),
        "{}",
        refused.text()
    );
    assert!(world.requests().iter().all(|line| !line.uri.ends_with("services")), "the request was forwarded");
    // Token clients are unaffected, and so are reads that weir authorizes by SubjectAccessReview.
    assert_eq!(world.client.get("/api/v1/services").await.code, 200);
    admin.get(FOREIGN).await.assert_mirrored();
    world.sim.with_users(|users| users.trust_front_proxy(&world.pki().front));
    let back =
        tokio::time::timeout(TIMEOUT, async { while admin.get("/api/v1/services").await.code != 200 {} });
    back.await.expect("upstream trusts the front proxy again");
}
