//! The resources that the generator uses, their paths and its naming scheme. It recognizes its own objects by
//! a prefix of the name and, if they are namespaced, of the namespace.

use std::fmt;
use std::str::FromStr;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use weir_core::{HashRange, ObjectKey};

/// Prefix of the generator's namespaces and cluster-scoped objects.
pub(crate) const PREFIX: &str = "weir-bench-";

/// The label on everything that the generator creates: its key and its value.
pub(crate) const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
pub(crate) const MANAGER: &str = "weir-bench";

/// The label selector for everything that the generator creates, as a query parameter.
pub(crate) const OWN_OBJECTS: &str = "labelSelector=app.kubernetes.io%2Fmanaged-by%3Dweir-bench";

/// The query parameters that turn a watch into a streaming list.
pub(crate) const INITIAL_EVENTS: &str = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan";

/// Number of values of the `tier` label, so that selecting one matches 1 % of the objects.
pub(crate) const TIERS: usize = 100;

/// Annotation with a write's scheduled time, in nanoseconds since 1970.
pub(crate) const DUE_ANNOTATION: &str = "bench.weir.dev/due";

/// Annotation with a write's number. Two writes may share a scheduled time, and a no-op patch would create no
/// revision.
pub(crate) const NUMBER_ANNOTATION: &str = "bench.weir.dev/number";

/// A resource that the generator supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResourceKind {
    /// Pods.
    Pods,
    /// Config maps.
    ConfigMaps,
    /// Secrets.
    Secrets,
    /// Services.
    Services,
    /// Nodes (cluster-scoped).
    Nodes,
    /// Leases.
    Leases,
    /// CSI drivers (cluster-scoped).
    CsiDrivers,
    /// Runtime classes (cluster-scoped).
    RuntimeClasses,
}

/// Error for an unsupported resource name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected one of  pods, configmaps, secrets, services, nodes, leases, csidrivers, runtimeclasses")]
pub struct UnknownKind;

/// The subset of a collection that a request selects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope {
    /// All objects.
    All,
    /// The objects in a namespace.
    Namespace(String),
    /// The pods of a node.
    Node(String),
    /// The objects with this value of the `tier` label.
    Tier(String),
    /// One object.
    Name(ObjectKey),
    /// The objects whose UID hash is in a range.
    Shard(HashRange),
}

/// Characters to percent-encode in a query: all but the unreserved ones.
const QUERY_ESCAPES: AsciiSet = NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

impl ResourceKind {
    /// All supported resources.
    pub const ALL: [Self; 8] = [
        Self::Pods,
        Self::ConfigMaps,
        Self::Secrets,
        Self::Services,
        Self::Nodes,
        Self::Leases,
        Self::CsiDrivers,
        Self::RuntimeClasses,
    ];

    /// The plural name used in paths.
    pub fn plural(self) -> &'static str {
        match self {
            Self::Pods => "pods",
            Self::ConfigMaps => "configmaps",
            Self::Secrets => "secrets",
            Self::Services => "services",
            Self::Nodes => "nodes",
            Self::Leases => "leases",
            Self::CsiDrivers => "csidrivers",
            Self::RuntimeClasses => "runtimeclasses",
        }
    }

    /// The `apiVersion` of its objects.
    pub(crate) fn api_version(self) -> &'static str {
        match self {
            Self::Pods | Self::ConfigMaps | Self::Secrets | Self::Services | Self::Nodes => "v1",
            Self::Leases => "coordination.k8s.io/v1",
            Self::CsiDrivers => "storage.k8s.io/v1",
            Self::RuntimeClasses => "node.k8s.io/v1",
        }
    }

    /// Whether the resource is namespaced.
    pub(crate) fn is_namespaced(self) -> bool {
        !matches!(self, Self::Nodes | Self::CsiDrivers | Self::RuntimeClasses)
    }

    /// The path of the collection, in one namespace or in all.
    pub(crate) fn collection(self, namespace: &str) -> String {
        let version = self.api_version();
        let root = if version.contains('/') { "apis" } else { "api" };
        match namespace {
            "" => format!("/{root}/{version}/{}", self.plural()),
            namespace => format!("/{root}/{version}/namespaces/{namespace}/{}", self.plural()),
        }
    }

    /// The path of an object.
    pub(crate) fn object(self, key: &ObjectKey) -> String {
        format!("{}/{}", self.collection(key.namespace()), key.name())
    }

    /// Name prefix of the generator's objects.
    pub(crate) fn name_prefix(self) -> &'static str {
        match self {
            Self::Pods => "pod-",
            Self::ConfigMaps => "configmap-",
            Self::Secrets => "secret-",
            Self::Services => "service-",
            Self::Nodes => "weir-bench-node-",
            Self::Leases => "lease-",
            Self::CsiDrivers => "weir-bench-driver-",
            Self::RuntimeClasses => "weir-bench-class-",
        }
    }

    /// Whether the generator made this object.
    pub(crate) fn is_own(self, key: &ObjectKey) -> bool {
        key.as_str().starts_with(PREFIX) && key.name().starts_with(self.name_prefix())
    }
}

