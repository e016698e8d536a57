//! The resources whose Tables are mirrored, and the columns that they are known to have.
//!
//! Any other column might follow the clock or depend on the whole list, and would freeze in a mirror.

use crate::mirror::MirrorId;
use crate::resource::GroupVersionResource;

/// The column names of each resource, by `apiVersion` and plural.
const KNOWN: [(&str, &str, &[&str]); 11] = [
    (
        "v1",
        "pods",
        &["Name", "Ready", "Status", "Restarts", "Age", "IP", "Node", "Nominated Node", "Readiness Gates"],
    ),
    (
        "v1",
        "nodes",
        &[
            "Name",
            "Status",
            "Roles",
            "Age",
            "Version",
            "Internal-IP",
            "External-IP",
            "OS-Image",
            "Kernel-Version",
            "Container-Runtime",
        ],
    ),
    ("v1", "services", &["Name", "Type", "Cluster-IP", "External-IP", "Port(s)", "Age", "Selector"]),
    ("v1", "namespaces", &["Name", "Status", "Age"]),
    ("v1", "configmaps", &["Name", "Data", "Age"]),
    (
        "v1",
        "persistentvolumeclaims",
        &[
            "Name",
            "Status",
            "Volume",
            "Capacity",
            "Access Modes",
            "StorageClass",
            "VolumeAttributesClass",
            "Age",
            "VolumeMode",
        ],
    ),
    (
        "apps/v1",
        "deployments",
        &["Name", "Ready", "Up-to-date", "Available", "Age", "Containers", "Images", "Selector"],
    ),
    (
        "apps/v1",
        "replicasets",
        &["Name", "Desired", "Current", "Ready", "Age", "Containers", "Images", "Selector"],
    ),
    ("apps/v1", "statefulsets", &["Name", "Ready", "Age", "Containers", "Images"]),
    (
        "apps/v1",
        "daemonsets",
        &[
            "Name",
            "Desired",
            "Current",
            "Ready",
            "Up-to-date",
            "Available",
            "Node Selector",
            "Age",
            "Containers",
            "Images",
            "Selector",
        ],
    ),
    ("discovery.k8s.io/v1", "endpointslices", &["Name", "AddressType", "Ports", "Endpoints", "Age"]),
];

/// The mirror of a resource's Tables. `None` if they are always passed through.
pub fn mirror_of(resource: &GroupVersionResource) -> Option<MirrorId> {
    known_columns(resource).map(|_| MirrorId::table(resource))
}

/// The names of a resource's columns, in order.
pub(super) fn known_columns(resource: &GroupVersionResource) -> Option<&'static [&'static str]> {
    let api_version = resource.api_version();
    let known =
        KNOWN.iter().find(|(version, plural, _)| *version == api_version && **plural == *resource.resource);
    known.map(|(_, _, columns)| *columns)
}
