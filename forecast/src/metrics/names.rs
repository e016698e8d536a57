//! The resource that a sample counts, named as kubectl names it: `pods`, or `deployments.apps`.
//!
//! Up to 1.33, some metrics have a resource's prefix in etcd instead, and those of watch events have its kind. A
//! plural does not follow from a kind, so it is looked up among the resources of the other metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use weir_core::{GroupResource, built_in};

use super::sample::Sample;

/// The name of Events of both API groups, which are one collection in etcd.
pub(super) const EVENTS: &str = "events";
pub(super) const SLICES: &str = "endpointslices.discovery.k8s.io";
/// Each kubelet and each apiserver watches this resource, and hardly another client does.
pub(super) const RUNTIME_CLASSES: &str = "runtimeclasses.node.k8s.io";
/// Kubernetes' limits for a plural and a group, and the dot between them.
const MAX_NAME_CHARS: usize = 63 + 1 + 253;
/// So many names with the stem of a kind are searched for an irregular plural.
const MAX_CANDIDATES: usize = 64;

static BUILT_IN_BY_PLURAL: LazyLock<BTreeMap<String, GroupResource>> = LazyLock::new(|| {
    let mut resources = BTreeMap::new();
    for resource in built_in::all().map(|row| row.resource) {
        resources.entry(resource.resource.to_string()).or_insert(resource);
    }
    resources
});

/// Whether a resource is in an API group without built-in resources.
pub(super) fn is_custom(name: &str) -> bool {
    let Some((_, group)) = name.split_once('.') else { return false };
    !BUILT_IN_BY_PLURAL.values().any(|resource| &*resource.group == group)
}

/// The name in a sample's labels, without characters that could control a terminal. A kind keeps its capital letter.
pub(super) fn resource_of(sample: &Sample<'_>) -> String {
    let mut labels = ["resource", "kind", "resource_prefix"].into_iter().map(|label| sample.label(label));
    let Some(name) = labels.find(|name| !name.is_empty()) else { return String::new() };
    let (plural, group) = match name.strip_prefix('/') {
        Some("minions") => ("nodes", ""),
        Some("controllers") => ("replicationcontrollers", ""),
        Some("ingress") => ("ingresses", ""),
        Some("services/specs") => ("services", ""),
        Some("services/endpoints") => ("endpoints", ""),
        Some(prefix) => prefix.rsplit_once('/').map_or((prefix, ""), |(group, plural)| (plural, group)),
        None => name.split_once('.').unwrap_or_else(|| (name, sample.label("group"))),
    };
    full_name(plural, group).chars().filter(char::is_ascii_graphic).take(MAX_NAME_CHARS).collect()
}

/// The resource among `known` whose kind is `name`. `None` if `name` is no kind, or no plural resembles it.
pub(super) fn plural_of(name: &str, known: &BTreeSet<String>) -> Option<String> {
    let (kind, group) = name.split_once('.').unwrap_or((name, ""));
    if !kind.starts_with(|first: char| first.is_ascii_uppercase()) {
        return None;
    }
    let kind = kind.to_ascii_lowercase();
    let regular =
        [format!("{kind}s"), format!("{kind}es"), format!("{}ies", kind.trim_end_matches('y')), kind.clone()];
    let regular = regular.iter().map(|plural| full_name(plural, group)).find(|name| known.contains(name));
    // Such as `analyses`, `indices` and `shelves`.
    regular.or_else(|| {
        let stem = kind.get(..kind.len().saturating_sub(2)).filter(|stem| !stem.is_empty())?;
        let similar = known.range(stem.to_owned()..).take_while(|name| name.starts_with(stem));
        let is_in_group = |name: &&String| name.split_once('.').map_or("", |(_, group)| group) == group;
        similar.take(MAX_CANDIDATES).filter(is_in_group).min_by_key(|name| name.len()).cloned()
    })
}

/// The prefix of a built-in resource in etcd has no group, so that is added.
fn full_name(plural: &str, group: &str) -> String {
    let built_in = BUILT_IN_BY_PLURAL.get(plural).filter(|_| group.is_empty()).cloned();
    let resource = built_in.unwrap_or_else(|| GroupResource { group: group.into(), resource: plural.into() });
    if resource.is_events() { EVENTS.to_owned() } else { resource.to_string() }
}
