//! Tests of `fill` and of the loopback restriction on targets.

use weir_bench::load::client::HttpVersion;
use weir_bench::load::collection::ResourceKind;
use weir_bench::load::fill::fill;
use weir_bench::load::target::{AllowedTargets, Target, TargetError, TargetSource};

use crate::common::{Fixture, settings};

#[tokio::test]
async fn fill_creates_only_missing_objects() {
    for wire in [HttpVersion::Http1, HttpVersion::Http2] {
        let fixture = Fixture::with(wire).await;
        for kind in ResourceKind::ALL {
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
    let request = weir_bench::load::client::ApiRequest::get("/api/v1/pods?limit=1");
    let page = fixture.endpoint.client().fetch(&request).await.unwrap();
    let page: serde_json::Value = serde_json::from_slice(&page).unwrap();
    assert_eq!(page["items"][0]["status"]["phase"], "Running");
}

#[tokio::test]
async fn non_loopback_targets_require_opt_in() {
    let url = "https://192.0.2.1:6443".parse().unwrap();
    let source = TargetSource::Server { url, token: None, ca_file: None };
    let refused = Target::load(&source, AllowedTargets::Loopback).await.map(drop);
    assert!(matches!(refused, Err(TargetError::NotLoopback(host)) if host == "192.0.2.1"));
    Target::load(&source, AllowedTargets::Anywhere).await.unwrap();
}
