//! Compares the interest index with a full scan, and checks how many interests it skips.

use proptest::prelude::*;
use weir_core::interest::Scope;
use weir_core::message::Credit;
use weir_core::selector::LabelSelector;
use weir_core::shard_selector::ShardSelector;

use super::*;
use crate::testing::{Pod, interest};

fn open(id: OpenId, interest: Arc<Interest>) -> Open {
    Open { id, interest, slots: SlotSet::ALL, credit: Credit(9) }
}

fn interests() -> Vec<Arc<Interest>> {
    let upper =
        ShardSelector::parse("shardRange(object.metadata.uid, '0x8000000000000000', '0x10000000000000000')");
    let upper =
        Interest::new(Scope::default(), LabelSelector::everything(), Vec::new(), Some(upper.unwrap()));
    vec![
        interest(None, None, "", ""),
        interest(Some("a"), None, "", ""),
        interest(Some("a"), Some("pod0"), "", ""),
        interest(None, Some("pod1"), "", ""),
        interest(None, None, "app=red", ""),
        interest(None, None, "", "spec.nodeName=node0"),
        interest(Some("b"), None, "app!=red", "spec.nodeName=node1"),
        interest(None, None, "", "spec.nodeName="),
        interest(None, None, "", "spec.nodeName!=node0"),
        interest(None, None, "", "metadata.name=pod0,spec.nodeName=node0"),
        interest(None, None, "", "metadata.namespace=b"),
        interest(Some("a"), None, "app=red", ""),
        interest(None, None, "app=", ""),
        interest(None, None, "app in (red,blue)", ""),
        interest(Some("b"), None, "app in (red,blue)", "spec.nodeName=node1"),
        Arc::new(upper),
    ]
}

fn pod() -> impl Strategy<Value = Pod> {
    (0..2_usize, 0..3_usize, 0..4_usize, 0..3_usize, 0..3_usize).prop_map(
        |(namespace, name, uid, app, node)| Pod {
            app: ["", "red", "blue"][app].to_owned(),
            node: ["", "node0", "node1"][node].to_owned(),
            ..Pod::new(["a", "b"][namespace], &format!("pod{name}"), &format!("uid{uid}"))
        },
    )
}

fn names() -> impl Strategy<Value = Vec<ObjectKey>> {
    let key =
        |(namespace, name): (usize, usize)| ObjectKey::new(["a", "b"][namespace], &format!("pod{name}"));
    proptest::collection::vec((0..2_usize, 0..3_usize).prop_map(key), 0..6)
}

