//! An index of the few facts about pods that the local authorizer needs.

mod decode;

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::BuildHasher;
use std::sync::atomic::{AtomicU64, Ordering};

use weir_core::{ObjectKey, fnv1a64};

/// The most config maps and Secrets that are indexed for one pod, and the longest valid name. They bound the time
/// of an update, and a pod's share of the index. Reads of its other ones are reviewed.
const MAX_REFERENCES: usize = 64;
const MAX_NAME_BYTES: usize = 253;

/// Numbers the updates of all indexes, so that one which replaces another repeats none of its versions.
static NEXT_VERSION: AtomicU64 = AtomicU64::new(1);

/// About 250 bytes a pod and 200 for each reference on a node: 70 MB for 150,000 pods with one each. The
/// index has no bound of its own, since it follows a mirror that the memory limit bounds.
#[derive(Debug, Default)]
pub(in crate::auth) struct PodIndex {
    pods: HashMap<ObjectKey, Pod>,
    references: HashMap<ObjectOnNode, References>,
    /// The last update on each node, by a short hash of its name: at most 65,536 entries of 16 bytes.
    versions: HashMap<u16, u64>,
}

/// The facts about one pod.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::auth) struct Pod {
    pub(in crate::auth) uid: Box<str>,
    pub(in crate::auth) is_terminating: bool,
    /// A kubelet creates mirror pods itself, so they give it no access to other objects.
    is_mirror_pod: bool,
    pub(in crate::auth) node: Box<str>,
    /// The objects in its image pull secrets, its volumes, and the environment of its containers and init containers.
    /// Those of ephemeral containers and the Secrets of storage drivers are left to a review.
    references: Vec<(Related, Box<str>)>,
}

/// The kinds of objects that a kubelet may read because of a pod on its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::auth) enum Related {
    ConfigMap,
    Secret,
    /// The pod itself, even a mirror pod.
    Pod,
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct ObjectOnNode {
    kind: Related,
    /// The node, the namespace and the name. No separator would be safe, since callers choose all three.
    text: Box<str>,
    node_bytes: usize,
    namespace_bytes: usize,
}

#[derive(Debug)]
struct References {
    count: usize,
    /// The update that added the first of them.
    since: u64,
}

impl PodIndex {
    /// Adds or replaces a pod, or removes it if `pod` is `None`.
    pub(in crate::auth) fn update(&mut self, key: &ObjectKey, pod: Option<Pod>) {
        if self.pods.get(key) == pod.as_ref() {
            return;
        }
        let version = NEXT_VERSION.fetch_add(1, Ordering::Relaxed);
        for changed in pod.iter().chain(self.pods.get(key)) {
            self.versions.insert(short_hash(&changed.node), version);
        }
        for object in pod.iter().flat_map(|pod| pod.objects_on_node(key)) {
            self.references.entry(object).or_insert(References { count: 0, since: version }).count += 1;
        }
        let previous = match pod {
            Some(pod) => self.pods.insert(key.clone(), pod),
            None => self.pods.remove(key),
        };
        for object in previous.iter().flat_map(|pod| pod.objects_on_node(key)) {
            if let Entry::Occupied(mut references) = self.references.entry(object) {
                references.get_mut().count -= 1;
                if references.get().count == 0 {
                    references.remove();
                }
            }
        }
    }

    /// A number that changes with the pods on `node`.
    pub(in crate::auth) fn version_of(&self, node: &str) -> u64 {
        self.versions.get(&short_hash(node)).copied().unwrap_or_default()
    }

    /// Whether the pod exists with this UID and is not terminating.
    pub(in crate::auth) fn has(&self, key: &ObjectKey, uid: &str) -> bool {
        self.pods.get(key).is_some_and(|pod| *pod.uid == *uid && !pod.is_terminating)
    }

    /// A number that stays equal while pods relate an object to `node`. `None` if none does.
    pub(in crate::auth) fn relation(
        &self,
        node: &str,
        kind: Related,
        namespace: &str,
        name: &str,
    ) -> Option<u64> {
        if kind == Related::Pod {
            let pod = self.pods.get(&ObjectKey::new(namespace, name)).filter(|pod| *pod.node == *node)?;
            return Some(self.pods.hasher().hash_one(&pod.uid));
        }
        self.references
            .get(&ObjectOnNode::new(kind, node, namespace, name))
            .map(|references| references.since)
    }
}

/// A collision only costs an evaluation.
fn short_hash(node: &str) -> u16 {
    fnv1a64(node.as_bytes()) as u16
}

impl ObjectOnNode {
    fn new(kind: Related, node: &str, namespace: &str, name: &str) -> Self {
        let text = [node, namespace, name].concat().into();
        Self { kind, text, node_bytes: node.len(), namespace_bytes: namespace.len() }
    }
}

impl Pod {
    /// Keeps only as many references as the index takes.
    pub(in crate::auth) fn bounded(mut self) -> Self {
        self.references.retain(|(_, name)| name.len() <= MAX_NAME_BYTES);
        self.references.sort_unstable();
        self.references.dedup();
        self.references.truncate(MAX_REFERENCES);
        self.references.shrink_to_fit();
        self
    }

    fn objects_on_node<'a>(&'a self, key: &'a ObjectKey) -> impl Iterator<Item = ObjectOnNode> {
        let gives_access = !self.is_mirror_pod && !self.node.is_empty();
        let references = self.references.iter().filter(move |(_, name)| gives_access && !name.is_empty());
        references.map(|(kind, name)| ObjectOnNode::new(*kind, &self.node, key.namespace(), name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_adds_a_bounded_number_of_distinct_config_maps_with_valid_lengths() {
        let names = (0..1_000).map(|index| format!("map-{}", index / 10)).chain(["a".repeat(254)]);
        let references = names.map(|name| (Related::ConfigMap, name.into())).collect();
        let pod = Pod { node: "n1".into(), references, ..Pod::default() };
        let mut index = PodIndex::default();
        index.update(&ObjectKey::new("harbor", "crane"), Some(pod.bounded()));
        assert_eq!(index.references.len(), MAX_REFERENCES);
        assert!(index.references.keys().all(|key| key.text.starts_with("n1harbormap-")));
    }

    #[test]
    fn a_reference_relates_only_its_own_node_namespace_and_name() {
        let pod =
            Pod { node: "n1".into(), references: vec![(Related::Secret, "key".into())], ..Pod::default() };
        let mut index = PodIndex::default();
        index.update(&ObjectKey::new("harbor", "crane"), Some(pod));
        let is_related =
            |node, namespace, name| index.relation(node, Related::Secret, namespace, name).is_some();
        assert!(is_related("n1", "harbor", "key"));
        assert!(!is_related("n", "1harbor", "key") && !is_related("n1", "harbork", "ey"));
    }
}
