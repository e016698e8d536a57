//! Tests of watch start positions, filtering and termination.

use super::*;

#[test]
fn a_watch_resumes_after_its_revision() {
    let mut cluster = cluster();
    let first = cluster.put("configmaps", "a", "").rv();
    let second = cluster.put("configmaps", "b", "").rv();
    let mut watch = cluster.open(FIRST, WatchFrom::After(first), "").unwrap();
    assert_eq!(cluster.poll_events(FIRST, &mut watch), [format!("ADDED b {second}")]);
    assert!(cluster.poll_events(FIRST, &mut watch).is_empty());
    let third = cluster.remove("configmaps", "a").event.unwrap().rv;
    assert_eq!(cluster.poll_events(FIRST, &mut watch), [format!("DELETED a {third}")]);
}

#[test]
fn watch_list_ends_initial_events_with_a_bookmark() {
    let mut cluster = cluster();
    cluster.put("configmaps", "b", "");
    cluster.put("configmaps", "a", "");
    let head = cluster.log().head();
    let mut watch = cluster.open(FIRST, WatchFrom::Initial(ListVersion::Consistent(head)), "").unwrap();
    let expected = [
        format!("ADDED a {head}"),
        format!("ADDED b {}", head.get() - 1),
        format!("BOOKMARK Initial {head}"),
    ];
    assert_eq!(cluster.poll_events(FIRST, &mut watch), expected);
}

#[test]
fn initial_events_in_small_batches_are_complete_and_ordered() {
    let mut cluster = cluster();
    for name in ["a", "b", "c"] {
        cluster.put("configmaps", name, "");
    }
    let mut watch = cluster.open(FIRST, WatchFrom::Initial(ListVersion::Any), "").unwrap();
    cluster.put("configmaps", "d", "");
    let mut events = Vec::new();
    loop {
        let (items, state) = cluster.poll_watch(FIRST, &mut watch, 1);
        events.extend(items.into_iter().map(|item| match item {
            WatchItem::Change { object, .. } => object.key().name().to_owned(),
            WatchItem::Bookmark { marks_end, .. } => format!("{marks_end:?}"),
        }));
        if state == WatchState::Idle {
            break;
        }
    }
    assert_eq!(events, ["a", "b", "c", "Initial", "d"]);
}

#[test]
fn selector_transitions_become_added_and_deleted_events() {
    let mut cluster = cluster();
    let start = cluster.log().head();
    let mut watch = cluster.open(FIRST, WatchFrom::After(start), "app=web").unwrap();
    let head = cluster.put("configmaps", "a", "").rv().get();
    cluster.patch("configmaps", "a", r#"{"metadata":{"labels":{"app":"web"}}}"#).unwrap();
    cluster.patch("configmaps", "a", r#"{"data":{"k":"v"}}"#).unwrap();
    cluster.patch("configmaps", "a", r#"{"metadata":{"labels":{"app":"db"}}}"#).unwrap();
    cluster.remove("configmaps", "a");
    let expected = [
        format!("ADDED a {}", head + 1),
        format!("MODIFIED a {}", head + 2),
        format!("DELETED a {}", head + 3),
    ];
    assert_eq!(cluster.poll_events(FIRST, &mut watch), expected);
}

#[test]
fn object_leaving_a_selector_is_sent_with_its_last_matching_state() {
    let mut cluster = cluster();
    cluster.put("configmaps", "a", r#","labels":{"app":"web"}"#);
    let start = cluster.log().head();
    let mut watch = cluster.open(FIRST, WatchFrom::After(start), "app=web").unwrap();
    cluster.patch("configmaps", "a", r#"{"metadata":{"labels":{"app":"db"}}}"#).unwrap();
    let (items, _) = cluster.poll_watch(FIRST, &mut watch, 10);
    let [WatchItem::Change { event: EventType::Deleted, object }] = &items[..] else { panic!("{items:?}") };
    assert_eq!(object.rv(), start.next());
    assert_eq!(object.labels()["app"], "web");
}

#[test]
fn restarted_instance_returns_410_for_earlier_revisions() {
    let mut cluster = cluster();
    let old = cluster.put("configmaps", "a", "").rv();
    let head = cluster.put("configmaps", "b", "").rv();
    let mut open = cluster.open(SECOND, WatchFrom::After(old), "").unwrap();
    cluster.inject(Fault::Restart(SECOND));
    assert!(
        matches!(cluster.poll_watch(SECOND, &mut open, 10), (items, WatchState::Broken) if items.is_empty())
    );
    let status = cluster.open(SECOND, WatchFrom::After(old), "").unwrap_err();
    assert_eq!((status.code, &*status.message), (410, &*format!("too old resource version: {old} ({head})")));
    assert!(cluster.open(SECOND, WatchFrom::After(head), "").is_ok());
    assert!(cluster.open(FIRST, WatchFrom::After(old), "").is_ok());
}

#[test]
fn an_overwritten_history_is_410_and_ends_slow_watches() {
    let mut cluster = Cluster::new(ClusterConfig { watch_history: 2, ..Default::default() });
    let first = cluster.put("configmaps", "a", "").rv();
    let mut slow = cluster.open(FIRST, WatchFrom::After(first), "").unwrap();
    for name in ["b", "c", "d"] {
        cluster.put("configmaps", name, "");
    }
    let lowest = first.next();
    let status = cluster.open(FIRST, WatchFrom::After(first), "").unwrap_err();
    assert_eq!(status.message, format!("too old resource version: {first} ({lowest})"));
    assert!(cluster.open(FIRST, WatchFrom::After(lowest), "").is_ok());
    assert_eq!(cluster.poll_watch(FIRST, &mut slow, 10).1, WatchState::Ended);
}

#[test]
fn watch_from_a_future_revision_skips_earlier_events() {
    let mut cluster = cluster();
    let head = cluster.log().head().get();
    let mut watch = cluster.open(FIRST, WatchFrom::After(rv(head + 1)), "").unwrap();
    cluster.put("configmaps", "a", "");
    cluster.put("configmaps", "b", "");
    assert_eq!(cluster.poll_events(FIRST, &mut watch), [format!("ADDED b {}", head + 2)]);
}

#[test]
fn initial_events_at_a_future_revision_return_504() {
    let mut cluster = cluster();
    let head = cluster.log().head();
    let status =
        cluster.open(FIRST, WatchFrom::Initial(ListVersion::NotOlderThan(rv(9_999))), "").unwrap_err();
    let text = format!("Timeout: Too large resource version: 9999, current: {head}");
    assert_eq!((status.code, &*status.message), (504, &*text));
}

#[test]
fn bookmarks_never_pass_undelivered_events() {
    let mut cluster = cluster();
    let start = cluster.log().head();
    let mut watch = cluster.open(FIRST, WatchFrom::After(start), "").unwrap();
    assert!(cluster.bookmark(FIRST, &watch).is_none(), "the revision has not advanced");
    let own = cluster.put("configmaps", "a", "").rv();
    assert!(cluster.bookmark(FIRST, &watch).is_none(), "an event is still undelivered");
    cluster.poll_events(FIRST, &mut watch);
    let foreign = cluster.put("secrets", "s", "").rv();
    let bookmark_revision = |item| match item {
        Some(WatchItem::Bookmark { rv, marks_end: EndMark::No }) => rv,
        other => panic!("{other:?}"),
    };
    assert_eq!(bookmark_revision(cluster.bookmark(FIRST, &watch)), own);
    cluster.notify_progress();
    assert_eq!(bookmark_revision(cluster.bookmark(FIRST, &watch)), foreign);
}
