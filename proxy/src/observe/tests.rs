//! Tests of the observer, with requests and responses that no server handles.

use std::collections::BTreeSet;
use std::time::Duration;

use http::{HeaderValue, Request};
use prometheus_client::encoding::prometheus_text;
use tokio::time::advance;

use super::metrics::MAX_SERIES;
use super::*;
use crate::pass::Pass;

const SECOND: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
struct Recorder(Mutex<Vec<(RequestRecord, Stage, u64)>>);

impl RequestSink for Recorder {
    fn record(&self, request: &RequestRecord, stage: Stage, new: ResponseOutput) {
        self.0.lock().push((request.clone(), stage, new.bytes));
    }
}

impl Recorder {
    fn stages(&self) -> Vec<(Stage, u64)> {
        self.0.lock().iter().map(|(_, stage, bytes)| (*stage, *bytes)).collect()
    }
}

fn recorded() -> (Observer, Arc<Recorder>) {
    let recorder = Arc::new(Recorder::default());
    (Observer::new(vec![recorder.clone()]), recorder)
}

fn parts(method: &str, uri: &str) -> Parts {
    Request::builder().method(method).uri(uri).body(()).unwrap().into_parts().0
}

fn response(code: u16, passed: Option<Pass>) -> Response<()> {
    let mut response = Response::builder().status(code).body(()).unwrap();
    if let Some(pass) = passed {
        response.extensions_mut().insert(pass);
    }
    response
}

fn pass(observer: &Observer, method: &str, uri: &str, code: u16) {
    drop(observer.start(&parts(method, uri), None).respond(&response(code, Some(Pass::NotARead))));
}

fn scrape(observer: &Observer) -> String {
    let mut registry = Registry::default();
    observer.register(&mut registry);
    let mut page = String::new();
    prometheus_text::encode(&mut page, &registry).unwrap();
    page
}

#[track_caller]
fn value(observer: &Observer, series: &str) -> f64 {
    let page = scrape(observer);
    let value = page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    value.unwrap_or_else(|| panic!("no {series} in\n{page}")).parse().unwrap()
}

fn kinds(observer: &Observer) -> BTreeSet<String> {
    observer.totals().iter().map(|total| format!("{} {}", total.verb, total.resource)).collect()
}

