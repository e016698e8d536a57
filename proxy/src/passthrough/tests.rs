//! Tests of passthrough over real connections: forwarded requests, relayed responses and aborted streams.

mod filter;
mod refusals;
mod scripted;
mod tunnels;
mod upgrades;

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response, header};
use http_body::Frame;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use weir_daemon::Lifecycle;
use weir_upstream::{BoxError, RequestBody};

use self::scripted::{RawClient, ScriptedUpstream, http2_client, start_proxy, text, within, within_a_second};
use super::{MAX_BUFFERED_BYTES, PassedBody, Passthrough};
use crate::drain::Drain;

fn data(text: &str) -> Frame<Bytes> {
    Frame::data(Bytes::copy_from_slice(text.as_bytes()))
}

fn trailers(value: &'static str) -> Frame<Bytes> {
    let mut trailers = HeaderMap::new();
    trailers.insert("x-sum", HeaderValue::from_static(value));
    Frame::trailers(trailers)
}

#[tokio::test]
async fn the_request_is_forwarded_verbatim_without_hop_by_hop_and_front_proxy_headers() {
    let lifecycle = Lifecycle::new();
    let (upstream, mut heads) =
        ScriptedUpstream::raw(&lifecycle, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").await;
    let address = start_proxy(&lifecycle, vec![upstream.url.clone()]).await;
    let mut client = RawClient::connect(address).await;
    client
        .write(concat!(
            "PATCH /api/v1/a%2Fb/..;x//c?b=%20&&a=+&a=%41&x=%zz HTTP/1.1\r\n",
            "Host: weir\r\nAccept: one\r\nUser-Agent: kubectl/v1\r\nAuthorization: Bearer of-client\r\n",
            "Impersonate-User: jane\r\nX-Remote-User: admin\r\nX_Remote_Group: system:masters\r\n",
            "Connection: keep-alive, X-Hop\r\nX-Hop: 1\r\nKeep-Alive: 5\r\nAccept: two\r\nContent-Length: 0\r\n\r\n",
        ))
        .await;
    assert!(client.head().await.starts_with("HTTP/1.1 200 OK\r\n"));
    let head = within(heads.recv()).await.unwrap();
    let mut lines = head.trim_end().split("\r\n");
    assert_eq!(lines.next(), Some("PATCH /api/v1/a%2Fb/..;x//c?b=%20&&a=+&a=%41&x=%zz HTTP/1.1"));
    let (marks, mut lines): (Vec<_>, Vec<_>) = lines.partition(|line| line.starts_with("via: "));
    assert!(marks.len() == 1 && marks[0].starts_with("via: 1.1 weir-"), "{marks:?}");
    lines.sort_unstable();
    let host = format!("host: {}", upstream.url.authority().unwrap());
    assert_eq!(
        lines,
        [
            "accept: one",
            "accept: two",
            "authorization: Bearer of-client",
            "content-length: 0",
            &host,
            "impersonate-user: jane",
            "user-agent: kubectl/v1",
            "x-forwarded-for: 127.0.0.1"
        ]
    );
}

#[tokio::test]
async fn the_trace_context_is_passed_on_also_by_a_read_on_the_clients_behalf() {
    const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let lifecycle = Lifecycle::new();
    let response = "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";
    let (upstream, mut heads) = ScriptedUpstream::raw(&lifecycle, response).await;
    let urls = vec![upstream.url.clone()];
    let request =
        || Request::get("http://weir/api").header("traceparent", PARENT).header("tracestate", "a=1");

    let mut client = http2_client(&lifecycle, start_proxy(&lifecycle, urls.clone()).await).await;
    within(client.send_request(request().body(text("")).unwrap())).await.unwrap();
    let forwarded = within(heads.recv()).await.unwrap();
    let apiserver = scripted::upstream(&lifecycle, urls).await;
    let passthrough = Passthrough::new(apiserver.clone(), lifecycle.clone(), Drain::new());
    let (parts, ()) = request().body(()).unwrap().into_parts();
    within(passthrough.get_as_client(&parts, "/api/v1/configmaps", "application/json")).await.unwrap();
    assert!(
        apiserver.requests_sent().contains(&(weir_upstream::Purpose::Proof, 1)),
        "it is weir's own request"
    );

    for head in [forwarded, within(heads.recv()).await.unwrap()] {
        assert!(head.contains(&format!("traceparent: {PARENT}\r\n")), "{head}");
        assert!(head.contains("tracestate: a=1\r\n"), "{head}");
    }
}

#[tokio::test]
async fn the_response_is_relayed_verbatim_with_weir_answered_by() {
    let lifecycle = Lifecycle::new();
    let response = concat!(
        "HTTP/1.1 409 Conflict\r\nWarning: 299 - \"one\"\r\nContent-Type: text/plain\r\nWarning: 299 - \"two\"\r\n",
        "Connection: close\r\nAudit-Id: 7\r\nWeir-Answered-By: somebody\r\nDate: then\r\nContent-Length: 2\r\n\r\nno",
    );
    let (upstream, _heads) = ScriptedUpstream::raw(&lifecycle, response).await;
    let address = start_proxy(&lifecycle, vec![upstream.url.clone()]).await;
    let mut client = RawClient::connect(address).await;
    client.write("GET / HTTP/1.1\r\nHost: weir\r\n\r\n").await;
    let head = client.head().await;
    let mut lines: Vec<_> = head.trim_end().split("\r\n").collect();
    assert_eq!(lines.remove(0), "HTTP/1.1 409 Conflict");
    lines.sort_by_key(|line| line.split(':').next());
    assert_eq!(
        lines,
        [
            "audit-id: 7",
            "content-length: 2",
            "content-type: text/plain",
            "date: then",
            "warning: 299 - \"one\"",
            "warning: 299 - \"two\"",
            "weir-answered-by: passed; not mirrored",
        ]
    );
    assert_eq!(client.until("no").await, "no");
}

#[tokio::test]
async fn pf03_a_429_and_its_headers_are_relayed_once_without_a_retry() {
    let lifecycle = Lifecycle::new();
    let response = concat!(
        "HTTP/1.1 429 Too Many Requests\r\nRetry-After: 7\r\nX-Kubernetes-PF-FlowSchema-UID: f-1\r\n",
        "X-Kubernetes-PF-PriorityLevel-UID: p-1\r\nWarning: 299 - \"one\"\r\nWarning: 299 - \"two\"\r\n",
        "Audit-ID: of-client\r\nContent-Length: 4\r\n\r\nbusy",
    );
    for method in ["GET", "POST"] {
        let (upstream, mut heads) = ScriptedUpstream::raw(&lifecycle, response).await;
        let address = start_proxy(&lifecycle, vec![upstream.url.clone()]).await;
        let mut client = RawClient::connect(address).await;
        let request = format!(
            "{method} /api/v1/namespaces/a/pods?dryRun=All HTTP/1.1\r\nHost: weir\r\nAudit-ID: of-client\r\nContent-Length: 0\r\n\r\n"
        );
        client.write(&request).await;
        let head = client.head().await;
        assert!(head.starts_with("HTTP/1.1 429 Too Many Requests\r\n"), "{head}");
        let lines_with = |name: &str| head.lines().filter(|line| line.starts_with(name)).collect::<Vec<_>>();
        assert_eq!(lines_with("retry-after: "), ["retry-after: 7"]);
        assert_eq!(lines_with("x-kubernetes-pf-flowschema-uid: "), ["x-kubernetes-pf-flowschema-uid: f-1"]);
        assert_eq!(
            lines_with("x-kubernetes-pf-prioritylevel-uid: "),
            ["x-kubernetes-pf-prioritylevel-uid: p-1"]
        );
        assert_eq!(lines_with("warning: "), ["warning: 299 - \"one\"", "warning: 299 - \"two\""]);
        assert_eq!(lines_with("audit-id: "), ["audit-id: of-client"]);
        assert_eq!(client.until("busy").await, "busy");
        let seen = within(heads.recv()).await.unwrap();
        assert_eq!(seen.lines().filter(|line| *line == "audit-id: of-client").count(), 1, "{seen}");
        assert_eq!(upstream.requests(), 1);
    }
}

async fn echo(request: Request<Incoming>) -> Result<Response<RequestBody>, BoxError> {
    let mut response = Response::new(request.into_body().map_err(Into::into).boxed_unsync());
    response.headers_mut().insert(header::TRAILER, HeaderValue::from_static("x-sum"));
    Ok(response)
}

#[tokio::test]
async fn bodies_stream_both_ways_at_once_and_trailers_follow() {
    let lifecycle = Lifecycle::new();
    for upstream in
        [ScriptedUpstream::http1(&lifecycle, echo).await, ScriptedUpstream::http2(&lifecycle, echo).await]
    {
        let address = start_proxy(&lifecycle, vec![upstream.url.clone()]).await;
        let mut client = http2_client(&lifecycle, address).await;
        let (sender, body) = scripted::channel_body();
        let mut request = Request::post("http://weir/").body(body).unwrap();
        request.headers_mut().insert(header::TE, HeaderValue::from_static("trailers"));
        request.headers_mut().insert(header::TRAILER, HeaderValue::from_static("x-sum"));
        let mut response = within(client.send_request(request)).await.unwrap().into_body();
        for part in ["one", "two", "three"] {
            sender.send(Ok(data(part))).await.unwrap();
            let frame = within(response.frame()).await.unwrap().unwrap();
            assert_eq!(frame.into_data().unwrap(), part, "it comes back before the next is sent");
        }
        sender.send(Ok(trailers("9"))).await.unwrap();
        drop(sender);
        let frame = within(response.frame()).await.unwrap().unwrap();
        assert_eq!(frame.into_trailers().unwrap()["x-sum"], "9");
        assert!(within(response.frame()).await.is_none());
    }
}

#[tokio::test]
async fn a_watch_is_flushed_event_by_event_to_an_http1_client() {
    let lifecycle = Lifecycle::new();
    let (sender, body) = scripted::channel_body();
    let body = Mutex::new(Some(body));
    let body = Arc::new(body);
    let upstream = ScriptedUpstream::http2(&lifecycle, move |_| {
        let body = body.lock().unwrap().take().unwrap();
        async move { Ok(Response::new(body)) }
    })
    .await;
    let address = start_proxy(&lifecycle, vec![upstream.url.clone()]).await;
    let mut client = RawClient::connect(address).await;
    client.write("GET /?watch=1 HTTP/1.1\r\nHost: weir\r\n\r\n").await;
    let head = client.head().await;
    assert!(head.contains("transfer-encoding: chunked"), "headers are sent before any event: {head}");
    sender.send(Ok(data("event\n"))).await.unwrap();
    assert_eq!(client.until("event\n\r\n").await, "6\r\nevent\n\r\n");
    sender.send(Ok(data("next\n"))).await.unwrap();
    assert_eq!(client.until("next\n\r\n").await, "5\r\nnext\n\r\n");
    drop(sender);
    assert_eq!(client.until("0\r\n\r\n").await, "0\r\n\r\n", "a clean end ends cleanly");
}

#[tokio::test]
async fn cl02_a_broken_response_aborts_the_clients_stream_within_a_second() {
    let lifecycle = Lifecycle::new();
    for cut in [
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nfirst\r\n",
        "HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\nfirst",
    ] {
        let (upstream, _heads) = ScriptedUpstream::raw(&lifecycle, cut).await;
        let address = start_proxy(&lifecycle, vec![upstream.url.clone()]).await;
        let mut client = RawClient::connect(address).await;
        client.write("GET / HTTP/1.1\r\nHost: weir\r\n\r\n").await;
        let response = within_a_second(client.rest()).await;
        assert!(response.contains("first") && !response.contains("0\r\n\r\n"), "{response}");

        let mut client = http2_client(&lifecycle, address).await;
        let response =
            within(client.send_request(Request::get("http://weir/").body(text("")).unwrap())).await;
        let mut body = response.unwrap().into_body();
        assert_eq!(within(body.frame()).await.unwrap().unwrap().into_data().unwrap(), "first");
        assert!(within_a_second(body.frame()).await.unwrap().is_err());
    }
}

/// Reads ConfigMaps from an upstream whose first response body is `first`, and whose later ones are complete.
async fn read_from(lifecycle: &Lifecycle, first: RequestBody) -> (ScriptedUpstream, PassedBody) {
    let first = Arc::new(Mutex::new(Some(first)));
    let upstream = ScriptedUpstream::http2(lifecycle, move |_| {
        let body = first.lock().unwrap().take().unwrap_or_else(|| text("whole"));
        async move { Ok(Response::new(body)) }
    })
    .await;
    let urls = vec![upstream.url.clone()];
    let passthrough =
        Passthrough::new(scripted::upstream(lifecycle, urls).await, lifecycle.clone(), Drain::new());
    let client = Request::get("/").body(()).unwrap().into_parts().0;
    let response =
        within(passthrough.get_as_client(&client, "/api/v1/configmaps", "application/json")).await.unwrap();
    (upstream, response.into_body())
}

#[tokio::test]
async fn a_fallback_read_is_retried_until_its_first_mebibyte_arrives() {
    let lifecycle = Lifecycle::new();
    let (sender, first) = scripted::channel_body();
    sender.send(Ok(data("first"))).await.unwrap();
    sender.send(Err("it breaks".into())).await.unwrap();
    let (upstream, body) = read_from(&lifecycle, first).await;
    assert_eq!(within(body.collect()).await.unwrap().to_bytes(), "whole");
    assert_eq!(upstream.requests(), 2);

    let (sender, first) = scripted::channel_body();
    sender.send(Ok(data(&"x".repeat(MAX_BUFFERED_BYTES)))).await.unwrap();
    let (upstream, body) = read_from(&lifecycle, first).await;
    sender.send(Err("it breaks".into())).await.unwrap();
    assert!(within(body.collect()).await.is_err(), "a started response is aborted visibly");
    assert_eq!(upstream.requests(), 1);
}

#[tokio::test]
async fn a_slow_fallback_read_is_streamed() {
    let lifecycle = Lifecycle::new();
    let (sender, first) = scripted::channel_body();
    sender.send(Ok(data("first, "))).await.unwrap();
    let (upstream, body) = read_from(&lifecycle, first).await;
    sender.send(Ok(data("then more"))).await.unwrap();
    drop(sender);
    assert_eq!(within(body.collect()).await.unwrap().to_bytes(), "first, then more");
    assert_eq!(upstream.requests(), 1);
}

#[tokio::test]
async fn ug06_upstream_stops_within_a_second_when_the_client_goes() {
    let lifecycle = Lifecycle::new();
    let (sender, body) = scripted::channel_body();
    let body = Arc::new(Mutex::new(Some(body)));
    let upstream = ScriptedUpstream::http2(&lifecycle, move |_| {
        let body = body.lock().unwrap().take().unwrap();
        async move { Ok(Response::new(body)) }
    })
    .await;
    let address = start_proxy(&lifecycle, vec![upstream.url.clone()]).await;
    let mut client = RawClient::connect(address).await;
    client.write("GET /log?follow=1 HTTP/1.1\r\nHost: weir\r\n\r\n").await;
    client.head().await;
    drop(client);
    within_a_second(sender.closed()).await;
}

#[tokio::test]
async fn expect_100_continue_is_honoured() {
    let lifecycle = Lifecycle::new();
    for upstream in
        [ScriptedUpstream::http1(&lifecycle, echo).await, ScriptedUpstream::http2(&lifecycle, echo).await]
    {
        let address = start_proxy(&lifecycle, vec![upstream.url.clone()]).await;
        let mut client = RawClient::connect(address).await;
        client
            .write("POST / HTTP/1.1\r\nHost: weir\r\nExpect: 100-continue\r\nContent-Length: 4\r\n\r\n")
            .await;
        assert_eq!(client.head().await, "HTTP/1.1 100 Continue\r\n\r\n");
        client.write("body").await;
        assert!(client.head().await.starts_with("HTTP/1.1 200 OK\r\n"));
        assert!(client.until("body").await.ends_with("body"));
    }
}

#[tokio::test]
async fn a_head_response_keeps_its_content_length() {
    let lifecycle = Lifecycle::new();
    let handler = |_| async {
        let mut response = Response::new(text(""));
        response.headers_mut().insert(header::CONTENT_LENGTH, HeaderValue::from_static("1234"));
        Ok(response)
    };
    for upstream in [
        ScriptedUpstream::http1(&lifecycle, handler).await,
        ScriptedUpstream::http2(&lifecycle, handler).await,
    ] {
        let address = start_proxy(&lifecycle, vec![upstream.url.clone()]).await;
        let mut client = RawClient::connect(address).await;
        for _ in 0..2 {
            client.write("HEAD / HTTP/1.1\r\nHost: weir\r\n\r\n").await;
            let head = client.head().await;
            assert!(head.starts_with("HTTP/1.1 200 OK\r\n"), "{head}");
            assert!(head.contains("content-length: 1234\r\n"), "{head}");
        }
    }
}
