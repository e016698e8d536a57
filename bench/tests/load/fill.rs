//! Tests of `fill`, of `clean` and of the restrictions on targets.

use serde_json::json;
use weir_bench::client::{ApiRequest, HttpVersion};
use weir_bench::collection::ResourceKind;
use weir_bench::decode::DecodedList;
use weir_bench::fill::{FillSettings, clean, clean_namespaces, fill, node};
use weir_bench::run::{Endpoint, RunError};
use weir_bench::target::{AllowedTargets, Target, TargetError, TargetSource};
use weir_sim::{RequestFilter, User};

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
            let again = fill(&fixture.endpoint, settings(kind, 10)).await.unwrap();
            assert_eq!((again.created, again.existed, again.completed), (0, 10, 0), "{kind}");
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
async fn a_second_fill_gives_half_made_pods_their_status() {
    let fixture = Fixture::filled(ResourceKind::Pods, 2).await;
    let labels = json!({"app.kubernetes.io/managed-by": "weir-bench"});
    let pod = json!({"metadata": {"name": "pod-0000003", "labels": labels}, "status": {"phase": "Pending"}});
    let pods = "/api/v1/namespaces/weir-bench-0000/pods";
    let client = fixture.endpoint.client();
    client.fetch(&ApiRequest::create(pods, pod.to_string())).await.unwrap();
    let summary = fill(&fixture.endpoint, settings(ResourceKind::Pods, 4)).await.unwrap();
    assert_eq!((summary.created, summary.existed, summary.completed), (1, 3, 1));
    let pod = client.fetch(&ApiRequest::get(format!("{pods}/pod-0000003"))).await.unwrap();
    assert_eq!(serde_json::from_slice::<serde_json::Value>(&pod).unwrap()["status"]["phase"], "Running");
}

#[tokio::test]
async fn a_conflict_without_an_object_is_retried() {
    let fixture = Fixture::start().await;
    let creations = RequestFilter::both("create", fixture.sim.resource("configmaps").unwrap());
    fixture.sim.instance(0).refuse(creations, 3, 409);
    let summary = fill(&fixture.endpoint, settings(ResourceKind::ConfigMaps, 4)).await.unwrap();
    assert_eq!((summary.created, summary.existed), (4, 0));
    assert_eq!(names(&fixture, "/api/v1/configmaps").await.len(), 4);
    assert_eq!(fixture.sim.take_requests().iter().filter(|line| line.code == 409).count(), 3);
}

#[tokio::test]
async fn an_object_with_the_name_of_a_fill_but_not_its_label_is_refused() {
    let fixture = Fixture::start().await;
    let foreign = json!({"metadata": {"name": node(0)}});
    fixture.endpoint.client().fetch(&ApiRequest::create("/api/v1/nodes", foreign.to_string())).await.unwrap();
    let error = fill(&fixture.endpoint, settings(ResourceKind::Pods, 3)).await.unwrap_err();
    assert!(error.to_string().starts_with("/api/v1/nodes/weir-bench-node-00000 exists without"), "{error}");
    assert!(names(&fixture, "/api/v1/pods").await.is_empty(), "no pod may be bound to it");
}

#[tokio::test]
async fn other_nodes_and_nodes_that_cannot_be_listed_need_consent() {
    let fixture = Fixture::filled(ResourceKind::Nodes, 3).await;
    fixture.endpoint.require_no_real_nodes().await.unwrap();
    let refusal = async |endpoint: &Endpoint| match endpoint.require_no_real_nodes().await {
        Err(RunError::Unfit(message)) if message.contains("pass --i-own-this-cluster") => message,
        other => panic!("{other:?}"),
    };

    fixture.sim.with_users(|users| users.set("guest", User::named("guest")));
    let target = fixture.endpoint.target.with_token("guest").unwrap();
    let message = refusal(&Endpoint { target, ..fixture.endpoint.clone() }).await;
    assert!(message.contains("does not list its Nodes (403 Forbidden)"), "{message}");

    // It follows the generator's own Nodes in a list.
    let worker = json!({"metadata": {"name": "worker"}});
    fixture.endpoint.client().fetch(&ApiRequest::create("/api/v1/nodes", worker.to_string())).await.unwrap();
    let message = refusal(&fixture.endpoint).await;
    assert!(message.contains(r#"did not create, "worker""#), "{message}");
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
