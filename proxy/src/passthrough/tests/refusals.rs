//! Tests of requests that are not forwarded, and of the errors when upstream does not respond.

use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use http_body_util::BodyExt;
use weir_daemon::Lifecycle;

use super::scripted::{
    RawClient, ScriptedUpstream, bind, http2_client, serve, start_proxy, text, upstream, within,
};
use crate::drain::Drain;
use crate::passthrough::Passthrough;

/// Sends one HTTP/1.1 request and returns the response's headers and body.
async fn send(address: std::net::SocketAddr, request: &str) -> (String, String) {
    let mut client = RawClient::connect(address).await;
    client
        .write(&format!("{request} HTTP/1.1\r\nHost: weir\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"))
        .await;
    let head = client.head().await;
    (head, client.rest().await)
}

#[tokio::test]
async fn no_request_that_names_a_shard_selector_reaches_upstream() {
    let lifecycle = Lifecycle::new();
    let upstream =
        ScriptedUpstream::http1(&lifecycle, |_| async { Ok(Response::new(text("everything"))) }).await;
    let address = start_proxy(&lifecycle, vec![upstream.url.clone()]).await;
    for request in [
        "DELETE /api/v1/namespaces/a/pods?shardSelector=shardRange(object.metadata.uid,'0x0','0x1')",
        "DELETE /api/v1/namespaces/a/pods?shardSelector=",
        "DELETE /api/v1/namespaces/a/pods?a=b&shardSelector",
        "DELETE /api/v1/namespaces/a/pods?%73hardSelector=x",
        "DELETE /api/v1/namespaces/a/pods?shardSelector=%zz",
        "DELETE /api/v1/namespaces/a/pods?%73hardSelector=%zz",
        "DELETE /api/v1/namespaces/a/pods?shardSelector=a;b",
        "GET /api/v1/pods?shardSelector=x",
        "POST /api/v1/namespaces/a/pods?shardSelector=x",
    ] {
        let (head, body) = send(address, request).await;
        assert!(head.starts_with("HTTP/1.1 400 Bad Request\r\n"), "{request}: {head}");
        assert!(body.contains(r#""reason":"BadRequest""#) && body.contains("shardSelector"), "{body}");
        assert!(head.contains("weir-answered-by: passed; "), "{head}");
    }
    assert_eq!(upstream.requests(), 0);
    let (head, _) = send(address, "DELETE /api/v1/namespaces/a/pods?labelSelector=a%3Db").await;
    assert!(head.starts_with("HTTP/1.1 200 OK\r\n"));
    assert_eq!(upstream.requests(), 1);
}

#[tokio::test]
async fn an_unreachable_upstream_returns_503_with_retry_after() {
    let lifecycle = Lifecycle::new();
    let closed = weir_daemon::closed_port().unwrap();
    let address = start_proxy(&lifecycle, vec![format!("http://{closed}").parse().unwrap()]).await;
    for method in ["GET", "POST"] {
        let (head, body) = send(address, &format!("{method} /api/v1/pods")).await;
        assert!(head.starts_with("HTTP/1.1 503 Service Unavailable\r\n"), "{head}");
        assert!(head.contains("retry-after: 1\r\n") && head.contains("content-type: application/json\r\n"));
        let status: serde_json::Value = serde_json::from_str(&body).unwrap();
        assert_eq!(status["kind"], "Status");
        assert_eq!(status["reason"], "ServiceUnavailable");
        assert_eq!(status["code"], 503);
    }
}

#[tokio::test]
async fn errors_use_the_negotiated_encoding() {
    let lifecycle = Lifecycle::new();
    let closed = weir_daemon::closed_port().unwrap();
    let address = start_proxy(&lifecycle, vec![format!("http://{closed}").parse().unwrap()]).await;
    let refused = async |accept: &str| {
        let mut client = RawClient::connect(address).await;
        let request =
            format!("GET / HTTP/1.1\r\nHost: weir\r\nAccept: {accept}\r\nConnection: close\r\n\r\n");
        client.write(&request).await;
        (client.head().await, client.rest().await)
    };
    let (head, body) = refused("application/vnd.kubernetes.protobuf").await;
    assert!(head.contains("content-type: application/vnd.kubernetes.protobuf\r\n"), "{head}");
    assert!(body.starts_with("k8s\0"), "{body:?}");
    let (head, body) = refused("application/yaml").await;
    assert!(head.contains("content-type: application/yaml\r\n"), "{head}");
    assert!(body.contains("reason: \"ServiceUnavailable\"\n"), "{body}");
}

#[tokio::test]
async fn a_lost_write_gets_no_retry_after() {
    let lifecycle = Lifecycle::new();
    let upstream = ScriptedUpstream::http1(&lifecycle, |request| async {
        request.into_body().collect().await?;
        Err("broken on purpose".into())
    })
    .await;
    let address = start_proxy(&lifecycle, vec![upstream.url.clone()]).await;
    let (head, body) = send(address, "POST /api/v1/namespaces/a/pods").await;
    assert!(head.starts_with("HTTP/1.1 504 Gateway Timeout\r\n"), "{head}");
    assert!(!head.contains("retry-after"), "{head}");
    assert!(body.contains("may have been carried out"), "{body}");
    assert!(body.contains(r#""reason":"Timeout""#), "{body}");
    assert!(!body.contains("retryAfterSeconds") && !body.contains("causes"), "{body}");
    assert_eq!(upstream.requests(), 1);

    let (head, _) = send(address, "GET /api/v1/pods").await;
    assert!(head.starts_with("HTTP/1.1 503 ") && head.contains("retry-after: 1\r\n"), "{head}");
}

#[tokio::test]
async fn a_looped_request_is_rejected() {
    let lifecycle = Lifecycle::new();
    let (listener, address) = bind().await;
    let itself = upstream(&lifecycle, vec![format!("http://{address}").parse().unwrap()]).await;
    serve(&lifecycle, listener, Passthrough::new(itself, lifecycle.clone(), Drain::new()));
    let (head, body) = send(address, "GET /api/v1/pods").await;
    assert!(head.starts_with("HTTP/1.1 508 Loop Detected\r\n"), "{head}");
    assert!(body.contains(r#""reason":"LoopDetected""#), "{body}");
}

#[tokio::test]
async fn connect_is_refused_on_both_protocols() {
    let lifecycle = Lifecycle::new();
    let upstream = ScriptedUpstream::http1(&lifecycle, |_| async { Ok(Response::new(text(""))) }).await;
    let address = start_proxy(&lifecycle, vec![upstream.url.clone()]).await;
    let (head, _) = send(address, "CONNECT kubernetes:443").await;
    assert!(head.starts_with("HTTP/1.1 405 "), "{head}");
    let mut client = http2_client(&lifecycle, address).await;
    let request = Request::connect("kubernetes:443").body(text("")).unwrap();
    assert_eq!(within(client.send_request(request)).await.unwrap().status(), 405);
    assert_eq!(upstream.requests(), 0);
}

#[tokio::test]
async fn headers_that_leave_no_room_for_weirs_own_are_refused() {
    let lifecycle = Lifecycle::new();
    let upstream = ScriptedUpstream::http2(&lifecycle, |_| async { Ok(Response::new(text("x"))) }).await;
    let address = start_proxy(&lifecycle, vec![upstream.url.clone()]).await;
    let mut client = http2_client(&lifecycle, address).await;
    let name = |number: usize| HeaderName::try_from(format!("h{number:x}")).unwrap();
    // Nearly the capacity of a `HeaderMap`, and an ordinary number.
    for (count, code) in [(24_570, 431), (100, 200)] {
        let mut request = Request::get("http://weir/").body(text("")).unwrap();
        let headers = (0..count).map(|number| (name(number), HeaderValue::from_static("")));
        request.headers_mut().extend(headers.collect::<HeaderMap>());
        let response = within(client.send_request(request)).await.unwrap();
        assert_eq!(response.status(), code, "{count}");
    }
    assert_eq!(upstream.requests(), 1);
    assert!(!lifecycle.is_stopping(), "nothing panicked");
}