proptest! {
    /// After arbitrary insertions and removals, the index finds the same registrations as a full scan, each
    /// once.
    #[test]
    fn the_index_matches_a_full_scan(
        registered in proptest::collection::vec((0..3_u64, 0..interests().len(), any::<bool>()), 0..40),
        sets in proptest::collection::vec((0..3_u64, 0..interests().len(), names(), names(), names()), 0..8),
        detached in proptest::option::of(0..3_u64),
        previous in proptest::option::of(pod()),
        updated in pod(),
        is_deleted in any::<bool>(),
    ) {
        let mut registry = InterestRegistry::default();
        let mut all = Vec::new();
        let mut named = Vec::new();
        let interests = interests();
        for (id, (session, interest, is_kept)) in registered.into_iter().enumerate() {
            let session = SessionId(session);
            let id = OpenId(id as u64);
            registry.insert(session, open(id, interests[interest].clone()));
            if is_kept {
                all.push((session, id, interests[interest].clone()));
            } else {
                registry.remove(session, id);
            }
        }
        for (number, (session, interest, opened, added, removed)) in sets.into_iter().enumerate() {
            let session = SessionId(session);
            let id = OpenId(100 + number as u64);
            let interest = interests[interest].clone();
            let mut keys: HashSet<ObjectKey> = opened.iter().cloned().collect();
            prop_assert_eq!(registry.insert_names(session, open(id, interest.clone()), opened), keys.len());
            let removed: Vec<_> = removed.into_iter().filter(|key| !added.contains(key)).collect();
            keys.retain(|key| !removed.contains(key));
            keys.extend(added.iter().cloned());
            let change = NamesChange { id, edit: NamesEdit::FIRST, added, removed };
            prop_assert_eq!(registry.edit(session, change.clone()), Some(keys.len()));
            prop_assert_eq!(registry.edit(session, change), None, "the same change again");
            if number % 3 == 2 {
                registry.remove(session, id);
            } else {
                named.push((session, id, interest, keys));
            }
        }
        if let Some(detached) = detached {
            named.retain(|(session, _, _, _)| *session != SessionId(detached));
            registry.remove_session(SessionId(detached));
            all.retain(|(session, _, _)| *session != SessionId(detached));
        }
        prop_assert_eq!(registry.len(), all.len() + named.len());
        // The same key before and after, as in a store.
        let previous = previous.map(|pod| Pod { namespace: updated.namespace.clone(), name: updated.name.clone(), ..pod }.object(1));
        let change = if is_deleted { updated.delete(2) } else { updated.put(2) };
        let matching_sets = named.into_iter().filter(|(_, _, _, keys)| keys.contains(change.object.key()));
        all.extend(matching_sets.map(|(session, id, interest, _)| (session, id, interest)));
        let mut matches: Vec<_> = registry.matches(previous.as_ref(), &change).iter().map(|matched| (matched.id, matched.kind)).collect();
        matches.sort_by_key(|(id, _)| *id);
        let kinds = all.iter().filter_map(|(_, id, interest)| Some((*id, interest.event_kind(previous.as_deref(), object_after(&change))?)));
        prop_assert_eq!(matches, kinds.collect::<Vec<_>>());
    }
}

#[test]
fn a_change_is_matched_only_against_indexed_candidates() {
    let mut registry = InterestRegistry::default();
    for number in 0..10_000 {
        let fields = format!("spec.nodeName=node{number}");
        let session = SessionId(number % 3);
        registry.insert(session, open(OpenId(number), interest(None, None, "", &fields)));
    }
    for number in 0..1_000 {
        let name = format!("pod{number}");
        let id = OpenId(10_000 + number);
        registry.insert(SessionId(0), open(id, interest(None, Some(&name), "", "")));
    }
    let pod = |node: &str| Pod { node: node.to_owned(), ..Pod::new("a", "pod7", "u") };
    let previous = pod("node3").object(1);
    let change = pod("node4").put(2);
    let offered: usize = registry.candidates(Some(&previous), &change).into_iter().map(<[_]>::len).sum();
    assert_eq!(offered, 3, "the old node's, the new node's, and the name's, of 11,000");
    assert_eq!(registry.matches(Some(&previous), &change).len(), 3);
}

#[test]
fn the_work_for_a_change_does_not_grow_with_the_label_selectors() {
    let pod = |job| Pod { app: "spark".to_owned(), ..Pod::new("ns0", "pod", "u") }.object_of_job(1, job);
    let previous = pod(3);
    let change = Change { object: pod(4), ..Pod::new("ns0", "pod", "u").put(1) };
    for (namespaces, jobs) in [(1, 500), (1, 5_000), (100, 50)] {
        let mut registry = InterestRegistry::default();
        for id in 0..namespaces * jobs {
            let labels = format!("app=spark,job={}", id % jobs);
            let interest = interest(Some(&format!("ns{}", id / jobs)), None, &labels, "");
            registry.insert(SessionId(0), open(OpenId(id), interest));
        }
        let offered: usize = registry.candidates(Some(&previous), &change).into_iter().map(<[_]>::len).sum();
        assert_eq!(offered, 3, "the old job's, the new job's, and one under the shared label");
        assert_eq!(registry.matches(Some(&previous), &change).len(), 2);
        (0..namespaces * jobs).for_each(|id| registry.remove(SessionId(0), OpenId(id)));
        assert!(registry.by_term.is_empty());
    }
}