impl fmt::Display for ResourceKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.plural())
    }
}

impl FromStr for ResourceKind {
    type Err = UnknownKind;

    fn from_str(text: &str) -> Result<Self, UnknownKind> {
        Self::ALL.into_iter().find(|kind| kind.plural() == text).ok_or(UnknownKind)
    }
}

impl Scope {
    /// The list or watch path, with selectors. It ends in `?` if there are none. Of the Secrets of all namespaces, it
    /// selects only the generator's.
    pub fn path(&self, kind: ResourceKind) -> String {
        let path = self.unrestricted_path(kind);
        match (kind, self) {
            (ResourceKind::Secrets, Self::All | Self::Shard(_)) => with_query(&path, OWN_OBJECTS),
            (ResourceKind::Secrets, Self::Tier(_)) => {
                path.replace("labelSelector=", &format!("{OWN_OBJECTS}%2C"))
            }
            _ => path,
        }
    }

    fn unrestricted_path(&self, kind: ResourceKind) -> String {
        let all = kind.collection("");
        match self {
            Self::All => format!("{all}?"),
            Self::Namespace(namespace) => format!("{}?", kind.collection(namespace)),
            Self::Node(node) => format!("{all}?fieldSelector={}", quote(&format!("spec.nodeName={node}"))),
            Self::Tier(tier) => format!("{all}?labelSelector={}", quote(&format!("tier={tier}"))),
            Self::Name(key) => {
                let selector = quote(&format!("metadata.name={}", key.name()));
                format!("{}?fieldSelector={selector}", kind.collection(key.namespace()))
            }
            Self::Shard(range) => format!("{all}?shardSelector={}", quote(&shard_selector(*range))),
        }
    }
}

/// Range `number` of `of` equal ranges of the hash space.
pub fn nth_range(number: u64, of: u64) -> HashRange {
    let of = u128::from(of.max(1));
    let number = u128::from(number) % of;
    let bound = |number: u128| HashRange::END * number / of;
    HashRange::new(bound(number), bound(number + 1))
        .expect("there are fewer ranges than hashes, so none is empty")
}

/// The scopes of `count` equal ranges of the hash space.
pub(crate) fn shard_scopes(count: u32) -> Vec<Scope> {
    (0..count.into()).map(|number| Scope::Shard(nth_range(number, count.into()))).collect()
}

/// Appends query parameters to the result of [`Scope::path`].
pub(crate) fn with_query(path: &str, query: &str) -> String {
    let separator = if path.ends_with('?') { "" } else { "&" };
    format!("{path}{separator}{query}")
}

/// Percent-encodes a query value.
pub(crate) fn quote(text: &str) -> String {
    utf8_percent_encode(text, &QUERY_ESCAPES).to_string()
}

/// The value of a query parameter, not percent-decoded.
pub(crate) fn query_parameter<'a>(query: &'a str, name: &str) -> Option<&'a str> {
    query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

fn shard_selector(range: HashRange) -> String {
    let start = range.start();
    let end = range.end();
    // 2^64 needs one more hex digit than a hash.
    let end = if end == HashRange::END { format!("{end:#x}") } else { format!("{end:#018x}") };
    format!("shardRange(object.metadata.uid,'{start:#018x}','{end}')")
}

#[cfg(test)]
mod tests {
    use weir_core::shard_selector::ShardSelector;

    use super::*;

    #[test]
    fn ranges_partition_the_hash_space_and_parse_as_shard_selectors() {
        let mut start = 0;
        for number in 0..7 {
            let range = nth_range(number, 7);
            assert_eq!(u128::from(range.start()), start);
            start = range.end();
            let read = ShardSelector::parse(&shard_selector(range)).unwrap();
            assert_eq!(read.ranges(), [range]);
        }
        assert_eq!(start, HashRange::END);
    }

    #[test]
    fn selectors_are_quoted() {
        let scope = Scope::Node("weir-bench-node-1".to_owned());
        let path = "/api/v1/pods?fieldSelector=spec.nodeName%3Dweir-bench-node-1";
        assert_eq!(scope.path(ResourceKind::Pods), path);
        let named = Scope::Name(ObjectKey::new("ns", "a"));
        assert_eq!(
            named.path(ResourceKind::Secrets),
            "/api/v1/namespaces/ns/secrets?fieldSelector=metadata.name%3Da"
        );
    }
}
