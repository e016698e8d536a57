//! Resource identifiers: API group, version and plural name. The core group is the empty string.

use std::fmt;
use std::sync::Arc;

use crate::kind_facts::KindFacts;

/// A resource without its version, as users write it: `pods`, `deployments.apps`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct GroupResource {
    /// The API group, or empty for the core group.
    pub group: Arc<str>,
    /// The lowercase plural name.
    pub resource: Arc<str>,
}

/// A resource at one API version.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct GroupVersionResource {
    /// The API group, or empty for the core group.
    pub group: Arc<str>,
    /// The version, for example `v1`.
    pub version: Arc<str>,
    /// The lowercase plural name.
    pub resource: Arc<str>,
}

/// Whether a resource is built in or custom.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    /// Compiled into kube-apiserver.
    BuiltIn,
    /// Defined by a CustomResourceDefinition. Full objects are not available in protobuf.
    Custom,
}

impl GroupResource {
    /// Splits `plural` or `plural.group` at the first dot.
    pub fn parse(text: &str) -> Self {
        let (resource, group) = text.split_once('.').unwrap_or((text, ""));
        Self { group: group.into(), resource: resource.into() }
    }

    /// See [`GroupVersionResource::is_events`].
    pub fn is_events(&self) -> bool {
        is_events(&self.group, &self.resource)
    }
}

impl fmt::Display for GroupResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_group_resource(f, &self.group, &self.resource)
    }
}

impl GroupVersionResource {
    /// Creates an identifier from its parts.
    pub fn new(group: &str, version: &str, resource: &str) -> Self {
        Self { group: group.into(), version: version.into(), resource: resource.into() }
    }

    /// `v1` or `group/v1`, as in an object's `apiVersion`.
    pub fn api_version(&self) -> String {
        if self.group.is_empty() {
            self.version.to_string()
        } else {
            format!("{}/{}", self.group, self.version)
        }
    }

    /// The group and resource, without the version.
    pub fn group_resource(&self) -> GroupResource {
        GroupResource { group: self.group.clone(), resource: self.resource.clone() }
    }

    /// Whether it is Events, in either API group. [`Self::kind_facts`] says how they differ from other kinds.
    pub fn is_events(&self) -> bool {
        is_events(&self.group, &self.resource)
    }

    /// The facts about the resource's kind.
    pub fn kind_facts(&self) -> KindFacts {
        if self.is_events() { KindFacts::EVENTS } else { KindFacts::OTHER_KINDS }
    }

    /// The collection's path across all namespaces, for example `/apis/apps/v1/deployments`.
    pub fn collection_path(&self) -> String {
        if self.group.is_empty() {
            format!("/api/{}/{}", self.version, self.resource)
        } else {
            format!("/apis/{}/{}/{}", self.group, self.version, self.resource)
        }
    }
}

impl fmt::Display for GroupVersionResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_group_resource(f, &self.group, &self.resource)?;
        write!(f, "@{}", self.version)
    }
}

fn is_events(group: &str, resource: &str) -> bool {
    resource == "events" && matches!(group, "" | "events.k8s.io")
}

fn write_group_resource(f: &mut fmt::Formatter<'_>, group: &str, resource: &str) -> fmt::Result {
    if group.is_empty() { f.write_str(resource) } else { write!(f, "{resource}.{group}") }
}
