//! Tests of the storm scenario and of A/B comparisons.

use std::sync::Arc;
use std::time::Duration;

use weir_bench::load::collection::Kind;
use weir_bench::load::fill::fill;
use weir_bench::load::lists::{Between, Form, ListSettings, Shape, Version};
use weir_bench::load::measure::{Endpoints, Measure};
use weir_bench::load::report::{Report, comparisons, html, table};
use weir_bench::load::run::{Endpoint, RunError, Writes};
use weir_bench::load::storm::StormSettings;
use weir_sim::{Fits, User};

use crate::common::{Bed, plan, settings};

fn storm(by_node: bool, tokens: &[&str]) -> StormSettings {
    let tokens = tokens.iter().map(|token| (*token).to_owned()).collect();
    StormSettings {
        kind: Kind::Pods,
        clients: 20,
        by_node,
        tokens,
        limit: Duration::from_secs(60),
        audit_log: None,
    }
}

#[tokio::test]
async fn all_clients_sync_after_retries() {
    let bed = Bed::filled(Kind::Pods, 10).await;
    bed.sim.with_users(|users| users.set("other", User::admin("other")));
    // One 429 for each client of the storm.
    bed.sim.instance(0).refuse(Fits::both("watch", bed.sim.resource("pods").unwrap()), 20, 429);
    bed.sim.take_requests();
    let row = storm(true, &["admin", "other"]).run(&bed.endpoint).await.unwrap();
    assert_eq!((row.count, row.checked, row.failed()), (20, 20, 0));
    let retries = row.figures.iter().find(|figure| figure.what == "retries").unwrap();
    assert_eq!(retries.value, 20.0);
    let requests = bed.sim.take_requests();
    let watches = |user: &str| {
        requests.iter().filter(|line| line.verb == "watch" && line.code == 200 && line.user == user).count()
    };
    assert_eq!((watches("admin"), watches("other")), (10, 10));
}

#[tokio::test]
async fn unauthenticated_client_fails_the_storm() {
    let bed = Bed::filled(Kind::Pods, 10).await;
    let ended = storm(false, &["nobody"]).run(&bed.endpoint).await;
    assert!(matches!(ended, Err(RunError::Request { .. })), "{ended:?}");
}

#[tokio::test]
async fn two_endpoints_alternate_each_round() {
    let (one, other) = (Bed::start().await, Bed::start().await);
    for bed in [&one, &other] {
        fill(&bed.endpoint, settings(Kind::Pods, 10)).await.unwrap();
        bed.sim.take_requests();
    }
    let lists = ListSettings {
        kind: Kind::Pods,
        shape: Shape::Node,
        form: Form::Json,
        version: Version::Any,
        between: Between::Nothing,
    };
    let endpoints = Endpoints::Two { a: one.endpoint.clone(), b: other.endpoint.clone(), rounds: 3 };
    let mut report = Report::begin(vec!["test".to_owned()]);
    Measure::Lists(lists).run(&endpoints, plan(30), &mut report).await.unwrap();
    assert_eq!(report.rows.len(), 6);
    assert!(report.rows.iter().all(|row| row.count == 10));
    let figures: Vec<_> = report.comparisons[0].ratios.iter().map(|ratio| ratio.figure).collect();
    assert!(figures.contains(&"p50 ms") && figures.contains(&"RSS MB"), "{figures:?}");
    for bed in [&one, &other] {
        let lists = bed.sim.take_requests().iter().filter(|line| line.uri.contains("spec.nodeName")).count();
        // Each round starts with an unmeasured warm-up list.
        assert_eq!(lists, 3 * (10 + 1));
    }
    let json = serde_json::to_value(&report).unwrap();
    assert_eq!(json["rows"][5]["latency"]["count"], 10);
    assert_eq!(table(&report.rows).lines().filter(|line| line.starts_with("| sim")).count(), 6);
    assert!(comparisons(&report.comparisons).contains("A / B"));
    assert!(html(&report).matches("<section>").count() == 6);
}

#[tokio::test]
async fn compared_endpoints_share_one_write_target() {
    let bed = Bed::filled(Kind::Pods, 10).await;
    bed.sim.with_users(|users| users.set("writer", User::admin("writer")));
    let b = Endpoint { target: bed.endpoint.target.as_token("writer").unwrap(), ..bed.endpoint.clone() };
    let writes = Writes { target: b.target.clone(), pids: b.pids.clone() };
    let a = Endpoint { writes: Some(Arc::new(writes)), ..bed.endpoint.clone() };
    let lists = ListSettings {
        kind: Kind::Pods,
        shape: Shape::Full,
        form: Form::Json,
        version: Version::Consistent,
        between: Between::Write,
    };
    bed.sim.take_requests();
    let mut report = Report::begin(vec!["test".to_owned()]);
    Measure::Lists(lists).run(&Endpoints::Two { a, b, rounds: 2 }, plan(20), &mut report).await.unwrap();
    let writers: Vec<_> = bed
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
