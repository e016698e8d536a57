//! Tests of freshness probes that upstream rejects.

use std::sync::Arc;

use tokio::time::Instant;
use weir_core::interest::Scope;
use weir_sim::Fits;

use super::fed::{Fed, LIMIT};
use super::{FIRST, ResumePosition};
use crate::feed::freshness::scope::Detail;

#[tokio::test]
async fn a_rejected_probe_affects_only_its_callers() {
    for code in [400, 429, 500] {
        let fed = Fed::start(40).await;
        let _one = fed.feed.open(ResumePosition::at(FIRST, fed.written()));
        fed.connected().await;
        fed.sim.instance(0).refuse(Fits::verb("list"), 1, code);
        let scope = Scope { namespace: Some("team-0".into()), name: None };
        let (newest, content) = tokio::join!(fed.feed.newest(false), fed.feed.scope(scope, Detail::Metadata));
        assert!(newest.is_some() != content.is_some(), "{code}: exactly one probe is rejected");
        let refused = Instant::now();
        assert!(fed.feed.newest(false).await.is_some(), "{code}: the next probe succeeds");
        // A 429 comes with `Retry-After: 1`.
        let rest = u64::from(code == 429);
        assert!(refused.elapsed().as_secs() <= rest, "{code}: over the same connection");
        assert_eq!((fed.counted()[2], fed.feed.counters().refused_questions.get()), (1, 1), "{code}");
    }
}

#[tokio::test]
async fn a_rejected_probe_is_not_retried_immediately() {
    let fed = Fed::start(41).await;
    let _one = fed.feed.open(ResumePosition::at(FIRST, fed.written()));
    fed.connected().await;
    fed.sim.instance(0).refuse(Fits::verb("list"), u32::MAX, 429);
    let began = Instant::now();
    for _ in 0..4 {
        assert_eq!(fed.feed.newest(false).await, None);
    }
    assert!(began.elapsed().as_millis() >= 300, "{:?}", began.elapsed());
}

/// Such an instance has lost etcd: its watches stay open but silent.
#[tokio::test]
async fn an_instance_that_fails_every_probe_is_left() {
    let fed = Fed::start(42).await;
    let _one = fed.feed.open(ResumePosition::at(FIRST, fed.written()));
    fed.connected().await;
    fed.sim.instance(0).refuse(Fits::verb("list"), u32::MAX, 500);
    tokio::time::pause();
    let began = Instant::now();
    while fed.feed.source().is_some() {
        assert_eq!(fed.feed.newest(false).await, None);
        assert!(began.elapsed().as_secs() < 30, "the feed did not leave the instance");
    }
    assert!(began.elapsed().as_secs() >= 10, "{:?}: a single failure is not enough", began.elapsed());
}

#[tokio::test]
async fn cs01_a_cached_scope_is_reused_only_while_nothing_is_written() {
    let fed = Fed::start(43).await;
    let _one = fed.feed.open(ResumePosition::at(FIRST, fed.written()));
    fed.connected().await;
    let ask = async || fed.feed.scope(Scope::default(), Detail::Metadata).await.expect("a small collection");
    let confirmed = async { while !Arc::ptr_eq(&ask().await, &ask().await) {} };
    tokio::time::timeout(LIMIT, confirmed).await.expect("who comes soon behind a list needs no other");
    for _ in 0..5 {
        fed.write(1);
        assert!(ask().await.revision() >= fed.written());
    }
}
