//! Tests of `fill`, of `clean` and of the loopback restriction on targets.

use serde_json::json;
use weir_bench::client::{ApiRequest, HttpVersion};
use weir_bench::collection::ResourceKind;
use weir_bench::decode::DecodedList;
use weir_bench::fill::{FillSettings, clean, clean_namespaces, fill, node};
use weir_bench::target::{AllowedTargets, Target, TargetError, TargetSource};

use crate::common::{Fixture, settings};

#[tokio::test]
async fn fill_creates_only_missing_objects() {
    for wire in [HttpVersion::Http1, HttpVersion::Http2] {
        let fixture = Fixture::with(wire).await;
        // Pods come last, because they bring their nodes.
        for kind in ResourceKind::ALL.into_iter().rev() {
            let first = fill(&fixture.endpoint, settings(kind, 7)).await.unwrap();
            assert_eq!((first.created, first.existed), (7, 0), "{kind}");
            let more = fill(&fixture.endpoint, settings(kind, 10)).await.unwrap();
            assert_eq!((more.created, more.existed), (3, 7), "{kind}");
            let expected = fixture.endpoint.expected_state(&fixture.endpoint.client(), kind).await.unwrap();
            assert_eq!(expected.len(), 10, "{kind}");
        }
    }
}

#[tokio::test]
async fn pods_get_their_status() {
    let fixture = Fixture::filled(ResourceKind::Pods, 3).await;
    let request = ApiRequest::get("/api/v1/pods?limit=1");
    let page = fixture.endpoint.client().fetch(&request).await.unwrap();
    let page: serde_json::Value = serde_json::from_slice(&page).unwrap();
    assert_eq!(page["items"][0]["status"]["phase"], "Running");
}

#[tokio::test]
async fn pods_get_their_nodes_and_service_accounts() {
    for (pods, nodes) in [(3, 3), (9, 5)] {
        let fixture = Fixture::filled(ResourceKind::Pods, pods).await;
        let expected: Vec<_> = (0..nodes).map(node).collect();
        assert_eq!(names(&fixture, "/api/v1/nodes").await, expected);
        assert_eq!(names(&fixture, "/api/v1/serviceaccounts").await, ["default"; 3]);
    }
}

#[tokio::test]
async fn clean_deletes_only_objects_with_the_label_and_the_name_of_a_fill() {
    let fixture = Fixture::filled_with(&ResourceKind::ALL, 7).await;
    let labelled = json!({"app.kubernetes.io/managed-by": "weir-bench"});
    for (path, name, labels) in [
        ("/api/v1/namespaces", "weir-bench-0999", json!({})),
        ("/api/v1/namespaces", "weir-bench-results", labelled.clone()),
        ("/api/v1/namespaces/default/configmaps", "configmap-0000001", labelled.clone()),
        ("/api/v1/namespaces/weir-bench-0999/configmaps", "configmap-0000002", json!({})),
        ("/api/v1/nodes", "weir-bench-node-real", json!({})),
        ("/api/v1/nodes", "worker", labelled),
    ] {
        let object = json!({"metadata": {"name": name, "labels": labels}});
        fixture.endpoint.client().fetch(&ApiRequest::create(path, object.to_string())).await.unwrap();
    }
    let mut namespaces = names(&fixture, "/api/v1/namespaces").await;
    for expected in [7, 0] {
        for kind in ResourceKind::ALL {
            assert_eq!(clean(&fixture.endpoint, kind).await.unwrap(), expected, "{kind}");
        }
    }
    assert_eq!(clean_namespaces(&fixture.endpoint).await.unwrap(), 3);
    namespaces.retain(|name| !name.starts_with("weir-bench-000"));
    assert_eq!(names(&fixture, "/api/v1/namespaces").await, namespaces);
    assert_eq!(names(&fixture, "/api/v1/configmaps").await, ["configmap-0000001", "configmap-0000002"]);
    assert_eq!(names(&fixture, "/api/v1/nodes").await, ["weir-bench-node-real", "worker"]);
    assert!(names(&fixture, "/api/v1/pods").await.is_empty());
}

#[tokio::test]
async fn clean_reads_every_page() {
    let fixture = Fixture::start().await;
    let leases = FillSettings { size: 0, ..settings(ResourceKind::Leases, 501) };
    fill(&fixture.endpoint, leases).await.unwrap();
    assert_eq!(clean(&fixture.endpoint, ResourceKind::Leases).await.unwrap(), 501);
}

async fn names(fixture: &Fixture, path: &str) -> Vec<String> {
    let body = fixture.endpoint.client().fetch(&ApiRequest::get(path)).await.unwrap();
    DecodedList::parse(&body).unwrap().items.iter().map(|item| item.key.name().to_owned()).collect()
}

#[tokio::test]
async fn non_loopback_targets_require_opt_in() {
    let url = "https://192.0.2.1:6443".parse().unwrap();
    let source = TargetSource::Server { url, token: None, ca_file: None };
    let refused = Target::load(&source, AllowedTargets::Loopback).await.map(drop);
    assert!(matches!(refused, Err(TargetError::NotLoopback(host)) if host == "192.0.2.1"));
    Target::load(&source, AllowedTargets::Anywhere).await.unwrap();
}
