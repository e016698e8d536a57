//! Tests of the storm scenario and of A/B comparisons.

use std::sync::Arc;
use std::time::Duration;

use weir_bench::client::ApiRequest;
use weir_bench::collection::ResourceKind;
use weir_bench::fill::{FillSettings, fill};
use weir_bench::lists::{BeforeList, ListConsistency, ListEncoding, ListSettings, ListShape};
use weir_bench::measure::{Endpoints, Scenario};
use weir_bench::report::{Report, comparisons, html, table};
use weir_bench::run::{Endpoint, RunError, WriteTarget};
use weir_bench::storm::StormSettings;
use weir_sim::{RequestFilter, User};

use crate::common::{Fixture, plan, settings};

fn storm(by_node: bool, tokens: &[&str]) -> StormSettings {
    let tokens = tokens.iter().map(|token| (*token).to_owned()).collect();
    StormSettings {
        kind: ResourceKind::Pods,
        clients: 20,
        by_node,
        tokens,
        limit: Duration::from_secs(60),
        audit_log: None,
    }
}

#[tokio::test]
async fn all_clients_sync_after_retries() {
    let fixture = Fixture::filled(ResourceKind::Pods, 10).await;
    fixture.sim.with_users(|users| users.set("other", User::admin("other")));
    // One 429 for each client of the storm.
    fixture.sim.instance(0).refuse(
        RequestFilter::both("watch", fixture.sim.resource("pods").unwrap()),
        20,
        429,
    );
    fixture.sim.take_requests();
    let row = storm(true, &["admin", "other"]).run(&fixture.endpoint).await.unwrap();
    assert_eq!((row.count, row.checked, row.failed()), (20, 20, 20));
    let retries = row.figures.iter().find(|figure| figure.what == "retries").unwrap();
    assert_eq!(retries.value, 20.0);
    assert!(row.failures.iter().all(|failure| failure.what.ends_with("(retried)")), "{:?}", row.failures);
    let requests = fixture.sim.take_requests();
    let watches = |user: &str| {
        requests.iter().filter(|line| line.verb == "watch" && line.code == 200 && line.user == user).count()
    };
    assert_eq!((watches("admin"), watches("other")), (10, 10));
}

#[tokio::test]
async fn unauthenticated_client_fails_the_storm() {
    let fixture = Fixture::filled(ResourceKind::Pods, 10).await;
    let result = storm(false, &["nobody"]).run(&fixture.endpoint).await;
    assert!(matches!(result, Err(RunError::Request { .. })), "{result:?}");
}

#[tokio::test]
async fn two_endpoints_alternate_each_round() {
    let one = Fixture::start().await;
    let other = Fixture::start().await;
    for fixture in [&one, &other] {
        fill(&fixture.endpoint, settings(ResourceKind::Pods, 10)).await.unwrap();
        fixture.sim.take_requests();
    }
    let lists = ListSettings {
        kind: ResourceKind::Pods,
        shape: ListShape::Node,
        form: ListEncoding::Json,
        version: ListConsistency::Any,
        between: BeforeList::Nothing,
    };
    let endpoints = Endpoints::Two { a: one.endpoint.clone(), b: other.endpoint.clone(), rounds: 3 };
    let mut report = Report::begin(vec!["test".to_owned()]);
    Scenario::Lists(lists).run(&endpoints, plan(30), &mut report).await.unwrap();
    assert_eq!(report.rows.len(), 6);
    assert!(report.rows.iter().all(|row| row.count == 10));
    let figures: Vec<_> = report.comparisons[0].ratios.iter().map(|ratio| ratio.figure).collect();
    assert!(figures.contains(&"p50 ms") && figures.contains(&"RSS MB"), "{figures:?}");
    for fixture in [&one, &other] {
        let lists =
            fixture.sim.take_requests().iter().filter(|line| line.uri.contains("spec.nodeName")).count();
        // Each round starts with an unmeasured warm-up list.
        assert_eq!(lists, 3 * (10 + 1));
    }
    let json = serde_json::to_value(&report).unwrap();
    assert_eq!(json["rows"][5]["latency"]["count"], 10);
    assert_eq!(table(&report.rows).lines().filter(|line| line.starts_with("| sim")).count(), 6);
    assert!(comparisons(&report.comparisons).contains("A / B"));
    assert_eq!(html(&report).matches("<section>").count(), 1, "all rounds share their plots");
}

#[tokio::test]
async fn copies_of_one_cluster_do_not_judge_each_other() {
    let copies = [Fixture::start().await, Fixture::start().await];
    let mut contents = Vec::new();
    for copy in &copies {
        // The copy's objects get the original's uids, since the seed and the order of writes are the same.
        let one_by_one = FillSettings { under_way: 1, ..settings(ResourceKind::ConfigMaps, 4) };
        fill(&copy.endpoint, one_by_one).await.unwrap();
        contents.push(copy.endpoint.client().fetch(&ApiRequest::get("/api/v1/configmaps")).await.unwrap());
    }
    assert_eq!(contents[0], contents[1]);
    let lists = ListSettings {
        kind: ResourceKind::ConfigMaps,
        shape: ListShape::Full,
        form: ListEncoding::Json,
        version: ListConsistency::Consistent,
        between: BeforeList::Write,
    };
    lists.run(&copies[1].endpoint, plan(5)).await.unwrap();
    let [a, b] = copies.each_ref().map(|copy| copy.endpoint.clone());
    let mut report = Report::begin(Vec::new());
    Scenario::Lists(lists).run(&Endpoints::Two { a, b, rounds: 2 }, plan(4), &mut report).await.unwrap();
    assert_eq!(report.rows.iter().map(|row| row.checked).sum::<u64>(), 8);
}

#[tokio::test]
async fn compared_endpoints_share_one_write_target() {
    let fixture = Fixture::filled(ResourceKind::Pods, 10).await;
    fixture.sim.with_users(|users| users.set("writer", User::admin("writer")));
    let b = Endpoint {
        target: fixture.endpoint.target.with_token("writer").unwrap(),
        ..fixture.endpoint.clone()
    };
    let writes = WriteTarget { name: b.name.clone(), target: b.target.clone(), pids: b.pids.clone() };
    let a = Endpoint { writes: Some(Arc::new(writes)), ..fixture.endpoint.clone() };
    let lists = ListSettings {
        kind: ResourceKind::Pods,
        shape: ListShape::Full,
        form: ListEncoding::Json,
        version: ListConsistency::Consistent,
        between: BeforeList::Write,
    };
    fixture.sim.take_requests();
    let mut report = Report::begin(vec!["test".to_owned()]);
    Scenario::Lists(lists).run(&Endpoints::Two { a, b, rounds: 2 }, plan(20), &mut report).await.unwrap();
    let writers: Vec<_> = fixture
        .sim
        .take_requests()
        .into_iter()
        .filter(|line| line.verb == "patch")
        .map(|line| line.user)
        .collect();
    // Each endpoint starts each of its two rounds with an unmeasured write and list.
    assert_eq!(writers, vec!["writer"; 4 * (10 + 1)]);
    for pair in report.rows.chunks(2) {
        assert_eq!((pair[0].background_cpu_seconds, pair[1].other_cpu_seconds), (0.0, 0.0));
        assert_eq!(pair[0].other_cpu_seconds, pair[1].background_cpu_seconds);
    }
}
