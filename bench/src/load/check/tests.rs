//! Tests of the verifiers: each accepts a correct response and rejects one with a single fault.

use weir_core::{ObjectKey, ResourceVersion};

use super::{Freshness, Truth, WatchBegin, WatchCheck, Wrong};
use crate::load::collection::{Kind, Scope, nth_range};
use crate::load::decode::{Event, EventKind, ItemRead, ListRead, ObjectRead};

fn rv(number: u64) -> ResourceVersion {
    ResourceVersion::new(number)
}

fn key(name: &str) -> ObjectKey {
    ObjectKey::new("weir-bench-0", &format!("pod-{name}"))
}

fn read(name: &str, at: u64) -> ObjectRead {
    ObjectRead {
        key: key(name),
        rv: rv(at),
        uid: name.to_owned(),
        node: format!("on-{name}"),
        tier: "t".into(),
    }
}

/// Three objects as of 10; then b was written at 12, a at 15, b again at 17.
fn truth() -> Truth {
    let foreign = ObjectRead { key: ObjectKey::new("default", "a"), ..read("x", 3) };
    let objects = vec![foreign, read("a", 5), read("b", 7), read("c", 10)];
    let mut truth = Truth::new(Kind::Pods, rv(10), objects);
    // Acknowledged out of order.
    for (name, at) in [("b", 17), ("b", 12), ("a", 15)] {
        truth.wrote(&key(name), rv(at));
    }
    truth
}

fn list(at: u64, items: &[(&str, u64)]) -> ListRead {
    let items = items.iter().map(|(name, at)| ItemRead { key: key(name), rv: rv(*at) }).collect();
    ListRead { rv: rv(at), next: String::new(), items }
}

fn judge(list: &ListRead) -> Result<(), Wrong> {
    truth().check_list(list, &Scope::All, Freshness::Any)
}

#[test]
fn correct_lists_pass_at_every_revision() {
    for (at, a, b) in
        [(10, 5, 7), (11, 5, 7), (12, 5, 12), (15, 15, 12), (16, 15, 12), (17, 15, 17), (99, 15, 17)]
    {
        judge(&list(at, &[("a", a), ("b", b), ("c", 10)])).unwrap();
    }
}

#[test]
fn foreign_objects_are_ignored() {
    let mut with_foreign = list(17, &[("a", 15), ("b", 17), ("c", 10)]);
    with_foreign.items.insert(0, ItemRead { key: ObjectKey::new("default", "new"), rv: rv(16) });
    judge(&with_foreign).unwrap();
}

#[test]
fn list_with_a_stale_object_is_rejected() {
    let wrong = judge(&list(17, &[("a", 15), ("b", 12), ("c", 10)]));
    assert_eq!(wrong, Err(Wrong::Content { at: rv(17), key: key("b"), got: rv(12), wanted: rv(17) }));
}

#[test]
fn list_with_an_object_newer_than_itself_is_rejected() {
    let wrong = judge(&list(16, &[("a", 15), ("b", 17), ("c", 10)]));
    assert_eq!(wrong, Err(Wrong::Newer { at: rv(16), key: key("b"), rv: rv(17) }));
}

#[test]
fn list_missing_any_object_is_rejected() {
    let whole = [("a", 15), ("b", 17), ("c", 10)];
    for missing in 0..3 {
        let mut items = whole.to_vec();
        let (name, _) = items.remove(missing);
        assert_eq!(judge(&list(17, &items)), Err(Wrong::Lacking { at: rv(17), key: key(name) }));
    }
}

#[test]
fn list_with_a_nonexistent_object_is_rejected() {
    let wrong = judge(&list(17, &[("a", 15), ("aa", 11), ("b", 17), ("c", 10)]));
    assert_eq!(wrong, Err(Wrong::Invented { at: rv(17), key: key("aa") }));
    let wrong = judge(&list(17, &[("a", 15), ("b", 17), ("c", 10), ("d", 11)]));
    assert_eq!(wrong, Err(Wrong::Invented { at: rv(17), key: key("d") }));
}

#[test]
fn unordered_or_duplicate_keys_are_rejected() {
    let swapped = judge(&list(17, &[("b", 17), ("a", 15), ("c", 10)]));
    assert_eq!(swapped, Err(Wrong::Order { at: rv(17), key: key("a") }));
    let twice = judge(&list(17, &[("a", 15), ("b", 17), ("b", 17), ("c", 10)]));
    assert_eq!(twice, Err(Wrong::Order { at: rv(17), key: key("b") }));
}

#[test]
fn list_must_meet_the_requested_freshness() {
    let (truth, list) = (truth(), list(16, &[("a", 15), ("b", 12), ("c", 10)]));
    let judge = |freshness| truth.check_list(&list, &Scope::All, freshness);
    judge(Freshness::AtLeast(rv(15))).unwrap();
    assert_eq!(judge(Freshness::AtLeast(rv(17))), Err(Wrong::Stale { at: rv(16), known: rv(17) }));
    judge(Freshness::Exactly(rv(16))).unwrap();
    assert_eq!(judge(Freshness::Exactly(rv(17))), Err(Wrong::NotExact { at: rv(16), asked: rv(17) }));
}