#[tokio::test(start_paused = true)]
async fn a_list_is_timed_until_its_body_ends() {
    let (observer, recorder) = recorded();
    let pending = observer.start(&parts("GET", "/apis/apps/v1/deployments"), None);
    advance(SECOND).await;
    let observation = pending.respond(&response(200, Some(Pass::NoJsonMirror)));
    observation.add_bytes(700);
    advance(2 * SECOND).await;
    drop(observation);

    let labels = r#"verb="list",resource="deployments.apps",source="lone request""#;
    assert_eq!(value(&observer, &format!(r#"requests_total{{{labels},code="200"}}"#)), 1.0);
    assert_eq!(value(&observer, &format!("request_duration_seconds_sum{{{labels}}}")), 3.0);
    assert_eq!(value(&observer, &format!("response_bytes_total{{{labels}}}")), 700.0);
    assert_eq!(recorder.stages(), [(Stage::Finished { duration: 3 * SECOND, bytes: 700 }, 700)]);
}

#[tokio::test(start_paused = true)]
async fn a_watch_is_timed_until_its_headers_and_counts_each_byte_once_while_it_runs() {
    let (observer, recorder) = recorded();
    let pending = observer.start(&parts("GET", "/api/v1/pods?watch=1"), None);
    advance(SECOND).await;
    let observation = pending.respond(&response(200, None));
    let labels = r#"verb="watch",resource="pods",source="mirror""#;
    let bytes = || value(&observer, &format!("response_bytes_total{{{labels}}}"));
    observation.add_bytes(10);
    assert_eq!([bytes(), bytes()], [10.0, 10.0]);
    observation.add_bytes(5);
    advance(60 * SECOND).await;
    drop(observation);

    assert_eq!(bytes(), 15.0);
    assert_eq!(value(&observer, &format!("request_duration_seconds_sum{{{labels}}}")), 1.0);
    let finished = Stage::Finished { duration: 61 * SECOND, bytes: 15 };
    assert_eq!(recorder.stages(), [(Stage::Opened, 0), (Stage::Running, 10), (finished, 5)]);
    assert!(observer.0.open.lock().is_empty());
}

#[test]
fn a_request_without_a_response_is_canceled() {
    let (observer, recorder) = recorded();
    drop(observer.start(&parts("GET", "/version"), None));
    let series = r#"requests_total{verb="get",resource="none",source="canceled",code="499"}"#;
    assert_eq!(value(&observer, series), 1.0);
    assert!(matches!(recorder.stages()[..], [(Stage::Finished { bytes: 0, .. }, 0)]));
}

#[test]
fn a_resource_is_named_only_if_it_is_known_or_a_request_for_it_has_succeeded() {
    let observer = Observer::default();
    observer.add_resources(["jobs.batch", "unused"].map(GroupResource::parse));
    pass(&observer, "POST", "/apis/batch/v1/namespaces/a/jobs", 403);
    for number in 0..50 {
        pass(&observer, "GET", &format!("/apis/group{number}/v1/things{number}"), 404);
        pass(&observer, "GET", &format!("/api/v1/namespaces/a/pods/b/part{number}"), 403);
        pass(&observer, "OPTIONS", &format!("/api/v1/things{number}"), 204);
        pass(&observer, &format!("VERB{number}"), &format!("/path{number}"), 700 + number);
    }
    pass(&observer, "GET", "/api/v1/namespaces/a/pods/b/log", 200);
    pass(&observer, "PUT", "/api/v1/namespaces/a/pods/b/log", 405);
    pass(&observer, "GET", &format!("/apis/{}/v1/things", "g".repeat(1_000)), 200);

    let expected = [
        "create jobs.batch",
        "get other",
        "get pods/log",
        "list other",
        "other none",
        "other other",
        "update pods/log",
    ];
    assert_eq!(kinds(&observer), expected.map(str::to_owned).into());
    let series =
        r#"requests_total{verb="other",resource="none",source="not a read of objects",code="other"}"#;
    assert_eq!(value(&observer, series), 50.0);
}

#[test]
fn series_are_bounded_if_upstream_serves_every_name() {
    let observer = Observer::default();
    for number in 0..2 * MAX_SERIES {
        pass(&observer, "GET", &format!("/apis/any.example/v1/things{number}"), 200);
    }
    pass(&observer, "GET", "/apis/any.example/v1/things0", 404);
    pass(&observer, "POST", "/apis/any.example/v1/things0", 201);

    let totals = observer.totals();
    assert_eq!(totals.len(), MAX_SERIES + 2, "a list and a create of `other`");
    assert_eq!(totals.iter().map(|total| total.requests).sum::<u64>(), 2 * MAX_SERIES as u64 + 2);
    let first = totals.iter().find(|total| &*total.resource == "things0.any.example").unwrap();
    assert_eq!((first.requests, first.succeeded), (2, 1));
}

#[test]
fn a_record_has_the_selectors_bounded_text_and_no_credential() {
    let (observer, recorder) = recorded();
    let uri =
        "/api/v1/namespaces/a/pods?labelSelector=app%3Dweb&fieldSelector=b%3Dc&shardSelector=d&token=canary";
    let mut parts = parts("GET", uri);
    let trace_id = "0af7651916cd43dd8448eb211c80319c";
    parts.headers.insert("traceparent", format!("00-{trace_id}-b7ad6b7169203331-01").parse().unwrap());
    parts.headers.insert("authorization", HeaderValue::from_static("Bearer canary"));
    parts.headers.insert("user-agent", HeaderValue::from_bytes(&[0xff; 1_000]).unwrap());
    drop(observer.start(&parts, None).respond(&response(200, None)));

    let (record, ..) = recorder.0.lock().remove(0);
    let texts = [&record.namespace, &record.label_selector, &record.field_selector, &record.shard_selector];
    assert_eq!(texts.map(|text| &**text), ["a", "app=web", "b=c", "d"]);
    assert_eq!(record.trace_id.as_deref(), Some(trace_id));
    assert_eq!(*record.user_agent, "\u{fffd}".repeat(MAX_TEXT_BYTES / 3));
    assert!(record.has_credential && !format!("{record:?}").contains("canary"), "{record:?}");
}

#[test]
fn a_watch_with_initial_events_from_upstream_is_counted_apart_and_keeps_its_source() {
    let observer = Observer::default();
    for source in ["mirror", "mirror; list", "mirror; revision"] {
        let response = Response::builder().header("weir-answered-by", source).body(()).unwrap();
        drop(observer.start(&parts("GET", "/api/v1/pods?watch=1"), None).respond(&response));
    }
    assert_eq!(observer.listed_upstream(), BTreeMap::from([(Arc::from("pods"), 1)]));
    let totals: Vec<_> = observer.totals().iter().map(|total| (total.source, total.succeeded)).collect();
    assert_eq!(totals, [(Source::Mirror, 3)]);
}

#[tokio::test(start_paused = true)]
async fn failed_requests_are_summed_by_code() {
    let observer = Observer::default();
    for (method, code) in [("GET", 101), ("GET", 200), ("GET", 304), ("GET", 403), ("PUT", 403), ("GET", 520)]
    {
        pass(&observer, method, "/version", code);
    }
    drop(observer.start(&parts("GET", "/version"), None).respond(&response(429, None)));
    let expected = [("403", 2), ("429", 1), ("other", 1)].map(|(code, count)| (code.to_owned(), count));
    assert_eq!(observer.failed(), expected.into());
}
