//! Tests of `Connection` against a small server: socket reuse, headers and termination.

use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, header};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde_json::json;
use tokio::net::TcpListener;
use weir_daemon::Lifecycle;

use super::{Connection, Protocol, Role, SourceId};
use crate::{
    FailureKind,
    testing::{
        Action, FrameServer, Peer, ServerProtocol, TestServer, anonymous_upstream, closed_url,
        endless_response, text,
    },
};

async fn server(lifecycle: &Lifecycle, protocol: ServerProtocol) -> TestServer {
    TestServer::start(lifecycle, protocol, |request| async move {
        if request.uri().path() == "/silent" {
            return Ok(endless_response());
        }
        let agent = request.headers()[header::USER_AGENT].to_str().unwrap();
        let host = request.uri().authority().map_or_else(
            || request.headers()[header::HOST].to_str().unwrap().to_owned(),
            ToString::to_string,
        );
        let peer = request.extensions().get::<Peer>().unwrap();
        Ok(text(format!("{} {} {} {}", request.uri().path(), agent, host, peer.connection)))
    })
    .await
}

async fn get(connection: &Connection, path: &str) -> Response<Incoming> {
    connection.send(Request::get(path).body(Bytes::new()).unwrap()).await.unwrap()
}

async fn read(response: Response<Incoming>) -> String {
    String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().to_vec()).unwrap()
}

fn id(response: &Response<Incoming>) -> SourceId {
    *response.extensions().get::<SourceId>().unwrap()
}

#[tokio::test]
async fn on_http2_all_requests_share_the_connection_and_its_id() {
    let lifecycle = Lifecycle::new();
    let server = server(&lifecycle, ServerProtocol::Http2).await;
    let upstream = server.upstream(&lifecycle, &json!({})).await;
    let connection = upstream.instances()[0].connect(Role::Feed).await.unwrap();
    assert_eq!((connection.protocol(), connection.role()), (Protocol::Http2, Role::Feed));
    let silent = get(&connection, "/silent").await;
    let response = get(&connection, "/a%2Fb?x=%20").await;
    assert_eq!((id(&silent), id(&response)), (connection.id(), connection.id()));
    let version = env!("CARGO_PKG_VERSION");
    assert_eq!(read(response).await, format!("/a%2Fb weir/{version} (feed) {} 0", server.address));
    assert_eq!(server.connections(), 1);
    let other = upstream.instances()[0].connect(Role::Proof).await.unwrap();
    assert_ne!(other.id(), connection.id());
    assert!(read(get(&other, "/").await).await.contains("(proof)"));
}

#[tokio::test]
async fn on_http1_a_request_during_a_watch_has_its_own_connection_and_id() {
    let lifecycle = Lifecycle::new();
    for protocol in [ServerProtocol::Http1, ServerProtocol::Plain] {
        let server = server(&lifecycle, protocol).await;
        let upstream = server.upstream(&lifecycle, &json!({})).await;
        let connection = upstream.instances()[0].connect(Role::Feed).await.unwrap();
        assert_eq!(connection.protocol(), Protocol::Http1);
        let silent = get(&connection, "/silent").await;
        assert_eq!(id(&silent), connection.id());
        let first = get(&connection, "/").await;
        let second_id = id(&first);
        assert_ne!(second_id, connection.id());
        assert!(read(first).await.ends_with(" 1"));
        let again = loop {
            let again = get(&connection, "/").await;
            if id(&again) == second_id {
                break again;
            }
            // A connection becomes ready shortly after its response is read; until then another one is
            // opened.
            read(again).await;
        };
        assert!(read(again).await.ends_with(" 1"), "the idle connection is used again");
        assert!(!connection.is_closed());
    }
}

#[tokio::test]
async fn a_base_path_prefixes_every_path() {
    let lifecycle = Lifecycle::new();
    let server = server(&lifecycle, ServerProtocol::Plain).await;
    let upstream =
        anonymous_upstream(&lifecycle, vec![format!("{}k8s/", server.url()).parse().unwrap()]).await;
    let connection = upstream.instances()[0].connect(Role::Feed).await.unwrap();
    assert!(read(get(&connection, "/api?x").await).await.starts_with("/k8s/api "));
}

