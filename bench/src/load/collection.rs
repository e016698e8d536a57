//! The kinds that are filled and read, their paths, and the names by which the generator knows what is its own: what has
//! names of its form in namespaces with its prefix, and what has no namespace and a name with it.

use std::fmt;
use std::str::FromStr;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use weir_core::{HashRange, ObjectKey};

/// What the names of namespaces and nodes begin with.
pub const PREFIX: &str = "weir-bench-";

/// Label values that pods are spread over: a selector of one has 1 % hits.
pub const TIERS: usize = 100;

/// A kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Pods.
    Pods,
    /// Config maps.
    ConfigMaps,
    /// Secrets.
    Secrets,
    /// Services.
    Services,
    /// Nodes, which have no namespace.
    Nodes,
    /// Leases.
    Leases,
    /// CSI drivers, which have no namespace.
    CsiDrivers,
    /// Runtime classes, which have no namespace.
    RuntimeClasses,
}

/// No kind that the generator knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("one of pods, configmaps, secrets, services, nodes, leases, csidrivers, runtimeclasses")]
pub struct UnknownKind;

/// What of a collection is asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope {
    /// All of it.
    All,
    /// What is in a namespace.
    Namespace(String),
    /// The pods of a node.
    Node(String),
    /// What has this value of the label `tier`.
    Tier(String),
    /// One object.
    Name(ObjectKey),
    /// What has a uid whose hash lies in a range.
    Shard(HashRange),
}

/// What stands for itself in a query.
const PLAIN: AsciiSet = NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

// === impl Kind ===

impl Kind {
    /// All of them.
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

    /// The plural, as paths have it.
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

    /// Group and version, as objects have them.
    pub fn api_version(self) -> &'static str {
        match self {
            Self::Pods | Self::ConfigMaps | Self::Secrets | Self::Services | Self::Nodes => "v1",
            Self::Leases => "coordination.k8s.io/v1",
            Self::CsiDrivers => "storage.k8s.io/v1",
            Self::RuntimeClasses => "node.k8s.io/v1",
        }
    }

    /// Whether its objects are in namespaces.
    pub fn is_namespaced(self) -> bool {
        !matches!(self, Self::Nodes | Self::CsiDrivers | Self::RuntimeClasses)
    }

    /// The path of the collection, in one namespace or in all.
    pub fn collection(self, namespace: &str) -> String {
        let version = self.api_version();
        let root = if version.contains('/') { "apis" } else { "api" };
        match namespace {
            "" => format!("/{root}/{version}/{}", self.plural()),
            namespace => format!("/{root}/{version}/namespaces/{namespace}/{}", self.plural()),
        }
    }

    /// The path of an object.
    pub fn object(self, key: &ObjectKey) -> String {
        format!("{}/{}", self.collection(key.namespace()), key.name())
    }

    /// What the names of the generator's own objects begin with.
    pub fn name_prefix(self) -> &'static str {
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
    pub fn is_own(self, key: &ObjectKey) -> bool {
        key.as_str().starts_with(PREFIX) && key.name().starts_with(self.name_prefix())
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.plural())
    }
}

impl FromStr for Kind {
    type Err = UnknownKind;

    fn from_str(text: &str) -> Result<Self, UnknownKind> {
        Self::ALL.into_iter().find(|kind| kind.plural() == text).ok_or(UnknownKind)
    }
}

// === impl Scope ===

impl Scope {
    /// The path of a list or a watch of it, with its selectors; more parameters are added with `&`.
    pub fn path(&self, kind: Kind) -> String {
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

/// One of so many equal ranges of the hashes.
pub fn nth_range(number: u64, of: u64) -> HashRange {
    let of = u128::from(of.max(1));
    let number = u128::from(number) % of;
    let bound = |number: u128| HashRange::END * number / of;
    HashRange::new(bound(number), bound(number + 1)).expect("fewer ranges than hashes are not empty")
}

/// A value as a query has it.
pub fn quote(text: &str) -> String {
    utf8_percent_encode(text, &PLAIN).to_string()
}

fn shard_selector(range: HashRange) -> String {
    let (start, end) = (range.start(), range.end());
    // 2^64 has a digit more than the hashes.
    let end = if end == HashRange::END { format!("{end:#x}") } else { format!("{end:#018x}") };
    format!("shardRange(object.metadata.uid,'{start:#018x}','{end}')")
}

#[cfg(test)]
mod tests {
    use weir_core::shard_selector::ShardSelector;

    use super::*;

    #[test]
    fn the_ranges_are_a_partition_and_weir_reads_them() {
        let mut begins = 0;
        for number in 0..7 {
            let range = nth_range(number, 7);
            assert_eq!(u128::from(range.start()), begins);
            begins = range.end();
            let read = ShardSelector::parse(&shard_selector(range)).unwrap();
            assert_eq!(read.ranges(), [range]);
        }
        assert_eq!(begins, HashRange::END);
    }

    #[test]
    fn selectors_are_quoted() {
        let scope = Scope::Node("weir-bench-node-1".to_owned());
        let path = "/api/v1/pods?fieldSelector=spec.nodeName%3Dweir-bench-node-1";
        assert_eq!(scope.path(Kind::Pods), path);
        let named = Scope::Name(ObjectKey::new("ns", "a"));
        assert_eq!(
            named.path(Kind::Secrets),
            "/api/v1/namespaces/ns/secrets?fieldSelector=metadata.name%3Da"
        );
    }
}
