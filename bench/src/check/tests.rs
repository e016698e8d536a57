//! Tests of the verifiers: each accepts a correct response and rejects one with a single fault.

use weir_core::{ObjectKey, ResourceVersion};

use super::{ExpectedState, Freshness, Violation, WatchCheck, WatchStart};
use crate::collection::{ResourceKind, Scope, nth_range};
use crate::decode::{DecodedItem, DecodedList, DecodedObject, Event, EventKind};

fn rv(number: u64) -> ResourceVersion {
    ResourceVersion::new(number)
}

fn key(name: &str) -> ObjectKey {
    ObjectKey::new("weir-bench-0", &format!("pod-{name}"))
}

fn object(name: &str, at: u64) -> DecodedObject {
    DecodedObject {
        key: key(name),
        rv: rv(at),
        uid: name.to_owned(),
        node: format!("on-{name}"),
        tier: "t".into(),
        has_own_label: true,
    }
}

/// Three objects as of 10; then b was written at 12, a at 15, b again at 17.
fn expected_state() -> ExpectedState {
    let foreign = DecodedObject { key: ObjectKey::new("default", "a"), ..object("x", 3) };
    let objects = vec![foreign, object("a", 5), object("b", 7), object("c", 10)];
    let mut expected = ExpectedState::new(ResourceKind::Pods, rv(10), objects);
    // Acknowledged out of order.
    for (name, at) in [("b", 17), ("b", 12), ("a", 15)] {
        expected.record_write(&key(name), rv(at));
    }
    expected
}

fn list(at: u64, items: &[(&str, u64)]) -> DecodedList {
    let items = items.iter().map(|(name, at)| DecodedItem { key: key(name), rv: rv(*at) }).collect();
    DecodedList { rv: rv(at), next: String::new(), items }
}

fn verify(list: &DecodedList) -> Result<(), Violation> {
    expected_state().check_list(list, &Scope::All, Freshness::Any)
}

#[test]
fn correct_lists_pass_at_every_revision() {
    for (at, a, b) in
        [(10, 5, 7), (11, 5, 7), (12, 5, 12), (15, 15, 12), (16, 15, 12), (17, 15, 17), (99, 15, 17)]
    {
        verify(&list(at, &[("a", a), ("b", b), ("c", 10)])).unwrap();
    }
}

#[test]
fn foreign_objects_are_ignored() {
    let mut with_foreign = list(17, &[("a", 15), ("b", 17), ("c", 10)]);
    with_foreign.items.insert(0, DecodedItem { key: ObjectKey::new("default", "new"), rv: rv(16) });
    verify(&with_foreign).unwrap();
}

#[test]
fn list_with_a_stale_object_is_rejected() {
    let result = verify(&list(17, &[("a", 15), ("b", 12), ("c", 10)]));
    assert_eq!(result, Err(Violation::Content { at: rv(17), key: key("b"), got: rv(12), wanted: rv(17) }));
}

#[test]
fn list_with_an_object_newer_than_itself_is_rejected() {
    let result = verify(&list(16, &[("a", 15), ("b", 17), ("c", 10)]));
    assert_eq!(result, Err(Violation::Newer { at: rv(16), key: key("b"), rv: rv(17) }));
}

#[test]
fn list_missing_any_object_is_rejected() {
    let whole = [("a", 15), ("b", 17), ("c", 10)];
    for missing in 0..3 {
        let mut items = whole.to_vec();
        let (name, _) = items.remove(missing);
        assert_eq!(verify(&list(17, &items)), Err(Violation::Lacking { at: rv(17), key: key(name) }));
    }
}

#[test]
fn list_from_before_the_initial_one_must_have_the_objects_that_are_unchanged_since() {
    // c was written at 10, and d was deleted by then.
    verify(&list(8, &[("a", 5), ("b", 7)])).unwrap();
    verify(&list(8, &[("a", 5), ("b", 7), ("c", 2), ("d", 3)])).unwrap();
    assert_eq!(verify(&list(8, &[("a", 5)])), Err(Violation::Lacking { at: rv(8), key: key("b") }));
    let outdated = verify(&list(8, &[("a", 4), ("b", 7)]));
    assert_eq!(outdated, Err(Violation::Content { at: rv(8), key: key("a"), got: rv(4), wanted: rv(5) }));
}

