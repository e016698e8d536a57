//! Questions of a feed that upstream refuses.

use std::sync::Arc;

use tokio::time::Instant;
use weir_core::interest::Scope;
use weir_sim::Fits;

use super::super::super::scope::Detail;
use super::fed::{Fed, LIMIT};
use super::{FIRST, Standing};

#[tokio::test]
async fn a_question_that_upstream_refuses_costs_only_its_callers() {
    for code in [400, 429, 500] {
        let fed = Fed::start(40).await;
        let _one = fed.feed.open(Standing::at(FIRST, fed.written()));
        fed.connected().await;
        fed.sim.instance(0).refuse(Fits::verb("list"), 1, code);
        let scope = Scope { namespace: Some("team-0".into()), name: None };
        let (newest, content) = tokio::join!(fed.feed.newest(false), fed.feed.scope(scope, Detail::Metadata));
        assert!(newest.is_some() != content.is_some(), "{code}: one is refused and the other answered");
        let refused = Instant::now();
        assert!(fed.feed.newest(false).await.is_some(), "{code}: and asked again when somebody wants it");
        // A 429 wants to be left alone for a second.
        let rest = u64::from(code == 429);
        assert!(refused.elapsed().as_secs() <= rest, "{code}: over the same connection");
        assert_eq!((fed.counted()[2], fed.feed.counters().refused_questions.get()), (1, 1), "{code}");
    }
}

#[tokio::test]
async fn a_refused_question_is_not_asked_again_at_once() {
    let fed = Fed::start(41).await;
    let _one = fed.feed.open(Standing::at(FIRST, fed.written()));
    fed.connected().await;
    fed.sim.instance(0).refuse(Fits::verb("list"), u32::MAX, 429);
    let began = Instant::now();
    for _ in 0..4 {
        assert_eq!(fed.feed.newest(false).await, None);
    }
    assert!(began.elapsed().as_millis() >= 300, "{:?}", began.elapsed());
}

/// The storage of such an instance is gone: its watches stay open, and say nothing.
#[tokio::test]
async fn an_instance_that_fails_every_question_is_left() {
    let fed = Fed::start(42).await;
    let _one = fed.feed.open(Standing::at(FIRST, fed.written()));
    fed.connected().await;
    fed.sim.instance(0).refuse(Fits::verb("list"), u32::MAX, 500);
    tokio::time::pause();
    let began = Instant::now();
    while fed.feed.source().is_some() {
        assert_eq!(fed.feed.newest(false).await, None);
        assert!(began.elapsed().as_secs() < 30, "the feed stays there");
    }
    assert!(began.elapsed().as_secs() >= 10, "{:?}: one failure says nothing", began.elapsed());
}

#[tokio::test]
async fn cs01_what_a_scope_held_is_given_again_only_while_nothing_is_written() {
    let fed = Fed::start(43).await;
    let _one = fed.feed.open(Standing::at(FIRST, fed.written()));
    fed.connected().await;
    let ask = async || fed.feed.scope(Scope::default(), Detail::Metadata).await.expect("a small collection");
    let confirmed = async { while !Arc::ptr_eq(&ask().await, &ask().await) {} };
    tokio::time::timeout(LIMIT, confirmed).await.expect("who comes soon behind a list needs no other");
    for _ in 0..5 {
        fed.write(1);
        assert!(ask().await.revision() >= fed.written());
    }
}
