//! Simulated Kubernetes releases. Apart from the version that they report, they differ in one way: the older
//! one omits a defaulted pod field that the newer one returns, at the same resourceVersion.

use std::sync::Arc;

use crate::catalog::ResourceInfo;
use crate::object::Object;

/// The pod field that the older release omits.
const NEW_FIELD: [&str; 2] = ["spec", "enableServiceLinks"];

/// The Kubernetes release that an instance simulates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Release {
    /// The older one.
    V1_36,
    /// The newer one.
    #[default]
    V1_37,
}

impl Release {
    /// The `minor` field of `/version`.
    pub(crate) fn minor(self) -> &'static str {
        match self {
            Self::V1_36 => "36",
            Self::V1_37 => "37",
        }
    }

    /// The `gitVersion` field of `/version`.
    pub(crate) fn version(self) -> &'static str {
        match self {
            Self::V1_36 => "v1.36.3+weir-sim",
            Self::V1_37 => "v1.37.2+weir-sim",
        }
    }

    /// An object as this release serializes it.
    pub(crate) fn serialize(self, info: &ResourceInfo, object: &Arc<Object>) -> Arc<Object> {
        let [part, field] = NEW_FIELD;
        let is_unaffected = self == Self::V1_37 || info.kind != "Pod";
        if is_unaffected || object.tree().at(&NEW_FIELD).is_none() {
            return Arc::clone(object);
        }
        let mut tree = object.tree();
        tree.entry(part).remove(field);
        Arc::new(Object::from_tree(info, tree))
    }
}
