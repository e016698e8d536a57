//! Tests of which indexes are built and used. The store's property tests check that they change no result.

use weir_core::message::SnapshotRequest;
use weir_core::{SlotSet, WindowBounds};

use super::*;
use crate::store::snapshot::MAX_SCANNED;
use crate::store::tests::{chunk, request};
use crate::testing::{Pod, interest, rv};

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

/// Three namespaces in which each job has two pods and a tenth of the jobs share an app, and one with a single pod.
fn store_of_jobs(jobs: usize) -> Store {
    let mut objects = vec![Pod::new("a0", "pod", "u").object(4)];
    for namespace in ["a", "a-b", "b"] {
        objects.extend((0..2 * jobs).map(|number| {
            let pod = Pod::new(namespace, &format!("pod-{number}"), "u");
            Pod { app: format!("app-{}", number % 10), ..pod }.object_of_job(4, number % jobs)
        }));
    }
    let mut store = Store::new(SlotSet::ALL, WindowBounds::default());
    store.list(chunk(1, 5, 0, true, objects));
    store
}

fn build(store: &mut Store, interest: &Interest) {
    while store.lacks_index(interest) {
        store.extend_index(interest);
    }
}

/// The keys that a list visits through an index; `None` if it scans.
fn visited(store: &Store, interest: &Interest) -> Option<usize> {
    store.content.as_ref().unwrap().scan_index(interest, None).map(Iterator::count)
}

#[test]
fn an_indexed_value_is_found_without_a_full_scan() {
    for interest in [
        interest(None, None, "", "spec.nodeName=node-7"),
        interest(None, None, "app=app-7", ""),
        interest(Some("ns"), None, "app=app-7", ""),
        interest(None, None, "app=app-8", "spec.nodeName="),
    ] {
        let mut store = store();
        let request = SnapshotRequest { max_objects: 100, ..request(&interest, SlotSet::ALL, rv(5)) };
        assert!(store.snapshot(&request).unwrap().next.is_some(), "without an index");
        build(&mut store, &interest);
        let found = store.snapshot(&request).unwrap();
        assert_eq!((found.objects.len(), found.next), (4, None), "{interest:?}");
        assert!(store.stats().index_bytes > 0);
    }
}

#[test]
fn a_list_visits_only_the_pods_of_its_most_selective_label() {
    for jobs in [50, 500] {
        let mut store = store_of_jobs(jobs);
        for (namespace, pods) in [(Some("a"), 2), (Some("b"), 2), (None, 6)] {
            let interest = interest(namespace, None, "app=app-7,job=7", "");
            assert_eq!(visited(&store, &interest), None, "another namespace's index does not serve it");
            build(&mut store, &interest);
            assert_eq!(visited(&store, &interest), Some(pods));
        }
        store.check();
    }
}

#[test]
fn each_large_namespace_has_its_own_limit_of_label_indexes() {
    let mut store = store_of_jobs(10);
    assert!(!store.lacks_index(&interest(Some("a0"), None, "job=7", "")), "a small namespace is scanned");
    for (scope, namespace) in [Some("a"), None, Some("b")].into_iter().enumerate() {
        for number in 0..=MAX_LABEL_INDEXES {
            let interest = interest(namespace, None, &format!("label-{scope}-{number}=x"), "");
            assert_eq!(store.lacks_index(&interest), number < MAX_LABEL_INDEXES);
            build(&mut store, &interest);
        }
    }
    assert!(store.lacks_index(&interest(None, None, "", "spec.nodeName=n")), "field indexes are not limited");
}

#[test]
fn a_label_index_stays_only_while_it_is_used() {
    for namespace in [Some("a"), None] {
        let mut store = store_of_jobs(10);
        let interest = interest(namespace, None, "job=7", "");
        build(&mut store, &interest);
        for sweep in 1..=3 {
            store.trim(sweep * SWEEP_INTERVAL);
            assert!(visited(&store, &interest).is_some());
        }
        store.trim(4 * SWEEP_INTERVAL);
        assert!(store.stats().index_bytes > 0);
        store.trim(5 * SWEEP_INTERVAL);
        assert_eq!(store.stats().index_bytes, 0);
    }
}

#[test]
fn a_tenant_uses_an_index_of_all_namespaces_but_does_not_keep_it() {
    let mut store = store_of_jobs(10);
    build(&mut store, &interest(None, None, "job=7", ""));
    let tenant = interest(Some("a"), None, "job=7", "");
    store.trim(SWEEP_INTERVAL);
    assert!(visited(&store, &tenant).is_some());
    store.trim(2 * SWEEP_INTERVAL);
    assert_eq!(store.stats().index_bytes, 0);
    assert!(store.lacks_index(&tenant));
}
