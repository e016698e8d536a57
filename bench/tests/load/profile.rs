//! Tests of load profiles: the requests that they stand for, and the errors that name a key.

use weir_bench::collection::ResourceKind;
use weir_bench::measure::Endpoints;
use weir_bench::report::{Report, Row};
use weir_bench::run::Endpoint;
use weir_bench::{Document, Profile, Workload};
use weir_sim::RequestFilter;

use crate::common::Fixture;

const LIST: &str = "{shares: 1, staleList: {version: v1, resource: pods}}";

async fn run(fixture: &Fixture, text: &str) -> Vec<Row> {
    let mut report = Report::begin(Vec::new());
    let workload = Workload::Profile(Profile::parse(text.as_bytes()).unwrap());
    workload.run(&Endpoints::One(fixture.endpoint.clone()), &mut report).await.unwrap();
    report.rows
}

#[tokio::test]
async fn every_runner_sends_each_phase_in_its_shares() {
    let fixture = Fixture::filled(ResourceKind::Pods, 4).await;
    fixture.sim.take_requests();
    let text = "
count: 2
nodeAffinity: {pool: [load]}
serviceAccount: runner
loadProfile:
  version: 1
  description: two phases
  specs:
  - rate: 100
    total: 8
    duration: 3600
    conns: 2
    requests:
    - {shares: 30, staleList: {version: v1, resource: pods, seletor: a=b}}
    - {shares: 10, quorumList: {group: coordination.k8s.io, version: v1, resource: leases, namespace: default, limit: 2}}
    - {shares: 0, quorumList: {version: v1, resource: secrets}}
  - total: 3
    requests:
    - {shares: 1, watchList: {version: v1, resource: pods, fieldSelector: spec.nodeName=n}}
    - {shares: 1, staleGet: {version: v1, resource: namespaces, name: default}}
    - {shares: 1, quorumGet: {version: v1, resource: pods, namespace: default, name: missing}}
";
    let rows = run(&fixture, text).await;
    let counts: Vec<_> = rows.iter().map(|row| (row.count, row.failed())).collect();
    assert_eq!(counts, [(16, 0), (4, 0), (12, 0), (4, 2), (0, 2), (2, 0), (2, 0)]);
    assert_eq!((rows[0].planned_rate, rows[3].planned_rate), (Some(200.0), None));
    let requests = fixture.sim.take_requests();
    for (uri, count) in [
        ("/api/v1/pods?labelSelector=a%3Db&resourceVersion=0", 12),
        ("/apis/coordination.k8s.io/v1/namespaces/default/leases?limit=2", 4),
        ("/api/v1/pods?fieldSelector=spec.nodeName%3Dn&watch=true", 2),
        ("/api/v1/namespaces/default?resourceVersion=0", 2),
        ("/api/v1/secrets", 0),
    ] {
        assert_eq!(requests.iter().filter(|line| line.uri.contains(uri)).count(), count, "{uri}");
    }
}

/// Compares the fixture with itself in eight rounds, with a list for every 99 gets.
async fn compare_rare_lists(fixture: &Fixture, total: u64) -> Report {
    let get = "{shares: 99, staleGet: {version: v1, resource: namespaces, name: default}}";
    let text = format!("version: 1\nspec: {{total: {total}, requests: [{get}, {LIST}]}}");
    let [a, b] = ["A", "B"].map(|name| Endpoint { name: name.to_owned(), ..fixture.endpoint.clone() });
    let mut report = Report::begin(Vec::new());
    let workload = Workload::Profile(Profile::parse(text.as_bytes()).unwrap());
    workload.run(&Endpoints::Two { a, b, rounds: 8 }, &mut report).await.unwrap();
    report
}