#[test]
fn scoped_list_must_match_its_scope() {
    let truth = truth();
    let judge =
        |scope: &Scope, items: &[(&str, u64)]| truth.check_list(&list(17, items), scope, Freshness::Any);
    let node = Scope::Node("on-b".to_owned());
    judge(&node, &[("b", 17)]).unwrap();
    assert_eq!(judge(&node, &[("a", 15), ("b", 17)]), Err(Wrong::OutOfScope { key: key("a") }));
    assert_eq!(judge(&node, &[]), Err(Wrong::Lacking { at: rv(17), key: key("b") }));
    let all = [("a", 15), ("b", 17), ("c", 10)];
    let is_in = |name: &str, shard| truth.is_in(&Scope::Shard(nth_range(shard, 2)), &key(name));
    for shard in 0..2 {
        let part: Vec<_> = all.into_iter().filter(|(name, _)| is_in(name, shard)).collect();
        judge(&Scope::Shard(nth_range(shard, 2)), &part).unwrap();
        // A server that ignores the selector sends everything.
        let ignored = judge(&Scope::Shard(nth_range(shard, 2)), &all);
        assert_eq!(ignored.is_err(), part.len() < 3, "{shard}");
    }
}

#[test]
fn writes_by_other_clients_are_tolerated() {
    for (c, is_right) in [(10, true), (14, true), (17, true), (9, false)] {
        let judged = judge(&list(17, &[("a", 15), ("b", 17), ("c", c)]));
        assert_eq!(judged.is_ok(), is_right, "{c}: {judged:?}");
    }
}

#[test]
fn objects_deleted_by_other_clients_are_excluded() {
    let mut truth = truth();
    truth.forget(&key("b"));
    for items in [&[("a", 15), ("c", 10)][..], &[("a", 15), ("b", 2), ("c", 10)]] {
        truth.check_list(&list(17, items), &Scope::All, Freshness::Any).unwrap();
    }
    let short = truth.check_list(&list(17, &[("a", 15)]), &Scope::All, Freshness::Any);
    assert_eq!(short, Err(Wrong::Lacking { at: rv(17), key: key("c") }));
}

fn event(kind: EventKind, name: &str, at: u64) -> Event {
    Event { kind, key: Some(key(name)), rv: rv(at), due_nanos: None, number: None }
}

fn bookmark(at: u64, ends_initial: bool) -> Event {
    Event { kind: EventKind::Bookmark { ends_initial }, key: None, rv: rv(at), due_nanos: None, number: None }
}

/// Verifies a watch that started at revision 10 and received `events`.
fn watched(scope: Scope, events: &[(&str, u64)]) -> Result<(), Wrong> {
    let mut check = WatchCheck::new(scope, WatchBegin::After(rv(10)));
    for (name, at) in events {
        check.take(&event(EventKind::Modified, name, *at))?;
    }
    check.finish(&truth())
}

#[test]
fn complete_watch_passes() {
    watched(Scope::All, &[("b", 12), ("a", 15), ("b", 17)]).unwrap();
    // A watch is verified only up to its last revision.
    watched(Scope::All, &[("b", 12), ("a", 15)]).unwrap();
    watched(Scope::Node("on-a".to_owned()), &[("a", 15)]).unwrap();
}

#[test]
fn reordered_or_duplicate_events_are_rejected() {
    let back = watched(Scope::All, &[("a", 15), ("b", 12)]);
    assert_eq!(back, Err(Wrong::Backwards { key: key("b"), rv: rv(12), last: rv(15) }));
    let twice = watched(Scope::All, &[("b", 12), ("b", 12)]);
    assert_eq!(twice, Err(Wrong::Backwards { key: key("b"), rv: rv(12), last: rv(12) }));
    let old = watched(Scope::All, &[("c", 10)]);
    assert_eq!(old, Err(Wrong::Backwards { key: key("c"), rv: rv(10), last: rv(10) }));
}

#[test]
fn watch_with_a_gap_is_rejected() {
    let gap = watched(Scope::All, &[("b", 12), ("b", 17)]);
    assert_eq!(gap, Err(Wrong::Gap { from: rv(10), to: rv(17), key: key("a"), rv: rv(15) }));
}

#[test]
fn bookmark_must_not_skip_events_or_go_backward() {
    let mut check = WatchCheck::new(Scope::All, WatchBegin::After(rv(10)));
    check.take(&event(EventKind::Modified, "b", 12)).unwrap();
    check.take(&bookmark(16, false)).unwrap();
    let gap = Wrong::Gap { from: rv(10), to: rv(16), key: key("a"), rv: rv(15) };
    assert_eq!(check.finish(&truth()), Err(gap));
    let back = check.take(&bookmark(15, false));
    assert_eq!(back, Err(Wrong::BookmarkBackwards { rv: rv(15), last: rv(16) }));
}

#[test]
fn out_of_scope_event_is_rejected() {
    let more = watched(Scope::Node("on-b".to_owned()), &[("b", 12), ("a", 15), ("b", 17)]);
    assert_eq!(more, Err(Wrong::OutOfScope { key: key("a") }));
}

#[test]
fn initial_events_come_in_any_order_and_once() {
    let mut check = WatchCheck::new(Scope::All, WatchBegin::Initial);
    for (name, at) in [("c", 10), ("a", 5), ("b", 12)] {
        check.take(&event(EventKind::Added, name, at)).unwrap();
    }
    let twice = check.clone().take(&event(EventKind::Added, "a", 15));
    assert_eq!(twice, Err(Wrong::Repeated { key: key("a") }));
    check.take(&bookmark(12, true)).unwrap();
    assert!(check.is_live());
    check.take(&event(EventKind::Modified, "a", 15)).unwrap();
    check.finish(&truth()).unwrap();
}

#[test]
fn stale_initial_events_are_rejected() {
    let mut check = WatchCheck::new(Scope::All, WatchBegin::Initial);
    for (name, at) in [("a", 5), ("b", 7)] {
        check.take(&event(EventKind::Added, name, at)).unwrap();
    }
    check.take(&bookmark(12, true)).unwrap();
    let wrong = check.finish(&truth());
    assert_eq!(wrong, Err(Wrong::Content { at: rv(12), key: key("b"), got: rv(7), wanted: rv(12) }));
}
