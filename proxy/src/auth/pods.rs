//! An index of the few facts about pods that the local authorizer needs.

mod decode;

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use weir_core::ObjectKey;

/// The most config maps that are indexed for one pod, and the longest valid name. They bound the time of an
/// update, and a pod's share of the index. Reads of its other config maps are reviewed.
const MAX_CONFIG_MAPS: usize = 64;
const MAX_NAME_BYTES: usize = 253;

/// About 250 bytes a pod and 200 for each config map on a node: 70 MB for 150,000 pods with one each. The
/// index has no bound of its own, since it follows a mirror that the memory limit bounds.
#[derive(Debug, Default)]
pub(super) struct PodIndex {
    pods: HashMap<ObjectKey, Pod>,
    config_maps: HashMap<ConfigMapOnNode, References>,
    /// The number of updates so far.
    version: u64,
}

/// The facts about one pod.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Pod {
    pub(super) uid: Box<str>,
    pub(super) is_terminating: bool,
    /// A kubelet creates mirror pods itself, so they give it no access.
    is_mirror_pod: bool,
    pub(super) node: Box<str>,
    /// The config maps in its volumes and in the environment of its containers and init containers. Those of
    /// ephemeral containers are left to a review.
    config_maps: Vec<Box<str>>,
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct ConfigMapOnNode {
    node: Box<str>,
    namespace: Box<str>,
    name: Box<str>,
}

#[derive(Debug)]
struct References {
    count: usize,
    /// The index's version when the first of them was added.
    since: u64,
}

impl PodIndex {
    /// Adds or replaces a pod, or removes it if `pod` is `None`.
    pub(super) fn update(&mut self, key: &ObjectKey, pod: Option<Pod>) {
        if self.pods.get(key) == pod.as_ref() {
            return;
        }
        self.version += 1;
        for config_map in pod.iter().flat_map(|pod| pod.config_maps_on_node(key)) {
            self.config_maps
                .entry(config_map)
                .or_insert(References { count: 0, since: self.version })
                .count += 1;
        }
        let previous = match pod {
            Some(pod) => self.pods.insert(key.clone(), pod),
            None => self.pods.remove(key),
        };
        for config_map in previous.iter().flat_map(|pod| pod.config_maps_on_node(key)) {
            if let Entry::Occupied(mut references) = self.config_maps.entry(config_map) {
                references.get_mut().count -= 1;
                if references.get().count == 0 {
                    references.remove();
                }
            }
        }
    }

    /// Whether the pod exists with this UID and is not terminating.
    pub(super) fn has(&self, key: &ObjectKey, uid: &str) -> bool {
        self.pods.get(key).is_some_and(|pod| *pod.uid == *uid && !pod.is_terminating)
    }

    /// The version since which pods on `node` have referred to a config map. `None` if none does.
    pub(super) fn config_map_since(&self, node: &str, namespace: &str, name: &str) -> Option<u64> {
        let key = ConfigMapOnNode { node: node.into(), namespace: namespace.into(), name: name.into() };
        self.config_maps.get(&key).map(|references| references.since)
    }
}

impl Pod {
    /// Keeps only as many config maps as the index takes.
    pub(super) fn bounded(mut self) -> Self {
        self.config_maps.retain(|name| name.len() <= MAX_NAME_BYTES);
        self.config_maps.sort_unstable();
        self.config_maps.dedup();
        self.config_maps.truncate(MAX_CONFIG_MAPS);
        self.config_maps.shrink_to_fit();
        self
    }

    fn config_maps_on_node<'a>(&'a self, key: &'a ObjectKey) -> impl Iterator<Item = ConfigMapOnNode> {
        let gives_access = !self.is_mirror_pod && !self.node.is_empty();
        self.config_maps.iter().filter(move |name| gives_access && !name.is_empty()).map(|name| {
            ConfigMapOnNode { node: self.node.clone(), namespace: key.namespace().into(), name: name.clone() }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_adds_a_bounded_number_of_distinct_config_maps_with_valid_lengths() {
        let names = (0..1_000).map(|index| format!("map-{}", index / 10)).chain(["a".repeat(254)]);
        let pod = Pod { node: "n1".into(), config_maps: names.map(Into::into).collect(), ..Pod::default() };
        let mut index = PodIndex::default();
        index.update(&ObjectKey::new("harbor", "crane"), Some(pod.bounded()));
        assert_eq!(index.config_maps.len(), MAX_CONFIG_MAPS);
        assert!(index.config_maps.keys().all(|key| key.name.starts_with("map-")));
    }
}
