//! Tests of which indexes are built and used. The store's property tests check that they change no result.

use weir_core::interest::Scope;
use weir_core::message::SnapshotRequest;
use weir_core::selector::{FieldSelector, LabelSelector};
use weir_core::{SlotSet, WindowBounds};

use super::*;
use crate::store::snapshot::MAX_SCANNED;
use crate::store::tests::{chunk, request};
use crate::testing::{Pod, rv, table};

/// More pods than one chunk scans: 4 per app, and 4 per node, with half of them on no node.
fn store() -> Store {
    let mut store = Store::new(SlotSet::ALL, WindowBounds::default());
    let pod = |number: usize| Pod {
        node: if number % 2 == 1 { format!("node-{}", number % 1_000) } else { String::new() },
        app: format!("app-{}", number % 1_000),
        ..Pod::new("ns", &format!("pod-{number:05}"), &format!("uid-{number}"))
    };
    store.list(chunk(1, 5, 0, true, (0..2 * MAX_SCANNED).map(|number| pod(number).object(4)).collect()));
    store
}

fn interest_with(labels: &str, node: Option<&str>) -> Interest {
    let fields = node.map(|node| table().resolve(&FieldSelector::equals("spec.nodeName", node)).unwrap());
    Interest::new(Scope::default(), LabelSelector::parse(labels).unwrap(), fields.unwrap_or_default(), None)
}

#[test]
fn an_indexed_value_is_found_without_a_full_scan() {
    for interest in [
        interest_with("", Some("node-7")),
        interest_with("app=app-7", None),
        interest_with("app=app-8", Some("")),
    ] {
        let mut store = store();
        let request = SnapshotRequest { max_objects: 100, ..request(&interest, SlotSet::ALL, rv(5)) };
        assert!(store.snapshot(&request).unwrap().next.is_some(), "without an index");
        while store.lacks_index(&interest) {
            store.extend_index(&interest);
        }
        let found = store.snapshot(&request).unwrap();
        assert_eq!((found.objects.len(), found.next), (4, None), "{interest:?}");
        assert!(store.stats().index_bytes > 0);
    }
}

#[test]
fn label_indexes_are_limited_and_not_built_for_one_namespace() {
    let mut store = store();
    let scope = Scope { namespace: Some("ns".into()), name: None };
    assert!(!store.lacks_index(&Interest::new(
        scope,
        LabelSelector::parse("a=b").unwrap(),
        Vec::new(),
        None
    )));
    for number in 0..=MAX_LABEL_INDEXES {
        let interest = interest_with(&format!("label-{number}=x"), None);
        assert_eq!(store.lacks_index(&interest), number < MAX_LABEL_INDEXES);
        store.extend_index(&interest);
    }
    assert!(store.lacks_index(&interest_with("", Some("node-7"))), "field indexes are not limited");
}
