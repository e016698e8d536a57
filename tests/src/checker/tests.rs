//! Checks that each kind of error is detected when injected into a valid record.

use weir_core::message::{ChangeKind, EventKind};
use weir_core::{ObjectKey, ResourceVersion};

use super::{
    CheckError, History, Item, ObservedEvent, ObservedList, Version, Watch, check_list, check_watch,
};

fn rv(number: u64) -> ResourceVersion {
    ResourceVersion::new(number)
}

fn version(name: &str, at: u64, color: &str) -> Version {
    let body = format!(r#"{{"metadata":{{"name":"{name}","resourceVersion":"{at}"}},"color":"{color}"}}"#);
    Version {
        key: ObjectKey::new("", name),
        uid: format!("uid-{name}").into(),
        rv: rv(at),
        body: body.into(),
    }
}

fn is_red(version: &Version) -> bool {
    String::from_utf8_lossy(&version.body).contains(r#""color":"red""#)
}

/// `a` is red from 2 and blue from 5. `b` is red from 3 and deleted at 7. `c` is red from 4 and updated at 8.
fn history() -> History {
    let mut history = History::default();
    history.push(ChangeKind::Put, version("a", 2, "red"));
    history.push(ChangeKind::Put, version("b", 3, "red"));
    history.push(ChangeKind::Put, version("c", 4, "red"));
    history.push(ChangeKind::Put, version("a", 5, "blue"));
    history.push(ChangeKind::Delete, version("b", 7, "red"));
    history.push(ChangeKind::Put, version("c", 8, "red"));
    history
}

fn valid_watch() -> Watch {
    let events = history().events(&is_red, rv(2), rv(8)).map(Item::Event).collect();
    Watch { after: rv(2), items: events, complete_to: rv(8) }
}

fn error_after(corrupt: impl FnOnce(&mut Watch)) -> CheckError {
    let mut watch = valid_watch();
    corrupt(&mut watch);
    check_watch(&history(), &is_red, &watch).unwrap_err()
}

#[test]
fn a_valid_watch_passes() {
    let watch = valid_watch();
    let kinds = watch.items.iter().map(|item| match item {
        Item::Event(seen) => (seen.version.rv.get(), seen.kind),
        Item::Bookmark(_) => panic!("no bookmark was made"),
    });
    let (added, modified, deleted) = (EventKind::Added, EventKind::Modified, EventKind::Deleted);
    assert_eq!(
        kinds.collect::<Vec<_>>(),
        [(3, added), (4, added), (5, deleted), (7, deleted), (8, modified)]
    );
    assert_eq!(check_watch(&history(), &is_red, &watch), Ok(()));
}

#[test]
fn leaving_the_selection_shows_the_previous_content_at_the_new_revision() {
    let Some(Item::Event(left)) = valid_watch().items.get(2).cloned() else { panic!("an event at 5") };
    assert_eq!(left.version, Version { rv: rv(5), ..version("a", 5, "red") });
    let wrong = ObservedEvent { version: version("a", 5, "blue"), ..left };
    assert!(matches!(error_after(|watch| watch.items[2] = Item::Event(wrong)), CheckError::Differs { .. }));
}

#[test]
fn a_dropped_event_is_found() {
    let error = error_after(|watch| drop(watch.items.remove(1)));
    assert_eq!(error, CheckError::Dropped { missing: rv(4), next: rv(5) });
}

#[test]
fn a_missing_last_event_is_found() {
    let error = error_after(|watch| drop(watch.items.pop()));
    assert_eq!(error, CheckError::Silent { missing: rv(8), to: rv(8) });
}

#[test]
fn a_repeated_event_is_found() {
    let error = error_after(|watch| watch.items.insert(3, watch.items[1].clone()));
    assert_eq!(error, CheckError::Repeated(rv(4)));
}

#[test]
fn reordered_events_are_found() {
    let error = error_after(|watch| watch.items.swap(1, 2));
    assert_eq!(error, CheckError::OutOfOrder { late: rv(4), behind: rv(5) });
}

#[test]
fn a_stale_event_is_found() {
    let early = history().events(&is_red, rv(0), rv(2)).next().unwrap();
    let error = error_after(|watch| watch.items.insert(0, Item::Event(early)));
    assert_eq!(error, CheckError::Stale { rv: rv(2), after: rv(2) });
}

#[test]
fn an_event_with_old_content_is_found() {
    let old = ObservedEvent { kind: EventKind::Modified, version: version("c", 8, "green") };
    assert!(matches!(error_after(|watch| watch.items[4] = Item::Event(old)), CheckError::Differs { .. }));
}

#[test]
fn an_event_outside_the_selection_is_found() {
    let foreign = ObservedEvent { kind: EventKind::Modified, version: version("a", 6, "blue") };
    let error = error_after(|watch| watch.items.insert(3, Item::Event(foreign)));
    assert_eq!(error, CheckError::Invented(rv(6)));
}

#[test]
fn a_bookmark_ahead_of_its_events_is_found() {
    let error = error_after(|watch| watch.items.insert(1, Item::Bookmark(rv(4))));
    assert_eq!(error, CheckError::Promised { promised: rv(4), missing: rv(4) });
    let error = error_after(|watch| watch.items.insert(4, Item::Bookmark(rv(6))));
    assert_eq!(error, CheckError::BookmarkBehind { promised: rv(6), position: rv(7) });
}

#[test]
fn valid_bookmarks_pass() {
    let mut watch = valid_watch();
    watch.items.insert(1, Item::Bookmark(rv(3)));
    watch.items.insert(4, Item::Bookmark(rv(5)));
    watch.items.push(Item::Bookmark(rv(9)));
    assert_eq!(check_watch(&history(), &is_red, &watch), Ok(()));
}

fn listing(at: u64, items: Vec<Version>) -> ObservedList {
    ObservedList { at: rv(at), items, left: 0, not_older_than: rv(0) }
}

#[test]
fn lists_are_the_collection_at_their_revision() {
    let history = history();
    for at in 0..=8 {
        let items = history.snapshot(rv(at)).into_iter().filter(is_red).collect();
        assert_eq!(check_list(&history, &is_red, &listing(at, items)), Ok(()), "{at}");
    }
}

#[test]
fn a_list_mixed_from_two_revisions_is_found() {
    let mixed = vec![version("a", 2, "red"), version("b", 3, "red"), version("c", 8, "red")];
    let everything = |_: &Version| true;
    assert!(matches!(
        check_list(&history(), &everything, &listing(4, mixed)),
        Err(CheckError::NotTheSnapshot { place: 2, .. })
    ));
}

#[test]
fn a_list_that_is_short_or_long_or_out_of_order_is_found() {
    let history = history();
    let whole: Vec<_> = history.snapshot(rv(4));
    let everything = |_: &Version| true;
    let is_wrong = |items: Vec<Version>| {
        matches!(
            check_list(&history, &everything, &listing(4, items)),
            Err(CheckError::NotTheSnapshot { .. })
        )
    };
    assert!(is_wrong(whole[..2].to_vec()));
    assert!(is_wrong([&whole[..], &whole[2..]].concat()));
    assert!(is_wrong(vec![whole[1].clone(), whole[0].clone(), whole[2].clone()]));
    let page = ObservedList { left: 1, ..listing(4, whole[..2].to_vec()) };
    assert_eq!(check_list(&history, &everything, &page), Ok(()));
}

#[test]
fn a_stale_list_is_found() {
    let list = ObservedList { not_older_than: rv(5), ..listing(4, Vec::new()) };
    let error = check_list(&history(), &|_| false, &list).unwrap_err();
    assert_eq!(error, CheckError::OldList { at: rv(4), not_older_than: rv(5) });
}

#[test]
fn the_deletions_of_one_revision_must_all_arrive_in_order() {
    let mut history = history();
    history.push(ChangeKind::Delete, version("a", 9, "blue"));
    history.push(ChangeKind::Delete, version("c", 9, "red"));
    let both: Vec<_> = history.events(&|_| true, rv(8), rv(9)).map(Item::Event).collect();
    let check = |order: &[usize]| {
        let items = order.iter().map(|index| both[*index].clone()).collect();
        check_watch(&history, &|_| true, &Watch { items, ..Watch::starting_at(rv(8)) })
    };
    assert_eq!(check(&[0, 1]), Ok(()));
    assert_eq!(check(&[0]), Err(CheckError::Incomplete(rv(9))));
    assert_eq!(check(&[0, 1, 1]), Err(CheckError::Repeated(rv(9))));
    assert!(matches!(check(&[1, 0]), Err(CheckError::Differs { .. })));
}
