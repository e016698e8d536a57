//! Tests of which relists the feed reports as routine. Watches end with a 410 event after any other relist.

use weir_sim::{Node, Op, Preconditions, Release, StoreKey};

use super::EMPTY;
use super::fixture::{FeedFixture, read_to};

/// Whether the feed reports the relist that `fault` forces on its open watch.
async fn is_reported_as_routine(seed: u64, fault: impl FnOnce(&FeedFixture)) -> bool {
    let fixture = FeedFixture::start(seed).await;
    let subscriber = fixture.feed.open(EMPTY);
    read_to(&subscriber, fixture.last_write()).await;
    fixture.write(1);
    read_to(&subscriber, fixture.last_write()).await;
    fault(&fixture);
    assert_eq!(read_to(&subscriber, fixture.last_write()).await.lists, 1);
    fixture.feed.relist.borrow().is_some()
}

fn expire_watch(fixture: &FeedFixture) {
    fixture.write_unwatched(|| fixture.write(20));
}

#[tokio::test]
async fn a_relist_after_410_is_routine_unless_the_release_has_changed() {
    assert!(is_reported_as_routine(50, expire_watch).await);
    let change_release = |fixture: &FeedFixture| {
        expire_watch(fixture);
        fixture.sim.instance(0).become_release(Release::V1_36);
        // Otherwise a feed that gets the 410 late could still compare the releases, and would then relist routinely.
        fixture.sim.compact();
    };
    assert!(!is_reported_as_routine(50, change_release).await);
}

#[tokio::test]
async fn a_relist_after_an_unreadable_event_is_not_routine() {
    let write_unreadable_pod = |fixture: &FeedFixture| {
        let resource = fixture.sim.resource("pods").unwrap();
        let body = Node::parse(br#"{"metadata":{"name":"odd","labels":{"number":1}}}"#).unwrap();
        fixture.sim.apply(Op::Create { resource, namespace: Some("team-0".to_owned()), body }).unwrap();
        // The feed could not read a list with this pod either.
        let key = StoreKey::new(Some("team-0"), "odd");
        fixture.sim.apply(Op::Delete { resource, key, only_if: Preconditions::default() }).unwrap();
    };
    assert!(!is_reported_as_routine(51, write_unreadable_pod).await);
}
