//! Combines `--mirror` and `--preload` into the rules for which mirrors a process may run, and which it keeps.

use weir_core::mirror::Representation;
use weir_core::policy::{MirrorPolicy, NamedResource, is_never_mirrored};
use weir_core::{GroupVersionResource, MirrorId};

/// A mirror that is loaded at startup, and excludes no other.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Preload {
    /// The resource.
    pub named: NamedResource,
    /// The encoding to load. The resource's other encodings are mirrored on demand.
    pub representation: Representation,
}

/// The mirrors that one process may run.
#[derive(Clone, Debug, Default)]
pub struct ProcessPolicy {
    /// The rules of `--mirror`.
    pub mirror: MirrorPolicy,
    /// The mirrors of `--preload`.
    pub preloads: Vec<Preload>,
}

impl ProcessPolicy {
    /// Whether the resource may be mirrored.
    pub fn allows(&self, resource: &GroupVersionResource) -> bool {
        self.mirror.allows(resource) || self.preloads_of(resource).next().is_some()
    }

    /// Whether a mirror runs even while it is unused.
    pub fn pins(&self, id: &MirrorId) -> bool {
        self.mirror.pins(id) || self.is_preloaded(id)
    }

    pub(crate) fn is_preloaded(&self, id: &MirrorId) -> bool {
        self.preloads_of(&id.resource).any(|preload| preload.representation == id.representation)
    }

    fn preloads_of(&self, resource: &GroupVersionResource) -> impl Iterator<Item = &Preload> {
        self.preloads.iter().filter(move |preload| {
            let named = &preload.named.resource;
            named.group == resource.group && named.resource == resource.resource && !is_never_mirrored(named)
        })
    }
}

impl From<MirrorPolicy> for ProcessPolicy {
    fn from(mirror: MirrorPolicy) -> Self {
        Self { mirror, preloads: Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use weir_core::GroupResource;

    use super::*;

    #[test]
    fn a_preload_allows_its_resource_pins_its_encoding_and_excludes_nothing() {
        let core = |name| GroupVersionResource::new("", "v1", name);
        let preload = |name| Preload {
            named: GroupResource::parse(name).into(),
            representation: Representation::PROTOBUF,
        };
        let mut policy = ProcessPolicy::default();
        let allowed = |policy: &ProcessPolicy| {
            ["secrets", "pods", "nodes", "events"].map(|name| policy.allows(&core(name)))
        };
        assert_eq!(allowed(&policy), [false, true, true, false]);
        policy.preloads = vec![preload("secrets"), preload("events")];
        assert_eq!(allowed(&policy), [true, true, true, false]);
        policy.mirror.named.insert(GroupResource::parse("pods"));
        assert_eq!(allowed(&policy), [true, true, false, false]);
        let pins = |representation| policy.pins(&core("secrets").mirrored_as(representation));
        assert_eq!([Representation::PROTOBUF, Representation::JSON].map(pins), [true, false]);
    }
}