#[tokio::test]
async fn refused_silent_and_untrusted_instances_are_told_apart() {
    let lifecycle = Lifecycle::new();
    let upstream = anonymous_upstream(&lifecycle, vec![closed_url()]).await;
    let instance = &upstream.instances()[0];
    assert!(!instance.is_suspect());
    assert_eq!(instance.connect(Role::Feed).await.unwrap_err().kind(), FailureKind::Connect);
    assert!(instance.is_suspect());

    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", silent.local_addr().unwrap()).parse().unwrap();
    let upstream = anonymous_upstream(&lifecycle, vec![url]).await;
    tokio::time::pause();
    assert_eq!(upstream.instances()[0].connect(Role::Feed).await.unwrap_err().kind(), FailureKind::Timeout);
}

#[tokio::test]
async fn a_peer_that_answers_no_pings_is_dead_within_45_seconds() {
    let lifecycle = Lifecycle::new();
    let server = server(&lifecycle, ServerProtocol::Http2).await;
    let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let relayed = relay.local_addr().unwrap();
    let (freeze, frozen) = tokio::sync::oneshot::channel::<()>();
    let target = server.address;
    lifecycle.spawn("relay", async move {
        let (mut near, _) = relay.accept().await.unwrap();
        let mut far = tokio::net::TcpStream::connect(target).await.unwrap();
        tokio::select! {
            _ = tokio::io::copy_bidirectional(&mut near, &mut far) => {}
            _ = frozen => std::future::pending().await,
        }
    });
    let file = crate::testing::TestFile::new(&server.kubeconfig(&json!({})));
    let origin = crate::Origin::Kubeconfig { path: Some(file.path.clone()), context: None };
    let urls = vec![format!("https://{relayed}").parse().unwrap()];
    let options = crate::UpstreamOptions::new(origin, urls);
    let upstream = crate::Upstream::load(options, &lifecycle).await.unwrap();
    let connection = upstream.instances()[0].connect(Role::Feed).await.unwrap();
    let mut body = get(&connection, "/silent").await.into_body();

    freeze.send(()).unwrap();
    tokio::time::pause();
    let start = tokio::time::Instant::now();
    assert!(body.frame().await.unwrap().is_err());
    assert!(start.elapsed() <= Duration::from_secs(45), "{:?}", start.elapsed());
    while !connection.is_closed() {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_dropped_connection_ends_its_tasks_and_stopping_ends_the_pools() {
    let lifecycle = Lifecycle::new();
    let server_lifecycle = Lifecycle::new();
    let server = server(&server_lifecycle, ServerProtocol::Http2).await;
    let upstream = server.upstream(&lifecycle, &json!({})).await;
    let connection = upstream.instances()[0].connect(Role::Feed).await.unwrap();
    read(get(&connection, "/").await).await;
    let forwarded = upstream
        .forward(Request::get("/silent").body(crate::RequestBody::default()).unwrap(), crate::Affinity(0));
    drop(forwarded.await.unwrap());
    drop(connection);
    lifecycle.stop(weir_daemon::StopCause::Requested);
    let stopped = lifecycle.stopped(Duration::from_secs(30)).await;
    assert!(stopped.left.is_empty(), "{:?}", stopped.left);
}

/// This happens when clients leave while their responses are in flight.
#[tokio::test]
async fn ov08_frames_for_closed_streams_never_end_the_connection() {
    let lifecycle = Lifecycle::new();
    let server = FrameServer::start(&lifecycle, |received| {
        let streams = [Some(received.stream), received.stream.checked_sub(4)].into_iter().flatten();
        streams.map(|stream| Action::Respond { stream, status: "200" }).collect()
    })
    .await;
    let connection = server.upstream(&lifecycle).await.instances()[0].connect(Role::Feed).await.unwrap();
    for _ in 0..1_500 {
        assert_eq!(get(&connection, "/").await.status(), 200);
    }
}