#[test]
fn version_that_contradicts_the_initial_list_is_rejected() {
    let result = verify(&list(11, &[("a", 9), ("b", 7), ("c", 10)]));
    assert_eq!(result, Err(Violation::Content { at: rv(11), key: key("a"), got: rv(9), wanted: rv(5) }));
}

#[test]
fn list_with_a_nonexistent_object_is_rejected() {
    let result = verify(&list(17, &[("a", 15), ("aa", 11), ("b", 17), ("c", 10)]));
    assert_eq!(result, Err(Violation::Invented { at: rv(17), key: key("aa") }));
    let result = verify(&list(17, &[("a", 15), ("b", 17), ("c", 10), ("d", 11)]));
    assert_eq!(result, Err(Violation::Invented { at: rv(17), key: key("d") }));
}

#[test]
fn unordered_or_duplicate_keys_are_rejected() {
    let swapped = verify(&list(17, &[("b", 17), ("a", 15), ("c", 10)]));
    assert_eq!(swapped, Err(Violation::Order { at: rv(17), key: key("a") }));
    let twice = verify(&list(17, &[("a", 15), ("b", 17), ("b", 17), ("c", 10)]));
    assert_eq!(twice, Err(Violation::Order { at: rv(17), key: key("b") }));
}

#[test]
fn list_must_meet_the_requested_freshness() {
    let expected = expected_state();
    let list = list(16, &[("a", 15), ("b", 12), ("c", 10)]);
    let verify = |freshness| expected.check_list(&list, &Scope::All, freshness);
    verify(Freshness::AtLeast(rv(15))).unwrap();
    assert_eq!(verify(Freshness::AtLeast(rv(17))), Err(Violation::Stale { at: rv(16), known: rv(17) }));
    verify(Freshness::Exactly(rv(16))).unwrap();
    assert_eq!(verify(Freshness::Exactly(rv(17))), Err(Violation::NotExact { at: rv(16), asked: rv(17) }));
}

#[test]
fn scoped_list_must_match_its_scope() {
    let expected = expected_state();
    let verify =
        |scope: &Scope, items: &[(&str, u64)]| expected.check_list(&list(17, items), scope, Freshness::Any);
    let node = Scope::Node("on-b".to_owned());
    verify(&node, &[("b", 17)]).unwrap();
    assert_eq!(verify(&node, &[("a", 15), ("b", 17)]), Err(Violation::OutOfScope { key: key("a") }));
    assert_eq!(verify(&node, &[]), Err(Violation::Lacking { at: rv(17), key: key("b") }));
    let all = [("a", 15), ("b", 17), ("c", 10)];
    let is_in = |name: &str, shard| expected.is_in(&Scope::Shard(nth_range(shard, 2)), &key(name));
    for shard in 0..2 {
        let part: Vec<_> = all.into_iter().filter(|(name, _)| is_in(name, shard)).collect();
        verify(&Scope::Shard(nth_range(shard, 2)), &part).unwrap();
        // A server that ignores the selector sends everything.
        let ignored = verify(&Scope::Shard(nth_range(shard, 2)), &all);
        assert_eq!(ignored.is_err(), part.len() < 3, "{shard}");
    }
}

#[test]
fn writes_by_other_clients_are_tolerated() {
    for (c, is_valid) in [(10, true), (14, true), (17, true), (9, false)] {
        let verified = verify(&list(17, &[("a", 15), ("b", 17), ("c", c)]));
        assert_eq!(verified.is_ok(), is_valid, "{c}: {verified:?}");
    }
}

#[test]
fn objects_deleted_by_other_clients_are_excluded() {
    let mut expected = expected_state();
    expected.exclude(&key("b"));
    for items in [&[("a", 15), ("c", 10)][..], &[("a", 15), ("b", 2), ("c", 10)]] {
        expected.check_list(&list(17, items), &Scope::All, Freshness::Any).unwrap();
    }
    let short = expected.check_list(&list(17, &[("a", 15)]), &Scope::All, Freshness::Any);
    assert_eq!(short, Err(Violation::Lacking { at: rv(17), key: key("c") }));
}

