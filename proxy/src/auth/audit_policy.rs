//! The audit policy: the resources that the operator has named for auditing, and whose review reasons are therefore kept.
//!
//! There is no policy file. weir records at one level, `Metadata`, so the file would hold only a list of
//! resources.

use std::collections::BTreeSet;

use weir_core::{GroupResource, GroupVersionResource};

/// The set of audited resources.
#[derive(Clone, Debug)]
pub enum AuditPolicy {
    /// All resources.
    All,
    /// Only these resources.
    Only(BTreeSet<GroupResource>),
}

impl AuditPolicy {
    /// Parses resource names from the command line. `*` means all.
    pub fn of(names: &[String]) -> Self {
        if names.iter().any(|name| name == "*") {
            return Self::All;
        }
        let names = names.iter().filter(|name| !name.is_empty());
        Self::Only(names.map(|name| GroupResource::parse(name)).collect())
    }

    /// Whether a resource is audited.
    pub(crate) fn covers(&self, resource: &GroupVersionResource) -> bool {
        !self.is_empty() && self.covers_group_resource(&resource.group_resource())
    }

    /// Whether it names no resource.
    pub fn is_empty(&self) -> bool {
        matches!(self, Self::Only(names) if names.is_empty())
    }

    /// Whether a resource is audited, given without a version.
    pub fn covers_group_resource(&self, resource: &GroupResource) -> bool {
        match self {
            Self::All => true,
            Self::Only(names) => names.contains(resource),
        }
    }
}