#[tokio::test]
async fn a_comparison_sends_a_request_that_is_too_rare_for_one_round() {
    let fixture = Fixture::start().await;
    let report = compare_rare_lists(&fixture, 200).await;
    let lists = report.rows.iter().filter(|row| row.what.ends_with("staleList pods"));
    let lists: Vec<_> = lists.map(|row| (row.endpoint.as_str(), row.count)).collect();
    assert_eq!(lists, [("A", 1), ("B", 1), ("A", 1), ("B", 1)]);
    assert_eq!(fixture.sim.take_requests().iter().filter(|line| line.verb == "list").count(), 4);
    assert_eq!(report.comparisons.len(), 3);
}

#[tokio::test]
async fn a_request_that_was_never_sent_is_void_and_meets_no_requirement() {
    let report = compare_rare_lists(&Fixture::start().await, 8).await;
    let lists = report.rows.iter().filter(|row| row.what.ends_with("staleList pods"));
    assert_eq!(lists.map(|row| (row.held.0, row.void)).collect::<Vec<_>>(), [(0.0, true); 2]);
    let misses = Document::new(&report, &[], &["p99<1h".parse().unwrap()], None).misses();
    assert!(misses.len() == 2 && misses[0].ends_with("staleList pods: not measured"), "{misses:?}");
}

#[tokio::test]
async fn a_rejection_is_retried_only_if_the_profile_says_so() {
    let fixture = Fixture::start().await;
    for (retries, answered) in [(-1, 0), (0, 0), (1, 1)] {
        fixture.sim.instance(0).not_ready(RequestFilter::verb("list"), 1);
        let rows = run(
            &fixture,
            &format!("version: 1\nspec: {{total: 1, maxRetries: {retries}, requests: [{LIST}]}}"),
        )
        .await;
        assert_eq!((rows[0].count, rows[0].failed()), (answered, 1));
        assert_eq!(rows[0].failures[0].what.ends_with("(retried)"), answered == 1);
    }
}

#[tokio::test]
async fn a_phase_without_a_rate_ends_with_its_duration() {
    let text = format!("version: 1\nspec: {{duration: 1, disableHTTP2: true, requests: [{LIST}]}}");
    let rows = run(&Fixture::start().await, &text).await;
    assert!((1..1_000_000).contains(&rows[0].count) && rows[0].failed() == 0, "{rows:?}");
}

#[tokio::test]
async fn a_phase_that_cannot_reach_its_rate_ends_with_its_duration() {
    let text = format!("version: 1\nspec: {{rate: 1000000, duration: 1, requests: [{LIST}]}}");
    let rows = run(&Fixture::start().await, &text).await;
    assert!(rows[0].count < 1_000_000 && rows[0].void, "{rows:?}");
}

#[test]
fn an_error_names_the_key() {
    let spec = |keys: &str| format!("version: 1\nspec: {{{keys}, requests: [{LIST}]}}");
    let request =
        |entry: &str| format!("version: 1\nspecs: [{{requests: [{LIST}, {{shares: 1, {entry}}}]}}]");
    for (text, key) in [
        ("version: 2".to_owned(), "version"),
        ("version: 1".to_owned(), "specs"),
        ("loadProfile: {}\ncounts: 2".to_owned(), "counts"),
        (spec("rat: 1"), "spec.rat"),
        (spec("rate: -1"), "spec.rate"),
        (spec("total: many"), "spec.total"),
        (spec("conns: 4000000000"), "spec.conns"),
        (spec("contentType: cbor"), "spec.contentType"),
        (request("postDel: {}"), "specs[0].requests[1].postDel"),
        (request("getPodLog: {}"), ".getPodLog"),
        (request("staleList: {version: v1, resource: pods, limit: 1}"), "staleList.limit"),
        (request("watchList: {version: v1, resource: pods, name: a}"), "watchList.name"),
        (request("quorumGet: {version: v1, resource: pods}"), "quorumGet.name"),
        (request("put: {version: v1, resource: pods}"), "put.resource"),
        (request("patch: {version: v1, resource: pods, patchType: merge, body: x}"), "patch.body"),
    ] {
        let error = Profile::parse(text.as_bytes()).map(drop).unwrap_err().to_string();
        assert!(error.contains(&format!("{key}: ")), "{text}: {error}");
    }
}
