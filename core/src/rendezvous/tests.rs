//! Tests that the rendezvous order is balanced, stable under node removal, and fixed across versions. The
//! expected orders were computed by a separate implementation.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;

/// Generates typical pod addresses, which differ in only a digit or two.
fn nodes(count: usize) -> Vec<String> {
    (0..count).map(|i| format!("10.244.{}.{}:7443", i % 3, i + 2)).collect()
}

/// Generates mirrors whose names differ in a few bytes, in the middle and at the end.
fn mirrors(count: usize) -> impl Iterator<Item = MirrorId> {
    (0..count).map(|i| MirrorId::json(["", "apps"][i % 2], "v1", &format!("things{i}")))
}

fn firsts(nodes: &[String], mirrors: usize) -> BTreeMap<String, usize> {
    let mut firsts = BTreeMap::new();
    for mirror in self::mirrors(mirrors) {
        let first = order(nodes.iter().map(String::as_str), &mirror)[0];
        *firsts.entry(first.to_owned()).or_insert(0) += 1;
    }
    firsts
}

/// The standard deviation of a node's count is below the square root of its mean. The test allows five times
/// that root.
#[test]
fn first_choices_are_evenly_distributed() {
    for count in [2, 3, 4, 8, 16] {
        let firsts = firsts(&nodes(count), 4_000);
        assert_eq!(firsts.len(), count);
        let even = 4_000 / count;
        let allowed = 5 * even.isqrt() + 1;
        for (node, first) in firsts {
            assert!(first.abs_diff(even) <= allowed, "{node} of {count} is first for {first} mirrors");
        }
    }
}

#[test]
fn second_choices_are_evenly_distributed() {
    let all = nodes(8);
    let mut seconds: BTreeMap<_, usize> = BTreeMap::new();
    let mut orphans = 0;
    for mirror in mirrors(16_000) {
        let order = order(all.iter().map(String::as_str), &mirror);
        if order[0] == all[3] {
            orphans += 1;
            *seconds.entry(order[1]).or_default() += 1;
        }
    }
    assert_eq!(seconds.len(), 7);
    for (node, second) in seconds {
        assert!(second.abs_diff(orphans / 7) < orphans / 28, "{node}: {second} of {orphans}");
    }
}

/// Checks the effect of `mix`: one node's scores across mirrors cover the range evenly.
#[test]
fn scores_are_uniform() {
    let mut slots = [0_usize; 256];
    for mirror in mirrors(64 * 256) {
        slots[usize::try_from(score("10.244.0.2:7443", &mirror) >> 56).unwrap()] += 1;
    }
    assert!(slots.iter().all(|&slot| (24..=104).contains(&slot)), "{slots:?}");
}

#[test]
fn score_depends_on_group_version_and_resource() {
    let mirrors = [
        ("", "v1", "pods"),
        ("v1", "", "pods"),
        ("", "v1", "pod"),
        ("apps", "v1", "pods"),
        ("", "v2", "pods"),
    ];
    let scores =
        mirrors.map(|(group, version, resource)| score("a:1", &MirrorId::json(group, version, resource)));
    assert_eq!(BTreeSet::from(scores).len(), mirrors.len());
}

/// Processes of different versions must agree, so the order must never change.
#[test]
fn order_matches_fixed_vectors() {
    let nodes = nodes(5);
    let of = |mirror: &MirrorId| {
        let order = order(nodes.iter().map(String::as_str), mirror);
        order.iter().map(|node| nodes.iter().position(|other| other == node).unwrap()).collect::<Vec<_>>()
    };
    assert_eq!(of(&MirrorId::json("", "v1", "pods")), [2, 1, 4, 0, 3]);
    assert_eq!(of(&MirrorId::json("apps", "v1", "deployments")), [0, 3, 4, 1, 2]);
    assert_eq!(of(&MirrorId::json("coordination.k8s.io", "v1", "leases")), [3, 4, 0, 2, 1]);
    let pods = |representation| of(&GroupVersionResource::new("", "v1", "pods").mirrored_as(representation));
    assert_eq!(pods(Representation::PROTOBUF), [0, 4, 2, 3, 1]);
    assert_eq!(pods(Representation::JSON_METADATA), [2, 4, 1, 0, 3]);
    assert_eq!(pods(Representation::PROTOBUF_METADATA), [3, 0, 1, 4, 2]);
    assert_eq!(pods(Representation::Table), [3, 0, 4, 1, 2]);
}

proptest! {
    #[test]
    fn order_is_independent_of_input_order(
        mut nodes in prop::collection::vec("[a-z0-9.:]{0,12}", 0..12),
        mirror in "[a-z]{1,8}",
        seed in any::<u64>(),
    ) {
        let mirror = MirrorId::json("", "v1", &mirror);
        let before: Vec<String> =
            order(nodes.iter().map(String::as_str), &mirror).into_iter().map(str::to_owned).collect();
        // Shuffle by sorting on a seeded hash of the name.
        nodes.sort_by_key(|node| mix(crate::fnv1a64(node.as_bytes()) ^ seed));
        prop_assert_eq!(before, order(nodes.iter().map(String::as_str), &mirror));
    }

    #[test]
    fn removing_a_node_keeps_the_order_of_the_rest(
        nodes in prop::collection::btree_set("[a-z0-9.:]{0,12}", 1..12),
        mirror in "[a-z]{1,8}",
        leaving in any::<prop::sample::Index>(),
    ) {
        let mirror = MirrorId::json("batch", "v1", &mirror);
        let leaving = nodes.iter().nth(leaving.index(nodes.len())).unwrap().as_str();
        let mut before = order(nodes.iter().map(String::as_str), &mirror);
        before.retain(|node| *node != leaving);
        let after = nodes.iter().map(String::as_str).filter(|node| *node != leaving);
        prop_assert_eq!(before, order(after, &mirror));
    }
}