fn event(kind: EventKind, name: &str, at: u64) -> Event {
    Event { kind, key: Some(key(name)), rv: rv(at), due_nanos: None, number: None }
}

fn bookmark(at: u64, ends_initial: bool) -> Event {
    Event { kind: EventKind::Bookmark { ends_initial }, key: None, rv: rv(at), due_nanos: None, number: None }
}

/// Verifies a watch that started at revision 10 and received `events`.
fn verify_watch(scope: Scope, events: &[(&str, u64)]) -> Result<(), Violation> {
    let mut check = WatchCheck::new(scope, WatchStart::After(rv(10)));
    for (name, at) in events {
        check.record(&event(EventKind::Modified, name, *at))?;
    }
    check.finish(&expected_state())
}

#[test]
fn complete_watch_passes() {
    verify_watch(Scope::All, &[("b", 12), ("a", 15), ("b", 17)]).unwrap();
    // A watch is verified only up to its last revision.
    verify_watch(Scope::All, &[("b", 12), ("a", 15)]).unwrap();
    verify_watch(Scope::Node("on-a".to_owned()), &[("a", 15)]).unwrap();
}

#[test]
fn reordered_or_duplicate_events_are_rejected() {
    let back = verify_watch(Scope::All, &[("a", 15), ("b", 12)]);
    assert_eq!(back, Err(Violation::Backwards { key: key("b"), rv: rv(12), last: rv(15) }));
    let twice = verify_watch(Scope::All, &[("b", 12), ("b", 12)]);
    assert_eq!(twice, Err(Violation::Backwards { key: key("b"), rv: rv(12), last: rv(12) }));
    let old = verify_watch(Scope::All, &[("c", 10)]);
    assert_eq!(old, Err(Violation::Backwards { key: key("c"), rv: rv(10), last: rv(10) }));
}

#[test]
fn watch_with_a_gap_is_rejected() {
    let gap = verify_watch(Scope::All, &[("b", 12), ("b", 17)]);
    assert_eq!(gap, Err(Violation::Gap { from: rv(10), to: rv(17), key: key("a"), rv: rv(15) }));
}

#[test]
fn bookmark_must_not_skip_events_or_go_backward() {
    let mut check = WatchCheck::new(Scope::All, WatchStart::After(rv(10)));
    check.record(&event(EventKind::Modified, "b", 12)).unwrap();
    check.record(&bookmark(16, false)).unwrap();
    let gap = Violation::Gap { from: rv(10), to: rv(16), key: key("a"), rv: rv(15) };
    assert_eq!(check.finish(&expected_state()), Err(gap));
    let back = check.record(&bookmark(15, false));
    assert_eq!(back, Err(Violation::BookmarkBackwards { rv: rv(15), last: rv(16) }));
}

#[test]
fn out_of_scope_event_is_rejected() {
    let more = verify_watch(Scope::Node("on-b".to_owned()), &[("b", 12), ("a", 15), ("b", 17)]);
    assert_eq!(more, Err(Violation::OutOfScope { key: key("a") }));
}

#[test]
fn initial_events_come_in_any_order_and_once() {
    let mut check = WatchCheck::new(Scope::All, WatchStart::Initial);
    for (name, at) in [("c", 10), ("a", 5), ("b", 12)] {
        check.record(&event(EventKind::Added, name, at)).unwrap();
    }
    let twice = check.clone().record(&event(EventKind::Added, "a", 15));
    assert_eq!(twice, Err(Violation::Repeated { key: key("a") }));
    check.record(&bookmark(12, true)).unwrap();
    assert!(check.is_live());
    check.record(&event(EventKind::Modified, "a", 15)).unwrap();
    check.finish(&expected_state()).unwrap();
}

#[test]
fn stale_initial_events_are_rejected() {
    let mut check = WatchCheck::new(Scope::All, WatchStart::Initial);
    for (name, at) in [("a", 5), ("b", 7)] {
        check.record(&event(EventKind::Added, name, at)).unwrap();
    }
    check.record(&bookmark(12, true)).unwrap();
    let result = check.finish(&expected_state());
    assert_eq!(result, Err(Violation::Content { at: rv(12), key: key("b"), got: rv(7), wanted: rv(12) }));
}
