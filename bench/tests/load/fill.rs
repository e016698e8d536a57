//! Tests of `fill` and of the loopback restriction on targets.

use weir_bench::load::client::Wire;
use weir_bench::load::collection::Kind;
use weir_bench::load::fill::fill;
use weir_bench::load::target::{Reach, Source, Target, TargetError};

use crate::common::{Bed, settings};

#[tokio::test]
async fn fill_creates_only_missing_objects() {
    for wire in [Wire::Http1, Wire::Http2] {
        let bed = Bed::with(wire).await;
        for kind in Kind::ALL {
            let first = fill(&bed.endpoint, settings(kind, 7)).await.unwrap();
            assert_eq!((first.created, first.existed), (7, 0), "{kind}");
            let more = fill(&bed.endpoint, settings(kind, 10)).await.unwrap();
            assert_eq!((more.created, more.existed), (3, 7), "{kind}");
            let truth = bed.endpoint.truth(&bed.endpoint.client(), kind).await.unwrap();
            assert_eq!(truth.len(), 10, "{kind}");
        }
    }
}

#[tokio::test]
async fn pods_get_their_status() {
    let bed = Bed::filled(Kind::Pods, 3).await;
    let ask = weir_bench::load::client::Ask::get("/api/v1/pods?limit=1");
    let page = bed.endpoint.client().fetch(&ask).await.unwrap();
    let page: serde_json::Value = serde_json::from_slice(&page).unwrap();
    assert_eq!(page["items"][0]["status"]["phase"], "Running");
}

#[tokio::test]
async fn non_loopback_targets_require_opt_in() {
    let url = "https://192.0.2.1:6443".parse().unwrap();
    let source = Source::Server { url, token: None, ca_file: None };
    let refused = Target::load(&source, Reach::Loopback).await.map(drop);
    assert!(matches!(refused, Err(TargetError::NotLoopback(host)) if host == "192.0.2.1"));
    Target::load(&source, Reach::Anywhere).await.unwrap();
}
